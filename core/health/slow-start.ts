import { groupName } from "../cluster/job-names.ts";
import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { rejudged, startedUnhealthy } from "../cluster/replicas.ts";
import { rowKey, type ServiceRow } from "../contracts/stored/services.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { isSameTaskGroup } from "./outcomes.ts";

// A drain sends all replicas of a node at once to one that has none of their images. Nomad's healthy
// deadline runs while they queue for their downloads, and Nomad never revises its verdict.

/** How long a start counts as progress: for the replica's own checks, and for its node's downloads. */
const PROGRESS_SECONDS = 240;
/** Counts from the placement. With its way back from a bad image, a single replica is down for under eleven minutes. */
const MAX_START_SECONDS = 570;

/**
 * Whether a slow replica may still become healthy, whatever Nomad's verdict is.
 * @param all includes the allocations of its node.
 */
export function isStillStarting(of: TaskOutcome, all: readonly TaskOutcome[], now: Date): boolean {
  if (!of.slowStart || secondsBetween(of.createdAt, now) >= MAX_START_SECONDS) return false;
  if (of.slowStart === "started") return hasJustStarted(of, now);
  // Batch runs and crashing tasks start all day, from images that the node has already.
  return all.some(
    (each) =>
      each.nodeId === of.nodeId &&
      each.jobType === "service" &&
      each.slowStart !== "downloading" &&
      !each.crashes &&
      hasJustStarted(each, now),
  );
}

function hasJustStarted({ state, startedAt }: TaskOutcome, now: Date): boolean {
  if (state !== "live" || !startedAt) return false;
  return secondsBetween(startedAt, now) < PROGRESS_SECONDS;
}

/** What shows the health of a replica that has started late. Both have read its checks. */
interface LaterEvidence {
  /** The list of services; undefined if there is no current one. */
  readRows(): Promise<readonly ServiceRow[] | undefined>;
  /** A drain has given up on a replacement. */
  readonly hasDrainFailed: boolean;
}

/**
 * Revises Nomad's verdict on the slow replicas. They have none while they are still starting, or
 * while there is no later evidence.
 * @param all the allocations of the slow replicas' nodes and jobs.
 */
export async function rejudgeSlowStarts(
  all: readonly TaskOutcome[],
  now: Date,
  { readRows, hasDrainFailed }: LaterEvidence,
): Promise<TaskOutcome[]> {
  const doubted = new Set(all.filter((each) => each.slowStart && startedUnhealthy(each)));
  const rows = doubted.values().some(hasStartedLate) ? await readRows() : undefined;
  const isHealthy = (of: TaskOutcome): boolean | undefined => {
    if (isStillStarting(of, all, now)) return undefined;
    if (!hasStartedLate(of)) return false;
    const row = rows?.find((each) => rowKey(each) === rowKey(of));
    if (!row) return hasDrainFailed ? false : undefined;
    const peers = all.filter((each) => each !== of && isSameTaskGroup(each, of) && mayServe(each));
    const isCounted = (others: number): boolean => row.healthy >= Math.min(others + 1, row.desired);
    if (isCounted(peers.length)) return true;
    // The list may or may not count a peer that has just started.
    return isCounted(peers.filter((each) => !hasJustStarted(each, now)).length) ? undefined : false;
  };
  return all.map((each) => {
    const verdict = doubted.has(each) && isHealthy(each);
    return verdict === false ? each : { ...rejudged(each, verdict), failure: undefined };
  });
}

function hasStartedLate({ slowStart }: TaskOutcome): boolean {
  return slowStart === "started";
}

function mayServe(of: TaskOutcome): boolean {
  const isUp = of.state === "live" && of.startedAt !== undefined && !of.failure;
  return isUp || hasStartedLate(of);
}

/**
 * Advice for a task group that has less time to start after a move than in a deployment; undefined
 * for any other. Its `migrate` block inherits nothing from `update`.
 */
export function describeShortDeadline(group: TaskGroup): string | undefined {
  const { healthyDeadlineSeconds: moved, updateDeadlineSeconds: deployed } = group;
  if (!deployed) return undefined;
  return `${groupName(group)} has ${deployed} s to become healthy in a deployment, but only ${moved} s after a move: if it starts slowly, raise its migrate.healthy_deadline`;
}

/** Whether the replica's only failure is that Nomad has marked it unhealthy sooner than a deployment would have. */
export function mayBeStartingSlowly(
  outcome: TaskOutcome,
  { updateDeadlineSeconds = 0 }: TaskGroup,
): boolean {
  const { failure, crashes, createdAt } = outcome;
  return (
    failure?.kind === "check" &&
    startedUnhealthy(outcome) &&
    !crashes &&
    secondsBetween(createdAt, failure.at) < updateDeadlineSeconds
  );
}
