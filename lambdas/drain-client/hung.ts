import { isSilent } from "../../core/cluster/identity.ts";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { Pass } from "../../core/nodes/pass.ts";
import { noteHarm } from "./state.ts";

/** How long an allocation may outlast its shutdown delays and kill timeouts. */
const OVERDUE_SECONDS = 180;

/**
 * Whether an allocation was told to stop, and its driver has not reported the end long after the kill. Docker does that
 * while it can't flush a container's log (moby/moby#53143). Its replacement starts only when the node is gone, so a drain
 * waits for neither.
 */
export function isHung({ node, policy, now }: Pass, allocation: Allocation): boolean {
  const { clientStatus, desiredStatus, hasPoststop, changedAt } = allocation;
  // A poststop task has no time limit.
  if (clientStatus !== "running" || desiredStatus === "run" || hasPoststop) return false;
  // The client's own `max_kill_timeout` may be higher than the policy says.
  const seconds = Math.max(allocation.stopSeconds(), policy.maxKillTimeoutSeconds);
  const isOverdue = secondsBetween(changedAt, now) >= seconds + OVERDUE_SECONDS;
  return isOverdue && node !== undefined && !isSilent(node);
}

/** Names the jobs with hung allocations in the journal and the outcome. @returns the other allocations. */
export function skipHung(pass: Pass, allocations: readonly Allocation[]): Allocation[] {
  const hung = allocations.filter((each) => isHung(pass, each));
  for (const each of hung) noteHarm(pass, "stop-hung", each);
  return allocations.filter((each) => !hung.includes(each));
}
