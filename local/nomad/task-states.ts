import type { ModelJob } from "./job.ts";
import { taskName } from "./job-json.ts";
import type { ModelAllocation, TaskEvent } from "./state.ts";
import { STARTED } from "./task-events.ts";

// What a client reports about an allocation's tasks. The model runs the main tasks as a unit, and derives the other tasks from them.

type Task = ModelJob["tasks"][number];
type TaskState = "pending" | "running" | "dead";

/** An allocation is `running` while any task runs, even if only a sidecar does (`getClientStatus`). */
export function reportedStatus(allocation: ModelAllocation): ModelAllocation["clientStatus"] {
  const { clientStatus, job } = allocation;
  if (clientStatus !== "pending" && clientStatus !== "running") return clientStatus;
  // `neverHealthy` stands for a prestart task that the job need not name.
  if (isBehindPrestart(allocation)) return "running";
  return job.tasks.some((task) => stateOf(task, allocation) === "running") ? "running" : "pending";
}

/** Null until the client has begun to start the tasks. Tasks keep the state that their client has last reported. */
export function taskStatesJson(allocation: ModelAllocation): object | null {
  const { job, clientStatus, events } = allocation;
  if (clientStatus === "pending" && events.length === 0) return null;
  const states = job.tasks.map((task, index) => {
    const State = stateOf(task, allocation);
    const history = task.lifecycle ? helperJson(State, allocation) : mainJson(allocation);
    return [taskName(index, job), { ...history, State }];
  });
  return Object.fromEntries(states);
}

function stateOf(task: Task, allocation: ModelAllocation): TaskState {
  const { clientStatus, desiredStatus, events, starts } = allocation;
  const { hook, isSidecar } = task.lifecycle ?? {};
  if (clientStatus === "complete" || clientStatus === "failed") return "dead";
  if (hook === "poststop") return "pending";
  // A start that hangs holds all tasks, and a template only its own.
  const hasBegun = starts > 0 || events.some(({ type }) => type === "Template");
  if (hook === "prestart" && !hasBegun) return "pending";
  if (isBehindPrestart(allocation)) return hook === "prestart" ? "running" : "pending";
  if (hook === "poststart" && starts === 0) return "pending";
  if (hook) return isSidecar ? "running" : "dead";
  // A task is pending again from the start of its own `shutdown_delay` until its end.
  const isDelayed =
    clientStatus === "running" && desiredStatus === "stop" && task.shutdownDelaySeconds > 0;
  return clientStatus === "pending" || isDelayed ? "pending" : "running";
}

function isBehindPrestart({ job, clientStatus }: ModelAllocation): boolean {
  return job.neverHealthy && !job.check && clientStatus === "running";
}

function mainJson({ events, starts, startedAt, clientStatus }: ModelAllocation): object {
  return {
    Events: events.map(eventJson),
    Restarts: Math.max(0, starts - (clientStatus === "pending" ? 0 : 1)),
    StartedAt: startedAt?.toISOString() ?? null,
  };
}

/** A task with a `lifecycle` starts once. */
function helperJson(state: TaskState, { createdAt, starts }: ModelAllocation): object {
  const hasStarted = state === "running" || (state === "dead" && starts > 0);
  return {
    Events: hasStarted ? [eventJson({ ...STARTED, at: createdAt })] : [],
    Restarts: 0,
    StartedAt: hasStarted ? createdAt.toISOString() : null,
  };
}

function eventJson({ type, at, message, details = {}, failsTask }: TaskEvent): object {
  return {
    Details: details,
    DisplayMessage: message,
    FailsTask: failsTask ?? false,
    Time: at.getTime() * 1e6,
    Type: type,
  };
}
