import type { TaskEvent, TaskState } from "./task-states.ts";

// What a task's events say about the download of its image and artifacts.

/** Whether the event begins a download, or reports its progress. */
export function isDownload({ Type, DisplayMessage = "" }: TaskEvent): boolean {
  return Type === "Downloading Artifacts" || (Type === "Driver" && /image/i.test(DisplayMessage));
}

/**
 * Whether the task waits for a download before its first start. Docker's driver ends a pull after
 * five minutes, and Nomad then begins it again.
 */
export function isDownloading({ State, StartedAt, Events }: TaskState): boolean {
  const last = Events?.findLast(
    (each) => !isFailedDownload(each) && !["Restarting", "Alloc Unhealthy"].includes(each.Type),
  );
  return State === "pending" && !StartedAt && last !== undefined && isDownload(last);
}

/** Whether the task has not run twice. Nomad counts a repeated download as a restart. */
export function isFirstRun({ Restarts, Events }: TaskState): boolean {
  return Restarts <= (Events ?? []).filter(isFailedDownload).length;
}

function isFailedDownload({ Type, DisplayMessage = "" }: TaskEvent): boolean {
  return (
    Type === "Failed Artifact Download" ||
    (Type === "Driver Failure" && /pull/i.test(DisplayMessage))
  );
}
