import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { failsToStart, familyOf, hasWorked, isSameTask, works } from "./outcomes.ts";

// A task can fail because of its node, its job, or something that it depends on. Only a comparison tells which: with the
// same job on other nodes, and with other jobs on this node. docs/tasks/heal.md has the rules for users.

/** Older failures begin no suspicion. */
export const EVIDENCE_SECONDS = 900;
/** Allocations that are placed within this time of each other meet the same registry and the same databases. */
const SAME_TIME_SECONDS = 60;

/** A node on which tasks fail. */
export interface Suspect {
  /** The same tasks have since started on other nodes. Otherwise the cause may still lie elsewhere. */
  readonly isProven: boolean;
  readonly jobs: readonly string[];
  /** The latest failure that counts. */
  readonly latest: TaskOutcome;
}

/**
 * Judges a node by its tasks.
 * @param all as `readOutcomes` gives them.
 * @param since earlier allocations are no evidence against the node.
 * @returns undefined if the node is not the likely cause of any failure.
 */
export function blame(
  nodeId: NomadNodeId,
  all: readonly TaskOutcome[],
  since: Date,
  now: Date,
): Suspect | undefined {
  const working = all.filter((each) => works(each, now));
  const recent = working.filter(
    ({ state, changedAt }) => state === "live" || (state === "finished" && changedAt >= since),
  );
  const busyNodes = new Set(recent.filter((each) => !isSystem(each)).map((each) => each.nodeId));
  const startedHere = working.filter((each) => each.nodeId === nodeId);
  const evidence = all
    .filter((each) => each.nodeId === nodeId && each.createdAt >= since && failsToStart(each))
    .filter((failed) => !startedHere.some((each) => refutes(each, failed)))
    .sort((a, b) => a.createdAt.getTime() - b.createdAt.getTime())
    .map((failed) => ({ failed, weight: weigh(failed, all, busyNodes, now) }))
    .filter(({ weight }) => weight !== "none");
  const failures = evidence.map(({ failed }) => failed);
  const latest = failures.at(-1);
  const isIdle = !busyNodes.has(nodeId);
  if (!latest || !isEnough(failures, isIdle)) return undefined;
  const provenJobs = new Set(
    evidence.flatMap(({ failed, weight }) => (weight === "proven" ? familyOf(failed) : [])),
  );
  const proven = failures.filter((each) => provenJobs.has(familyOf(each)));
  return { isProven: isEnough(proven, isIdle), jobs: [...new Set(failures.map(familyOf))], latest };
}

/** Whether a later start on the same node shows that the failure was not the node's. */
function refutes(started: TaskOutcome, failed: TaskOutcome): boolean {
  if ((started.startedAt ?? started.createdAt) < failed.createdAt) return false;
  if (isSameTask(started, failed)) return true;
  const kind = failed.failure?.kind;
  // Tasks on the host's network still start on a node that can make no bridge, and tasks without checks on one that
  // answers no check.
  return kind !== "setup" && !(kind === "check" && started.isUnchecked);
}

/**
 * What the other allocations of its job say about a failure.
 * @param busyNodes those on which services or batch jobs work.
 */
function weigh(
  failed: TaskOutcome,
  all: readonly TaskOutcome[],
  busyNodes: ReadonlySet<NomadNodeId>,
  now: Date,
): "none" | "likely" | "proven" {
  const kind = failed.failure?.kind;
  // A node that has an image already starts it during a registry's outage, so no comparison is fair.
  if (kind === "dependency") return "none";
  const peers = all.filter((each) => isSameTask(each, failed) && each.version === failed.version);
  const elsewhere = peers.filter(({ nodeId }) => nodeId !== failed.nodeId);
  // Nomad moves no system job, so its other replicas are as old as their nodes.
  const isProof = (each: TaskOutcome): boolean =>
    isSystem(each)
      ? each.state === "live"
      : secondsBetween(each.createdAt, failed.createdAt) <= SAME_TIME_SECONDS;
  const runsElsewhere = elsewhere.some((each) => works(each, now) && isProof(each));
  if (runsElsewhere && kind === "setup") return "proven";
  const failsOnGoodNodes = elsewhere.some(
    (each) => each.failure && (busyNodes.has(each.nodeId) || !failsToStart(each)),
  );
  if (failsOnGoodNodes) return "none";
  if (runsElsewhere) return "proven";
  const isUntried = !elsewhere.some((each) => each.failure);
  const isGoodVersion = peers.some((each) => hasWorked(each, now));
  if (kind === "setup") return isUntried || isGoodVersion ? "likely" : "none";
  // A job that crashes where it has served, and then can't start there, has probably lost its database.
  const hasCrashedInService = peers.some((each) => each.failure && !failsToStart(each));
  return isUntried && isGoodVersion && !hasCrashedInService ? "likely" : "none";
}

/** How many failures of one job it takes on a node where nothing else works. Batch jobs also fail for their input. */
const FAILURES_OF_ONE_JOB = { service: 3, batch: 5 };

/**
 * One job may need something that only some nodes have, and would fail on the replacement, too. So do system jobs, which
 * run on every kind of node.
 * @param isIdle no service or batch job works on the node.
 */
function isEnough(failures: readonly TaskOutcome[], isIdle: boolean): boolean {
  const { exits = [], others = [] } = Object.groupBy(failures, ({ jobType, failure }) =>
    jobType.endsWith("batch") && failure?.kind === "crash" ? "exits" : "others",
  );
  const placed = others.filter((each) => !isSystem(each));
  if (new Set(others.map(familyOf)).size >= (placed.length > 0 ? 2 : 3)) return true;
  const { service, batch } = FAILURES_OF_ONE_JOB;
  // Nomad does not reschedule a replica that runs and is unhealthy, so no further failure would come.
  const isStuck = placed.some(({ state, healthy }) => state === "live" && healthy === false);
  return isIdle && (isStuck || placed.length >= service || exits.length >= batch);
}

function isSystem({ jobType }: TaskOutcome): boolean {
  return jobType === "system";
}

/**
 * Whether a node works again: one of the jobs that had failed there has started since, or other starts refute the failures.
 * A start counts only after two minutes, which may be after the verdict.
 */
export function hasRecovered(
  own: readonly TaskOutcome[],
  { jobs, since }: { readonly jobs: readonly string[]; readonly since: Date },
  now: Date,
): boolean {
  const isBlamed = (each: TaskOutcome): boolean => jobs.includes(familyOf(each));
  const working = own.filter((each) => works(each, now));
  if (working.some((each) => isBlamed(each) && (each.startedAt ?? since) > since)) return true;
  const failures = own.filter((each) => isBlamed(each) && failsToStart(each));
  return (
    failures.length > 0 && failures.every((failed) => working.some((each) => refutes(each, failed)))
  );
}
