import { isJobListed } from "../cluster/job-names.ts";
import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { startedHealthy } from "../cluster/replicas.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { failsToStart, familyOf, isSameTaskGroup, peersOf, works } from "./outcomes.ts";

// An image is good if what was healthy on the old nodes is healthy on the new ones. docs/concepts/how-rolls-work.md has the
// rules for users.

/** Failures after which a batch job counts against an image. A single failure may be due to the job's input. */
const BATCH_FAILURES = 2;
/** Failures within this time of each other may have one cause outside the nodes. */
export const SAME_TIME_SECONDS = 120;

/**
 * The allocations on new nodes that count against the image, including those that Nomad has since rescheduled.
 * @param newNodes the nodes that have the image.
 * @param all the result of `readOutcomes` for some of the new nodes.
 * @param since earlier allocations are no evidence.
 */
export function failuresOfImage(
  newNodes: readonly NomadNodeId[],
  all: readonly TaskOutcome[],
  since: Date,
  now: Date,
): TaskOutcome[] {
  const isNew = ({ nodeId }: TaskOutcome): boolean => newNodes.includes(nodeId);
  const established = establishedNodes(all, since, now);
  const onNew = all.filter(isNew);
  const onOld = all.filter((each) => !isNew(each));
  return onNew.filter(
    (each) =>
      !established.has(each.nodeId) &&
      each.createdAt >= since &&
      failsOnNewNodes(each, onNew, now) &&
      arePeersHealthy(peersOf(each, onOld), each.createdAt, now),
  );
}

/** Whether the allocation has failed to start, and its peers on the new nodes do not clear the image. */
export function failsOnNewNodes(
  outcome: TaskOutcome,
  onNew: readonly TaskOutcome[],
  now: Date,
): boolean {
  if (!failsToStart(outcome)) return false;
  const peers = peersOf(outcome, onNew);
  if (peers.some((each) => works(each, now))) return false;
  return !outcome.jobType.endsWith("batch") || peers.filter(failsToStart).length >= BATCH_FAILURES;
}

/** The nodes that ran services or batch jobs before `before`. A failure on these nodes is left to healing. */
export function establishedNodes(
  all: readonly TaskOutcome[],
  before: Date,
  now: Date,
): Set<NomadNodeId> {
  const earlier = all.filter(
    ({ jobType, createdAt }) => jobType !== "system" && createdAt < before,
  );
  return new Set(earlier.filter((each) => works(each, now)).map(({ nodeId }) => nodeId));
}

/**
 * Whether any of these allocations has worked, and every failure from around `at` onward was followed by a working
 * allocation.
 */
function arePeersHealthy(peers: readonly TaskOutcome[], at: Date, now: Date): boolean {
  const working = peers.filter((each) => works(each, now) || isHealthy(each));
  const failsToo = peers.some(
    ({ failure }) =>
      failure &&
      secondsBetween(failure.at, at) <= SAME_TIME_SECONDS &&
      !working.some(({ createdAt }) => createdAt >= failure.at),
  );
  return working.length > 0 && !failsToo;
}

function isHealthy(outcome: TaskOutcome): boolean {
  return startedHealthy(outcome) && !outcome.failure;
}

/**
 * The system jobs that work on the old nodes, and are not yet healthy on a new node. A job that runs on all old nodes is
 * also awaited while the new node has no allocation of the job.
 * @param mayBeMissing the jobs that need no allocation on the new node, in the notation of `acceptDowntime`.
 */
export function awaitedSystemJobs(
  onNew: readonly TaskOutcome[],
  onOld: readonly TaskOutcome[],
  mayBeMissing: readonly string[],
): string[] {
  const live = onOld.filter(({ state }) => state === "live");
  const oldNodes = new Set(live.map(({ nodeId }) => nodeId));
  const expected = onOld.filter((each) => each.jobType === "system" && hasStarted(each));
  const awaited = expected.filter((old) => {
    const onNewNode = onNew.filter((each) => isSameTaskGroup(each, old));
    // A new version may fail anywhere, so the old nodes say nothing about it.
    if (onNewNode.some(({ version }) => version !== old.version)) return false;
    if (onNewNode.length > 0)
      return !onNewNode.some(startedHealthy(old) ? isHealthy : hasStarted) && isWanted(onNewNode);
    const hosts = live.filter((each) => isSameTaskGroup(each, old) && hasStarted(each));
    return !isJobListed(old, mayBeMissing) && hosts.length > 0 && hosts.length >= oldNodes.size;
  });
  return [...new Set(awaited.map(familyOf))];
}

function hasStarted({ startedAt, failure }: TaskOutcome): boolean {
  return startedAt !== undefined && !failure;
}

/** Whether Nomad still wants these allocations to run. False once their job has been stopped. */
function isWanted(allocations: readonly TaskOutcome[]): boolean {
  return allocations.some(({ state, failure }) => state === "live" || failure);
}

/** Whether services or batch jobs have been placed on the new nodes, and none of them has proved to work yet. */
export function isUndecided(onNew: readonly TaskOutcome[], now: Date): boolean {
  const placed = onNew.filter(({ jobType }) => jobType !== "system");
  return placed.length > 0 && !placed.some((each) => works(each, now) || isHealthy(each));
}
