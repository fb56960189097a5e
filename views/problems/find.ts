import { readScalingGroup } from "../../core/clients/aws/scaling-group.ts";
import { arrivalOf } from "../../core/cluster/arrival.ts";
import { kindOfAlarm } from "../../core/contracts/alarms.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import { NEWS, type News } from "../../core/contracts/events/news.ts";
import { GroupName } from "../../core/contracts/ids.ts";
import { type Lifecycle, lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { modeOf } from "../../core/contracts/stored/mode.ts";
import type { RunItem, RunNode } from "../../core/contracts/stored/run-item.ts";
import { quoted } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { modesOf } from "../modes.ts";
import type { DescribedNode } from "../node-states.ts";
import { isFirstStartPending } from "../servers.ts";
import type { Cluster } from "../sources/watch.ts";
import { describeOverdueSweep, sweepProblems } from "../sweep.ts";
import { isStuck } from "../work.ts";
import { causeProblems, currentCauses } from "./causes.ts";
import {
  alarmProblems,
  credentialProblems,
  deploymentProblems,
  platformProblems,
} from "./deployment.ts";
import type { Problem, ProblemCode } from "./problem.ts";
import { raftProblems, serverHealthProblems, startProblems } from "./servers.ts";
import { dataProblems, lossProblems, serviceProblems, volumeProblems } from "./services.ts";

/**
 * All problems, the worst first. The servers' health, the first start and the causes come first, since they explain most other problems.
 * Alarms follow the problems that they are about.
 */
export function findProblems(
  cluster: Cluster,
  nodes: readonly DescribedNode[],
  now: Date,
): Problem[] {
  const { services, control } = cluster.sources;
  const { short = [], data = [], losses = [], sweep, start } = control.value ?? {};
  const { ofServers, ofGroups = [] } = Object.groupBy(
    causeProblems(control.fresh?.sweep, now),
    ({ code }) => (code === "servers" ? "ofServers" : "ofGroups"),
  );
  const others = [
    ...ofGroups,
    ...(ofServers ? [] : raftProblems(cluster)),
    ...lossProblems(losses),
    ...deploymentProblems(cluster, now),
    ...volumeProblems(sweep),
    ...serviceProblems(
      services.value?.services ?? [],
      [...cluster.records.values()],
      short,
      now,
      currentCauses(sweep, now),
    ),
    ...platformProblems(cluster),
    ...dataProblems(data),
    ...credentialProblems(cluster, now),
    ...runProblems(cluster, now),
    ...nodes.flatMap((node) => nodeProblem(node, cluster, now) ?? []),
    ...alarmProblems(cluster),
  ].sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
  const isExpected = (problem: Problem): boolean =>
    isFirstStartPending(start) && followsFromFirstStart(problem, cluster.config.name);
  return [
    ...(ofServers ?? serverHealthProblems(cluster, now)),
    ...startProblems(cluster),
    ...others.filter((problem) => !isExpected(problem)),
  ];
}

/** These follow from servers that are not set up, and from stacks that are deployed after the servers. */
const EXPECTED_IN_FIRST_START: readonly ProblemCode[] = [
  "servers",
  "sweep",
  "credential",
  "missing-group",
  "platform-job",
  "alarm",
];

/** The alarms of first-start, and AWS's refusals, say why a first start does not finish. */
function followsFromFirstStart({ code, subject }: Problem, deployment: string): boolean {
  const alarm = (subject?.kind === "alarms" && subject.id) || "";
  const isCause =
    alarm.startsWith(`${deployment}-first-start-`) ||
    kindOfAlarm(deployment, alarm) === "aws-refused";
  return EXPECTED_IN_FIRST_START.includes(code) && !isCause;
}

/** A bad outcome is listed for this long, unless it is dismissed. */
const LISTED_SECONDS = 3_600;

const STUCK = {
  code: "stuck",
  tone: "bad",
  why: "It has made no progress for ten minutes.",
} as const;

function* runProblems({ sources, records }: Cluster, now: Date): Iterable<Problem> {
  for (const run of sources.runs.value ?? []) {
    const { id, finished, asked } = run;
    const about = { subject: { kind: "runs", id }, command: `drover runs ${quoted(id)}` } as const;
    if (asked?.dryRun) continue;
    if (!finished && sources.runs.fresh && isStuck(run, now))
      yield { ...STUCK, ...about, title: `Run ${id} is stuck` };
    const { result } = run;
    if (result?.outcome === "refused" && secondsBetween(result.at, now) <= LISTED_SECONDS) {
      const title = `Run ${id}: the rotation was refused`;
      yield { ...about, code: "run", tone: "warn", title, why: result.why, key: id };
    }
    if (!finished || secondsBetween(finished.at, now) > LISTED_SECONDS) continue;
    const { needsYou, says }: News = NEWS.Run[finished.outcome];
    // The key includes the time, so that a dismissed run is listed again if it fails again.
    const key = `${id}@${finished.at.getTime()}`;
    if (needsYou && !wasOverruled(run, records))
      yield {
        ...about,
        code: "run",
        isNote: run.stopped?.isRequested,
        tone: "warn",
        title: `Run ${id}: ${says}`,
        why: finished.why,
        key,
      };
  }
}

/** Whether a run is incomplete only because an operator has released its nodes, which needs nobody. */
function wasOverruled({ finished, nodes = [], id }: RunItem, records: Cluster["records"]): boolean {
  const failed = nodes.filter(({ hasFailed }) => hasFailed);
  const isReleased = ({ nodeId, harm }: RunNode): boolean =>
    !harm &&
    (records.get(nodeId)?.intents ?? []).some(
      ({ asked }) => asked?.action === "release" && asked.run !== id,
    );
  return finished?.outcome === "incomplete" && failed.length > 0 && failed.every(isReleased);
}

/** Disagreements are ignored for this long after an operation has ended, since the sources are read at different times. */
const SETTLE_SECONDS = 20;

function nodeProblem(described: DescribedNode, cluster: Cluster, now: Date): Problem | undefined {
  const { node, record, instance, view } = described;
  const about = {
    code: "node",
    subject: { kind: "nodes", id: node },
    command: `drover history ${quoted(node)}`,
  } as const;
  const status = record && statusOf(record);
  if (record && status?.activity !== "none") {
    const since = status?.needsPersonSince;
    const why = `${status?.condition?.verdict}, and its replacement is blocked: ${record.waiting?.why}`;
    if (since) return { ...about, tone: "bad", title: `Drover can't repair ${node}`, why, since };
    return isStuck(record, now)
      ? { ...about, ...STUCK, title: `The operation on ${node} is stuck` }
      : undefined;
  }
  if (record?.finished) {
    const { outcome, why, at } = record.finished;
    const { needsYou, says, meanwhile }: News = NEWS.Outcome[outcome];
    const age = secondsBetween(at, now);
    const isCurrent = age < LISTED_SECONDS || view.state === "down" || view.state === "ineligible";
    if (needsYou && instance && isCurrent)
      return {
        ...about,
        tone: "warn",
        title: `${node}: ${says}`,
        why: `${why}. ${meanwhile}`,
        since: at,
      };
    if (age < SETTLE_SECONDS) return undefined;
  }
  if (view.contradictions.length === 0 || ["leaving", "initializing"].includes(view.state))
    return undefined;
  if (isBooting(described, cluster, now) || awaitsHealing(described, cluster, now))
    return undefined;
  return {
    ...about,
    tone: "warn",
    title: `The sources disagree about ${node}`,
    why: view.contradictions.join("; "),
    command: "drover nodes --disagreements",
  };
}

/** Whether a node is merely down, and the next sweep hands it to healing. */
function awaitsHealing(
  { group, view, disagreements }: DescribedNode,
  { config, sources }: Cluster,
  now: Date,
): boolean {
  const control = sources.control.fresh;
  if (view.state !== "down" || !control?.sweep || sweepProblems(control.sweep, now)[0])
    return false;
  const { item, configured = config.mode } = modesOf(control, config);
  const name = GroupName.safeParse(group).data;
  const isHealed = entryOf(config, name) && modeOf(item, name, now, configured) === "act";
  const signs = ["in-service-but-not-ready", "in-service-but-critical"];
  return Boolean(isHealed) && disagreements.every(({ kind }) => signs.includes(kind));
}

/** The sweep notes since when an instance lacks its node, so that can't be told without a current and complete sweep. */
function isBooting(
  { node, record, view }: DescribedNode,
  { sources }: Cluster,
  now: Date,
): boolean {
  const { sweep, absences = [] } = sources.control.value ?? {};
  if (view.state !== "in service" || sweep?.unread.length !== 0 || describeOverdueSweep(sweep, now))
    return false;
  const absence = absences.find(({ instanceId }) => instanceId === node);
  // The last sweep may be older than the instance.
  const since = absence?.since ?? (sources.nomad.fresh && now);
  return since !== undefined && arrivalOf({ since, record }, now) === "booting";
}

/**
 * Groups below their desired capacity. Launching and terminating clients count as capacity, as long as any client is in service.
 */
export function* shortages({ config, sources }: Cluster): Iterable<string> {
  for (const group of sources.groups.fresh ?? []) {
    const { name, desiredCapacity: desired, members } = readScalingGroup(group);
    const capacity = (...stages: Lifecycle["stage"][]): number =>
      members.filter(({ lifecycleState }) => stages.includes(lifecycleOf(lifecycleState).stage))
        .length;
    const serving = capacity("in-service");
    const moving =
      serving === 0 || isServersGroup(config, name) ? 0 : capacity("launching", "terminating");
    if (serving + moving < desired) yield `Group ${name} has ${serving} of ${desired} in service.`;
  }
}
