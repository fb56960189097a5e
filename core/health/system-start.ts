import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { secondsBetween } from "../contracts/util/time.ts";

/** How long a system job may need to serve its node after it is placed, and after its task has started. */
const GRACE_SECONDS = 180;
/** Nomad places a new node's system jobs and its services in no fixed order. */
const PLACEMENT_SECONDS = 15;

/**
 * Whether the allocation has last failed while a system job of its node was just starting. A task may need that job in order to
 * start, as Docker's logging driver needs its collector, so the failure says nothing about the node.
 * @param others the allocations of its node, and perhaps of other nodes.
 */
export function failedDuringSystemStart(
  { nodeId, failure, crashes }: TaskOutcome,
  others: readonly TaskOutcome[],
): boolean {
  if (!failure) return false;
  const failedAt = crashes?.at(-1)?.at ?? failure.at;
  const covers = (start: Date | undefined): boolean => {
    const age = start && secondsBetween(start, failedAt);
    return age !== undefined && age > -PLACEMENT_SECONDS && age < GRACE_SECONDS;
  };
  return others.some(
    (each) =>
      each.nodeId === nodeId &&
      isSoundSystemJob(each) &&
      (covers(each.createdAt) || covers(each.startedAt)),
  );
}

/** A system job that keeps crashing would renew the grace period for ever. */
function isSoundSystemJob({ jobType, state, failure, crashes = [] }: TaskOutcome): boolean {
  return jobType === "system" && state === "live" && !failure && crashes.length === 0;
}
