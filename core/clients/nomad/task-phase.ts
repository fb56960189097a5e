import type { TaskPhase } from "../../cluster/ports/workloads.ts";
import { startedUnhealthy } from "../../cluster/replicas.ts";
import { secondsBetween } from "../../contracts/util/time.ts";
import { verdictOf } from "./allocations.ts";
import { isFirstRun } from "./downloads.ts";
import { type TaskState, timeOf, type WithTasks } from "./task-states.ts";

/**
 * What the tasks of a running allocation show beyond Nomad's status and verdict.
 * @param body from a list with `resources=true`, since only that has the tasks' lifecycles.
 */
export function taskPhaseOf(body: WithTasks): TaskPhase | undefined {
  if (body.ClientStatus !== "running") return undefined;
  const lifecycles = body.AllocatedResources?.TaskLifecycles;
  const { main = [], helpers = [] } = Object.groupBy(
    Object.entries(body.TaskStates ?? {}),
    ([name]) => roleOf(lifecycles?.[name]?.Hook),
  );
  if (main.length === 0) return undefined;
  if (main.every(isPending)) return "waiting";
  if (!startedUnhealthy(verdictOf(body)) || [...main, ...helpers].some(isPending)) return undefined;
  const hasStartedLate = main.some(
    ([, task]) => isFirstRun(task) && task.StartedAt && hadNoTime(body, task.StartedAt),
  );
  return hasStartedLate ? "started-late" : "recovered";
}

/** With Nomad's defaults, a task needs about this long for its first check and `min_healthy_time`. */
const PROOF_SECONDS = 30;

/** Whether Nomad has marked the allocation unhealthy before this start, or so soon after it that the task could prove nothing. */
export function hadNoTime(body: WithTasks, startedAt: Date): boolean {
  const judgedAt = new Date(body.DeploymentStatus?.Timestamp ?? Number.NaN);
  const deadlineSeconds = secondsBetween(timeOf(body.CreateTime), judgedAt);
  const neededSeconds = Math.min(PROOF_SECONDS, deadlineSeconds / 10);
  return startedUnhealthy(verdictOf(body)) && secondsBetween(startedAt, judgedAt) < neededSeconds;
}

/** A poststop task is pending for as long as the other tasks run, so its state says nothing. */
function roleOf(hook: string | undefined): "main" | "helpers" | "poststop" {
  if (!hook) return "main";
  return hook === "poststop" ? hook : "helpers";
}

function isPending([, { State }]: readonly [string, TaskState]): boolean {
  return State === "pending";
}
