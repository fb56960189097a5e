import { jobName } from "../../core/cluster/job-names.ts";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { addSeconds, earlier, later } from "../../core/contracts/util/time.ts";
import { isAccepted } from "../../core/nodes/harm.ts";
import { hasMoved, type Replacement } from "./replacements.ts";
import { advance, type DrainPass } from "./state.ts";

// Nomad moves the replicas of a task group in turns of `migrate.max_parallel`, and sets no limit on their sum. In a voluntary
// drain, each turn gets `drain.timeoutSeconds`.

/**
 * Moves the drain's deadline to the end of its latest turn, but not beyond the plan's deadline.
 * @returns when the drain times out; undefined if Nomad enforces a deadline, or the drain is an operator's.
 */
export function renewTimeout(
  pass: DrainPass,
  allocations: readonly Allocation[],
): Date | undefined {
  const { drain, extendedUntil } = pass.record.progress;
  if (!drain?.noDeadline) return undefined;
  const first = addSeconds(drain.startedAt, pass.policy.timeoutSeconds);
  const latest = allocations.map((each) => endOfTurn(pass, each)).reduce(later, first);
  const endsAt = later(first, earlier(latest, pass.plan.deadlineAt));
  if (endsAt > later(first, extendedUntil ?? first)) advance(pass, { extendedUntil: endsAt });
  return endsAt;
}

/** Whether the replacement has had its whole timeout. */
export function isOverdue(pass: DrainPass, { from }: Replacement): boolean {
  return pass.now >= endOfTurn(pass, from);
}

/** A job that was broken, or whose downtime is accepted, gets no further time: the drain may stop its replicas by force. */
function endOfTurn(pass: DrainPass, allocation: Allocation): Date {
  const { drain, brokenJobs = [] } = pass.record.progress;
  const { jobType, outline, changedAt } = allocation;
  const { startedAt = pass.now } = drain ?? {};
  const hasOwnTurn =
    jobType === "service" &&
    outline.count > 1 &&
    hasMoved(pass, allocation) &&
    !isAccepted(pass, allocation) &&
    !brokenJobs.includes(jobName(allocation));
  const beganAt = hasOwnTurn ? later(startedAt, changedAt) : startedAt;
  return addSeconds(beganAt, pass.policy.timeoutSeconds);
}
