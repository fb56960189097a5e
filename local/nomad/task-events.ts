import { PROBE_UNREACHED } from "../../core/contracts/probe.ts";
import type { TaskExit, TaskFault } from "./job.ts";
import type { TaskEvent } from "./state.ts";

// The events of tasks that fail, as Nomad's task runner words them.

export type NewEvent = Omit<TaskEvent, "at">;

export const STARTED: NewEvent = { type: "Started", message: "Task started by client" };

export const SIGNALING: NewEvent = { type: "Signaling", message: "Task signaling" };

export function terminated({ exitCode = 1, isOutOfMemory = false }: TaskExit = {}): NewEvent {
  const code = isOutOfMemory ? "137" : `${exitCode}`;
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

/** The events of a task that Nomad stops. Its exit code is the signal's. */
export function stopped(hasShutdownDelay: boolean, isKilled = false): NewEvent[] {
  const signal = isKilled ? 9 : 2;
  const delay = {
    type: "Waiting for shutdown delay",
    message: "Waiting for shutdown_delay before killing the task.",
  };
  return [
    { type: "Killing", message: "Sent interrupt. Waiting 5s before force killing" },
    ...(hasShutdownDelay ? [delay] : []),
    {
      type: "Terminated",
      message: `Exit Code: ${128 + signal}, Signal: ${signal}`,
      details: { exit_code: `${128 + signal}` },
    },
    { type: "Killed", message: "Task successfully killed" },
  ];
}

export function unhealthy(deadlineSeconds: number): NewEvent {
  const message = `Task not running by healthy_deadline of ${deadlineSeconds}s`;
  return { type: "Alloc Unhealthy", message };
}

/** How a probe ends on a node that does not let it reach its port. */
export const UNREACHED: NewEvent = {
  type: "Terminated",
  message: `Exit Code: ${PROBE_UNREACHED}`,
  details: { exit_code: String(PROBE_UNREACHED) },
};

const RECEIVED: NewEvent = { type: "Received", message: "Task received by client" };

/** The faults with which a task stays pending for as long as they last. */
export const START_WAITS: Readonly<Partial<Record<TaskFault, readonly NewEvent[]>>> = {
  hang: [RECEIVED],
  template: [
    RECEIVED,
    { type: "Template", message: "Missing: nomad.var.block(nomad/jobs@default.global)" },
  ],
  download: [
    RECEIVED,
    { type: "Downloading Artifacts", message: "Client is downloading artifacts" },
  ],
};

export const GIVEN_UP: NewEvent = {
  type: "Not Restarting",
  message: "Exceeded allowed attempts",
  failsTask: true,
};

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
  vault: [
    {
      type: "Killing",
      message: "Vault: failed to derive vault token: failed to login with JWT",
      failsTask: true,
    },
  ],
  login: [
    { type: "Driver Failure", message: 'Failed to find docker auth for repo "image"' },
    UNRECOVERABLE,
  ],
};
