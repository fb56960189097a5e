import { groupName } from "../cluster/job-names.ts";
import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { startedUnhealthy } from "../cluster/replicas.ts";
import { secondsBetween } from "../contracts/util/time.ts";

// Nomad judges a moved replica by its `migrate` block, which inherits nothing from `update`.

/** Advice for a task group that has less time to start after a move than in a deployment; undefined for any other. */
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
