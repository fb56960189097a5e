import type { TaskPhase } from "../../cluster/ports/workloads.ts";
import { startedUnhealthy } from "../../cluster/replicas.ts";
import { verdictOf } from "./allocations.ts";
import type { TaskState, WithTasks } from "./task-states.ts";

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
  const judgedAt = new Date(body.DeploymentStatus?.Timestamp ?? Number.NaN);
  const hasStartedLate = main.some(
    ([, { Restarts, StartedAt }]) => Restarts === 0 && StartedAt && StartedAt > judgedAt,
  );
  return hasStartedLate ? "started-late" : "recovered";
}

/** A poststop task is pending for as long as the other tasks run, so its state says nothing. */
function roleOf(hook: string | undefined): "main" | "helpers" | "poststop" {
  if (!hook) return "main";
  return hook === "poststop" ? hook : "helpers";
}

function isPending([, { State }]: readonly [string, TaskState]): boolean {
  return State === "pending";
}
