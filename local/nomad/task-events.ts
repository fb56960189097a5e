import type { TaskFault } from "./job.ts";
import type { TaskEvent } from "./state.ts";

// The events of tasks that fail, as Nomad's task runner words them.

export type NewEvent = Omit<TaskEvent, "at">;

export const STARTED: NewEvent = { type: "Started", message: "Task started by client" };

export function terminated(isOutOfMemory: boolean): NewEvent {
  const code = isOutOfMemory ? "137" : "1";
  return {
    type: "Terminated",
    message: `Exit Code: ${code}${isOutOfMemory ? ', Exit Message: "OOM Killed"' : ""}`,
    details: { exit_code: code, oom_killed: String(isOutOfMemory) },
  };
}

export function restarting(delaySeconds: number): NewEvent {
  return {
    type: "Restarting",
    message: `Task restarting in ${delaySeconds}s`,
    details: { restart_reason: "Restart within policy" },
  };
}

export const GIVEN_UP: NewEvent = { type: "Not Restarting", message: "Exceeded allowed attempts" };

const UNRECOVERABLE: NewEvent = { type: "Not Restarting", message: "Error was unrecoverable" };

/** The faults with which a task never starts. Its restart policy does not apply to them. */
export const START_FAILURES: Readonly<Partial<Record<TaskFault, readonly NewEvent[]>>> = {
  setup: [
    {
      type: "Setup Failure",
      message:
        'failed to setup alloc: pre-run hook "network" failed: failed to configure networking for alloc',
    },
  ],
  driver: [{ type: "Driver Failure", message: "failed to create container" }, UNRECOVERABLE],
  pull: [{ type: "Driver Failure", message: "Failed to pull `image`: not found" }, UNRECOVERABLE],
  login: [
    { type: "Driver Failure", message: 'Failed to find docker auth for repo "image"' },
    UNRECOVERABLE,
  ],
};
