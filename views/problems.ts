import { jobName } from "../core/cluster/job-names.ts";
import { isServersGroup } from "../core/contracts/config/cluster.ts";
import { NEWS, type News } from "../core/contracts/events/news.ts";
import { type Lifecycle, lifecycleOf } from "../core/contracts/lifecycle.ts";
import { modeOf } from "../core/contracts/stored/mode.ts";
import { faultsOf } from "../core/contracts/stored/services.ts";
import { CODES } from "../core/contracts/stored/table.ts";
import { counted } from "../core/contracts/util/text.ts";
import { secondsBetween } from "../core/contracts/util/time.ts";
import { statusOf } from "../core/nodes/status.ts";
import { causeOf, failingNodes } from "./failing-nodes.ts";
import type { DescribedNode } from "./node-states.ts";
import { rotationRow } from "./rotations.ts";
import { KINDS, NO_LEADER, quorumOf, serverProblems, startTitle } from "./servers.ts";
import { URGENT } from "./services.ts";
import { siteStateOf } from "./sites.ts";
import { type Cluster, sweepInstead } from "./sources/watch.ts";
import { sweepProblems } from "./sweep.ts";
import { isStuck } from "./work.ts";

/** Something that needs a person. */
export interface Problem {
  readonly tone: "warn" | "bad";
  readonly title: string;
  readonly why: string;
  readonly subject?: Subject;
  /** Identifies a problem that has ended, so that a user can dismiss it. */
  readonly key?: string;
}

/** What a problem is about. The id of a service is `namespace/job`, and that of a mode is its group. */
export interface Subject {
  readonly kind:
    | "nodes"
    | "services"
    | "servers"
    | "runs"
    | "rotations"
    | "dead-letters"
    | "alarms"
    | "mode";
  readonly id?: string;
}

/** All problems, the worst first. The servers' health and first start lead, since they explain most of the others. */
export function findProblems(
  cluster: Cluster,
  nodes: readonly DescribedNode[],
  now: Date,
): Problem[] {
  const others = [
    ...raftProblems(cluster),
    ...deploymentProblems(cluster, now),
    ...serviceProblems(cluster),
    ...jobProblems(cluster),
    ...dataProblems(cluster),
    ...rotationProblems(cluster, now),
    ...runProblems(cluster, now),
    ...nodes.flatMap((node) => nodeProblem(node, now) ?? []),
  ].sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
  return [...serverHealthProblems(cluster, now), ...startProblems(cluster), ...others];
}

/** A first start or a restore that has not finished. */
function* startProblems({ config, sources: { control } }: Cluster): Iterable<Problem> {
  if (!config.cluster || !control.value) return;
  const { start } = control.value;
  const why = start?.waiting?.why ?? "It has not begun.";
  if (start?.waiting?.code === CODES.setUp) return;
  const tone = start?.completedAt ? "bad" : "warn";
  yield { tone, title: `${startTitle(start)} has not finished`, why, subject: { kind: "servers" } };
}

/** Servers without a leader, or with unhealthy voters. */
function* raftProblems(cluster: Cluster): Iterable<Problem> {
  const subject: Subject = { kind: "servers" };
  for (const kind of KINDS) {
    const { state, fresh } = cluster.raft[kind];
    const { title, why = "" } = state;
    const peers = fresh ?? sweepInstead(cluster, kind)?.servers;
    const quorum = peers && quorumOf(peers);
    if (NO_LEADER.test(why)) yield { tone: "bad", title: `${title} has no leader`, why, subject };
    else if (why.includes("is sealed"))
      yield { tone: "bad", title: `${title} is sealed`, why, subject };
    else if (quorum && quorum.tone !== "ok")
      yield {
        tone: quorum.tone,
        title: `${title} has unhealthy servers`,
        why: quorum.text,
        subject,
      };
  }
}

