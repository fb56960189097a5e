import { type RunItem, RunLine } from "../core/contracts/stored/run-item.ts";
import { runProgress } from "../core/contracts/stored/run-progress.ts";
import { CODES, PERSIST_BEFORE_ACTING, runPartition } from "../core/contracts/stored/table.ts";
import { formatTime, TIMINGS } from "../core/contracts/util/time.ts";
import { type DryRunPlan, planOf } from "./dry-run-plan.ts";
import { type ShownRun, stateOf } from "./run-results.ts";
import { openJournal, type TableConnection } from "./sources/table.ts";

export type RunRow = Readonly<
  Record<"id" | "askedAt" | "runbook" | "by" | "reason" | "state", string>
>;

/** A run as a table row. */
export function runRow(run: ShownRun): RunRow {
  const { id, runbook, asked, askedAt } = run;
  // The end of an ARN names the caller.
  const by = String(asked?.by ?? "-").replace(/^arn:.*:/, "");
  return {
    id,
    askedAt: formatTime(askedAt),
    runbook,
    by,
    reason: String(asked?.why ?? "-"),
    state: runStateOf(run),
  };
}

export function runStateOf(run: ShownRun): string {
  const { finished, stopped, asked } = run;
  const state = finished || stopped ? `${stateOf(run)}: ${progressOf(run)}` : progressOf(run);
  if (!asked?.dryRun) return state;
  return stateOf(run) === "done" ? `dry run: ${progressOf(run)}` : `dry run, ${state}`;
}

/** How a run has ended, or what it waits for. */
export function progressOf(run: ShownRun): string {
  const { result, finished, waiting } = run;
  // Every other outcome counts the nodes itself.
  const count = finished?.outcome === "stopped" && runProgress(run)?.text;
  if (finished) return `${count ? `${count}; ` : ""}${(result ?? finished).why}`;
  const isOnlyProgress = waiting?.code === CODES.progress || waiting?.why === PERSIST_BEFORE_ACTING;
  const parts = [runProgress(run)?.text, !isOnlyProgress && waiting?.why].filter(Boolean);
  return `${parts.join("; ") || "begins"}${waiting?.detail ? `: ${waiting.detail}` : ""}`;
}

/** @returns undefined unless the run is a finished dry run on nodes. */
export async function readPlan(
  connection: TableConnection,
  run: RunItem,
): Promise<DryRunPlan | undefined> {
  if (!run.asked?.dryRun || !run.finished) return undefined;
  return planOf(run, await openJournal(connection, runPartition(run.id), RunLine)());
}

/**
 * How long to wait for run-runbook to pick up a request, which normally takes seconds. If an invocation fails, SQS delivers the
 * request again after the visibility timeout, so the wait includes that second invocation.
 */
export const PICK_UP_SECONDS = TIMINGS.visibilityTimeoutSeconds + TIMINGS.functionTimeoutSeconds;

/** The error message after that timeout. */
export const describeNotPickedUp = (id: string) =>
  `Drover has not picked up run ${id} within ${PICK_UP_SECONDS} s: check that runbooks.principals is set and deployed, then run drover doctor`;
