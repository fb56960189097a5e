import { kindOfAlarm, severityOf } from "../../core/contracts/alarms.ts";
import { selects } from "../../core/contracts/config/group-names.ts";
import { commandToEnd, describeMode, modeOf } from "../../core/contracts/stored/mode.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { counted, quoted } from "../../core/contracts/util/text.ts";
import { modesOf } from "../modes.ts";
import { describeRotationFailure, rotationRow } from "../rotations.ts";
import { siteStateOf } from "../sites.ts";
import type { Cluster } from "../sources/watch.ts";
import { describeOverdueSweep, sweepProblems } from "../sweep.ts";
import { errorsOf, type Problem } from "./problem.ts";

/** The alarms in the state ALARM. */
export function* alarmProblems({ config, sources }: Cluster): Iterable<Problem> {
  for (const alarm of sources.alarms.value ?? []) {
    const { AlarmName: id = "", AlarmDescription: why = "" } = alarm;
    const kind = kindOfAlarm(config.name, id) ?? "";
    yield {
      code: "alarm",
      tone: severityOf(kind) === "routine" ? "warn" : "bad",
      title: `Alarm ${id} is firing`,
      why: why.replace(/ Run ".*/s, ""),
      command: `drover docs alarms ${kind}`,
      since: alarm.StateTransitionedTimestamp,
      subject: { kind: "alarms", id },
    };
  }
}

/** The problems that keep Drover's functions from operating: dead letters, missing groups, the sweep's findings, and pauses. */
export function* deploymentProblems(cluster: Cluster, now: Date): Iterable<Problem> {
  const { config, sources, groupNames } = cluster;
  for (const { of, name, arn, queueArn, count, since } of sources.deadLetters.value ?? []) {
    if (count === 0) continue;
    yield {
      code: "dead-letters",
      tone: "bad",
      title: `${of} has ${counted(count, "dead letter")}`,
      why: `The function could not handle the messages in ${name}. Correct the cause (drover docs alarms dlq-not-empty), then redrive them.`,
      command: config.runbooks
        ? `drover run redrive-dead-letters ${of} --reason "the cause is repaired"`
        : `aws sqs start-message-move-task --source-arn ${arn} --destination-arn ${queueArn}`,
      since,
      subject: { kind: "dead-letters" },
    };
  }
  const sites = config.groups.filter(({ site }) => site).map(({ name }) => name);
  for (const name of groupNames.filter((each) => !sites.includes(each))) {
    if (!sources.groups.value?.every((group) => !selects(name, group.AutoScalingGroupName)))
      continue;
    yield {
      code: "missing-group",
      tone: "bad",
      title: `Auto Scaling has no group ${name}`,
      why: "Check its name in the configuration, and that it has been deployed. To list the groups:",
      command: `aws autoscaling describe-auto-scaling-groups --query "AutoScalingGroups[].AutoScalingGroupName"`,
    };
  }
  yield* sweepReportProblems(cluster, now);
  yield* pauseProblems(cluster, now);
}

function* sweepReportProblems({ config, sources }: Cluster, now: Date): Iterable<Problem> {
  const sweep = sources.control.fresh?.sweep;
  if (!sweep) return;
  const isOverdue = describeOverdueSweep(sweep, now) !== undefined;
  const isExplained = sweep.causes?.some(({ finding }) => finding === "servers-unusable");
  const unread = sweep.unread.filter(
    ({ system, isOutage }) =>
      !(isExplained && isOutage && PRODUCTS.some((each) => each === system)),
  );
  for (const text of sweepProblems({ ...sweep, unread }, now)) {
    yield {
      code: "sweep",
      tone: "bad",
      title: "Drover's periodic cluster check is incomplete",
      why: `${text}.`,
      command: isOverdue
        ? errorsOf(`${config.name}-sweep`)
        : "drover docs alarms sweep-source-unread",
    };
  }
  for (const gap of isOverdue ? [] : (sweep.missingHooks ?? []))
    yield { code: "missing-hook", tone: "bad", ...gap };
  for (const gap of isOverdue ? [] : (sweep.coverage?.gaps ?? []))
    yield { code: "unwatched", tone: "warn", ...gap };
  for (const site of isOverdue ? [] : (sweep.sites ?? [])) {
    const { kind, text: why } = siteStateOf(site);
    if (kind !== "cut") continue;
    yield {
      code: "site",
      tone: "bad",
      title: `Site ${site.name} is cut off`,
      why,
      command: "drover docs sites a-cut-link",
      subject: { kind: "sites", id: site.name },
    };
  }
}

function* pauseProblems({ config, sources, groupNames }: Cluster, now: Date): Iterable<Problem> {
  const control = sources.control.fresh;
  if (!control) return;
  const modes = modesOf(control, config);
  const paused = [undefined, ...groupNames].filter(
    (group) => modeOf(modes.item, group, now, modes.configured ?? config.mode) === "pause",
  );
  for (const group of paused.includes(undefined) ? [undefined] : paused) {
    yield {
      code: "paused",
      tone: "warn",
      title: `Drover is paused${group ? ` for ${group}` : ""}`,
      why: `The mode is ${describeMode(modes, group, now)}. Drover takes no action, and terminate hooks time out. To end the pause:`,
      command: commandToEnd("pause", group),
      subject: { kind: "mode", id: group },
    };
  }
}

/** The jobs of the platform that fail. */
export function* platformProblems({ sources }: Cluster): Iterable<Problem> {
  for (const { name, state, detail: why, since } of sources.control.value?.platform?.jobs ?? []) {
    if (state !== "failing") continue;
    const title = `Job ${name} is failing`;
    yield { code: "platform-job", tone: "bad", title, why, command: "drover jobs", since };
  }
}

/** Credentials that have expired or soon will, and rotations that have failed. */
export function* credentialProblems({ sources }: Cluster, now: Date): Iterable<Problem> {
  const { rotated = [], watch } = sources.rotations.value ?? {};
  for (const record of rotated) {
    const { name, state, waitsFor: why } = rotationRow(record, now);
    const about = {
      code: "credential",
      why,
      command: `drover history ${quoted(name)}`,
      subject: { kind: "rotations", id: name },
    } as const;
    const since = record.current?.expiresAt;
    if (since && since <= now)
      yield { ...about, tone: "bad", title: `Credential ${name} has expired`, since };
    const failure = describeRotationFailure(record, watch);
    if (failure)
      yield { ...about, tone: "warn", title: `Rotation ${name} is failing`, why: failure };
    else if (state === "taken-back")
      yield { ...about, tone: "warn", title: `Rotation ${name} was rolled back` };
  }
  for (const { name, state, why = "" } of watch?.credentials ?? []) {
    if (state !== "dead" && state !== "expiring") continue;
    yield {
      code: "credential",
      tone: state === "dead" ? "bad" : "warn",
      title: `Credential ${name} is ${state === "dead" ? "no longer valid" : state}`,
      why,
      command: "drover docs alarms credential-expiring",
      subject: { kind: "rotations" },
    };
  }
}