/** The nodes on which tasks fail, and the task groups that are down or in a crash loop for another reason. */
function* serviceProblems({ sources, records }: Cluster): Iterable<Problem> {
  const nodes = failingNodes(records.values());
  for (const { id, why } of nodes)
    yield { tone: "bad", title: `Tasks fail on ${id}`, why, subject: { kind: "nodes", id } };
  for (const row of sources.services.value?.services ?? []) {
    const says = row.problems.map(({ code }) => URGENT[code]).find(Boolean);
    if (!says || causeOf(row, nodes)) continue;
    const title = `Service ${jobName(row)} ${says}`;
    yield {
      tone: "bad",
      title,
      why: `Group ${row.group}: ${faultsOf(row)}.`,
      subject: { kind: "services", id: `${row.namespace}/${row.jobId}` },
    };
  }
}

/** What drain-server sees of the servers from inside the VPC. During a first start or a restore that is expected. */
function* serverHealthProblems({ sources }: Cluster, now: Date): Iterable<Problem> {
  const { servers, start } = sources.control.fresh ?? {};
  const problems =
    servers && start?.completedAt && !start.restoring ? serverProblems(servers, now) : [];
  const why = `${problems.join("; ")}.`;
  if (problems[0])
    yield { tone: "bad", title: "The servers are not healthy", why, subject: { kind: "servers" } };
}

function* dataProblems({ sources }: Cluster): Iterable<Problem> {
  for (const { instanceId: id, why: text, command } of sources.control.value?.data ?? []) {
    const why = command ? `${text}: ${command}` : text;
    yield { tone: "warn", title: `${id} holds local data`, why, subject: { kind: "nodes", id } };
  }
}

function* jobProblems({ sources }: Cluster): Iterable<Problem> {
  for (const { name, state, detail: why } of sources.control.value?.platform?.jobs ?? []) {
    if (state === "failing") yield { tone: "bad", title: `Job ${name} is failing`, why };
  }
}

function* deploymentProblems(
  { config, sources, groupNames }: Cluster,
  now: Date,
): Iterable<Problem> {
  for (const { AlarmName = "", AlarmDescription: why = "" } of sources.alarms.value ?? []) {
    const subject: Subject = { kind: "alarms", id: AlarmName };
    yield { tone: "bad", title: `Alarm ${AlarmName} is on`, why, subject };
  }
  for (const { of, count } of sources.deadLetters.value ?? []) {
    const why =
      "The function could not handle these messages. Correct the cause, then redrive them.";
    if (count > 0)
      yield {
        tone: "bad",
        title: `${of} has ${counted(count, "dead letter")}`,
        why,
        subject: { kind: "dead-letters" },
      };
  }
  const sites = config.groups.filter(({ site }) => site).map(({ name }) => name);
  for (const name of groupNames.filter((each) => !sites.includes(each))) {
    if (sources.groups.value?.every((group) => group.AutoScalingGroupName !== name)) {
      yield {
        tone: "bad",
        title: `Auto Scaling has no group ${name}`,
        why: "Check its name in the configuration, and that it has been deployed.",
      };
    }
  }
  const control = sources.control.fresh;
  if (!control) return;
  for (const text of control.sweep ? sweepProblems(control.sweep, now) : []) {
    yield {
      tone: "bad",
      title: "Drover can't check the whole cluster",
      why: `${text}. "drover doctor" says how to repair it.`,
    };
  }
  for (const site of control.sweep?.sites ?? []) {
    const { kind, text: why } = siteStateOf(site);
    if (kind === "cut") yield { tone: "bad", title: `Site ${site.name} is cut off`, why };
  }
  const paused = [undefined, ...groupNames].filter(
    (group) => modeOf(control.mode, group, now, config.mode) === "pause",
  );
  for (const group of paused.includes(undefined) ? [undefined] : paused) {
    yield {
      tone: "warn",
      title: `Drover is paused${group ? ` for ${group}` : ""}`,
      why: "It does nothing, and terminate hooks time out.",
      subject: { kind: "mode", id: group },
    };
  }
}

function* rotationProblems({ sources }: Cluster, now: Date): Iterable<Problem> {
  const { rotated = [], watch } = sources.rotations.value ?? {};
  for (const record of rotated) {
    const { name, state, waitsFor: why } = rotationRow(record, now);
    const subject: Subject = { kind: "rotations", id: name };
    if (record.current?.expiresAt && record.current.expiresAt <= now)
      yield { tone: "bad", title: `Credential ${name} has expired`, why, subject };
    if (state === "taken-back")
      yield { tone: "warn", title: `Rotation ${name} was taken back`, why, subject };
  }
  for (const { name, state, why = "" } of watch?.credentials ?? []) {
    if (state !== "dead" && state !== "expiring") continue;
    yield {
      tone: state === "dead" ? "bad" : "warn",
      title: `Credential ${name} is ${state}`,
      why,
      subject: { kind: "rotations" },
    };
  }
}

/** A bad outcome is listed for this long, unless it is dismissed. */
const LISTED_SECONDS = 3_600;

const STUCK = 'It has made no progress for ten minutes. "drover doctor" checks the functions.';

function* runProblems({ sources }: Cluster, now: Date): Iterable<Problem> {
  for (const run of sources.runs.value ?? []) {
    const { id, finished, asked } = run;
    const subject: Subject = { kind: "runs", id };
    if (asked?.dryRun) continue;
    if (!finished && sources.runs.fresh && isStuck(run, now))
      yield { tone: "bad", title: `Run ${id} is stuck`, why: STUCK, subject };
    if (!finished || secondsBetween(finished.at, now) > LISTED_SECONDS) continue;
    const { needsYou, says }: News = NEWS.Run[finished.outcome];
    // With the time, a run that ends badly again is listed again.
    const key = `${id}@${finished.at.getTime()}`;
    if (needsYou)
      yield { tone: "warn", title: `Run ${id}: ${says}`, why: finished.why, subject, key };
  }
}

/** The sources are read at different times, so they contradict each other for a moment after each change. */
const SETTLE_SECONDS = 20;

function nodeProblem(
  { node, record, instance, view }: DescribedNode,
  now: Date,
): Problem | undefined {
  const subject: Subject = { kind: "nodes", id: node };
  if (record && statusOf(record).activity !== "none") {
    return isStuck(record, now)
      ? { tone: "bad", title: `The operation on ${node} is stuck`, why: STUCK, subject }
      : undefined;
  }
  if (record?.finished) {
    const { outcome, why, at } = record.finished;
    const { needsYou, says, meanwhile }: News = NEWS.Outcome[outcome];
    const age = secondsBetween(at, now);
    const isCurrent = age < LISTED_SECONDS || view.state === "down" || view.state === "ineligible";
    if (needsYou && instance && isCurrent)
      return { tone: "warn", title: `${node}: ${says}`, why: `${why}. ${meanwhile}`, subject };
    if (age < SETTLE_SECONDS) return undefined;
  }
  if (view.contradictions.length === 0 || ["leaving", "initializing"].includes(view.state))
    return undefined;
  return {
    tone: "warn",
    title: `The sources disagree about ${node}`,
    why: view.contradictions.join("; "),
    subject,
  };
}

/** Groups below their desired capacity. Clients that join or leave are routine, as long as any is in service. */
export function* shortages({ config, sources }: Cluster): Iterable<string> {
  for (const group of sources.groups.fresh ?? []) {
    const { AutoScalingGroupName: name = "", DesiredCapacity: desired = 0, Instances = [] } = group;
    const capacity = (...stages: Lifecycle["stage"][]) =>
      Instances.filter(({ LifecycleState }) =>
        stages.includes(lifecycleOf(LifecycleState).stage),
      ).reduce((sum, { WeightedCapacity = 1 }) => sum + Number(WeightedCapacity), 0);
    const serving = capacity("in-service");
    const moving =
      serving === 0 || isServersGroup(config, name) ? 0 : capacity("launching", "terminating");
    if (serving + moving < desired) yield `Group ${name} has ${serving} of ${desired} in service.`;
  }
}
