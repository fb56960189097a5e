import type { ServiceRow } from "../core/contracts/stored/services.ts";
import { quoted } from "../core/contracts/util/text.ts";
import { formatTime } from "../core/contracts/util/time.ts";
import { cutLine } from "../views/format.ts";
import { gapInActions, type JobAction, readActions } from "../views/job-actions.ts";
import { type Batches, type BatchRow, KINDS, readRunsOf } from "../views/job-batches.ts";
import { FAILURE_LINES, type Failure, readFailures } from "../views/job-failures.ts";
import { readWhyIdle } from "../views/job-idle.ts";
import {
  askJobMetrics,
  chartsOf,
  type JobChart,
  type JobMetrics,
  listMarks,
  type Range,
} from "../views/job-metrics.ts";
import {
  checksOf,
  type JobDetails,
  type JobRef,
  nomadLink,
  readJobDetails,
  runOf,
  uniqueName,
  usageOf,
  versionOf,
} from "../views/service-details.ts";
import { askJobs } from "../views/services.ts";
import { answered, ask, describeMissingAnswer } from "../views/sources/answer.ts";
import { type Tail, titleOf } from "../views/sources/logs.ts";
import type { Deployment } from "./deployment.ts";
import { formatTable } from "./format-table.ts";
import { print, printError } from "./output.ts";
import { hang } from "./wrap.ts";

/** What `drover services JOB` shows below the job's rows. A part is undefined if it was not read. */
interface JobReport {
  readonly details: JobDetails | undefined;
  /** Why a stopped job, or a batch job without a node, does not run. */
  readonly whyIdle: string | undefined;
  readonly failures: readonly Failure[] | undefined;
  readonly runs: Batches | undefined;
  readonly actions: readonly JobAction[] | undefined;
  readonly metrics: JobMetrics | undefined;
}

/** A source that can't be read is reported, and the others are shown. @param groups the job's task groups in a current list. */
export async function readJobReport(
  { config, table, variables }: Deployment,
  job: ServiceRow | BatchRow,
  groups: readonly ServiceRow[],
  range: Range,
): Promise<JobReport> {
  const row = "kind" in job ? job : undefined;
  const launchesRuns = row?.kind === "launcher";
  const state = { isStopped: row?.result === "stopped", isBatch: row !== undefined };
  const [found, idle, metrics, runs] = await Promise.all([
    askJobs(variables, (http) => readJobDetails(http, job)),
    askJobs(variables, (http) => readWhyIdle(http, job, state)),
    askJobMetrics({ config, table, variables }, job, range),
    launchesRuns ? askJobs(variables, (http) => readRunsOf(http, job)) : undefined,
  ]);
  const details = answered(found);
  const [actions, failures] = await Promise.all([
    ask(async () => readActions(await table(), job, details?.all ?? [])),
    details && readFailures(variables, job.namespace, details, groups),
  ]);
  if (found.kind !== "said")
    printError(`No allocations are shown. ${describeMissingAnswer("Nomad", found)}`);
  if (idle.kind === "failed") printError(describeMissingAnswer("The job's evaluations", idle));
  if (runs && runs.kind !== "said")
    printError(`No runs are shown. ${describeMissingAnswer("Nomad", runs)}`);
  if (actions.kind !== "said") printError(describeMissingAnswer("Drover's table", actions));
  if (metrics.kind !== "said")
    printError(`No metrics are shown. ${describeMissingAnswer("Prometheus", metrics)}`);
  return {
    details,
    whyIdle: answered(idle),
    failures,
    runs: runs && answered(runs),
    actions: answered(actions),
    metrics: answered(metrics),
  };
}

/** The keys of `--json`. What was not read is null. */
export function jsonOf({ details, whyIdle, failures, runs, actions, metrics }: JobReport): object {
  const parts = {
    whyIdle,
    failures,
    runs: runs?.rows,
    allocations: details?.allocations,
    events: details?.events,
    actions,
    metrics,
  };
  return Object.fromEntries(Object.entries(parts).map(([key, value]) => [key, value ?? null]));
}

export function formatBatches(rows: readonly BatchRow[]): string {
  const cells = rows.map((row) => [
    uniqueName(row),
    KINDS[row.kind],
    row.result,
    formatTime(row.submittedAt),
  ]);
  return formatTable(["job", "kind", "result", "submitted"], cells);
}

export function printJobReport(job: JobRef, report: JobReport): void {
  const { details, whyIdle, failures, runs, actions, metrics } = report;
  const section = (title: string, head: string[], rows: string[][]): void =>
    print(`\n${title}${rows.length > 0 ? `\n${formatTable(head, rows)}` : ": none"}`);
  if (whyIdle) print(hang("", whyIdle));
  for (const failure of failures ?? []) printFailure(failure);
  if (runs) print(`\nLatest runs${runs.rows[0] ? `\n${formatBatches(runs.rows)}` : ": none"}`);
  for (const note of runs?.notes ?? []) print(hang("", note));
  if (details) {
    const { allocations, all, events } = details;
    const hasRuns = allocations.some((each) => runOf(each, job));
    section(
      `Allocations${all.length > allocations.length ? ` (${allocations.length} of ${all.length})` : ""}`,
      [
        "id",
        "group",
        "node",
        hasRuns ? "run" : "version",
        "status",
        "CPU, MHz",
        "memory, MB",
        "checks",
      ],
      allocations.map((each) => [
        each.id.slice(0, 8),
        each.group,
        each.nodeName,
        runOf(each, job) ?? versionOf(each),
        each.status,
        usageOf(each, "cpu"),
        usageOf(each, "memory"),
        checksOf(each),
      ]),
    );
    section(
      "Recent task events",
      ["time", "allocation", "task", "event", "message"],
      events.map((each) => [
        formatTime(each.at),
        each.allocation.slice(0, 8),
        each.task,
        each.type,
        each.message,
      ]),
    );
  }
  if (metrics) {
    const rows = chartsOf(metrics).map((each) => [
      each.title,
      sparkline(each),
      each.latest,
      each.highest,
    ]);
    section(`The last ${metrics.range}`, ["metric", "oldest to latest", "latest", "highest"], rows);
    for (const { at, text } of listMarks(metrics)) print(`${formatTime(at)}  ${text}`);
    for (const note of metrics.notes) print(hang("", note));
  }
  if (actions) {
    const rows = actions.map(({ at, node, text }) => [formatTime(at), node ?? "-", text]);
    const gap = gapInActions(details?.all);
    if (rows.length > 0 || !gap)
      section("Drover's recent actions", ["time", "node", "action"], rows);
    else print("\nDrover's recent actions");
    if (gap) print(hang("", gap));
  }
  print(`\nLogs: drover logs ${quoted(job.jobId)} --namespace ${quoted(job.namespace)}`);
  if (details) print(`In Nomad: ${nomadLink(process.env.NOMAD_ADDR, job)}`);
}

const MAX_LINE_LENGTH = 500;

function printFailure({ allocation, at, why, log, stdout }: Failure): void {
  print(`\nFailed allocation ${allocation.slice(0, 8)}, ${formatTime(at)}\n${hang("  ", why)}`);
  for (const tail of [log, stdout]) if (tail) print(formatTail(tail));
}

function formatTail(log: Tail): string {
  const { lines, unread } = log;
  if (unread) return hang("  ", `${titleOf(log)} can't be read: ${unread}`);
  if (lines.length === 0) return "  The task has written nothing.";
  const part =
    lines.length > FAILURE_LINES ? `, the last ${FAILURE_LINES} lines (drover logs has more)` : "";
  const shown = lines.slice(-FAILURE_LINES).map((line) => `  | ${cutLine(line, MAX_LINE_LENGTH)}`);
  return [`  ${titleOf(log)}${part}:`, ...shown].join("\n");
}

const BARS = "▁▂▃▄▅▆▇█";
const SAMPLES_PER_BAR = 3;

/** Each bar shows the highest of its samples. A full bar stands for the chart's highest value or reservation. */
function sparkline({ values, reserved = [] }: JobChart): string {
  const top = Math.max(...[...values, ...reserved].map(Number)) || 1;
  const bars = Array.from({ length: Math.ceil(values.length / SAMPLES_PER_BAR) }, (_, bar) => {
    const known = values
      .slice(bar * SAMPLES_PER_BAR, (bar + 1) * SAMPLES_PER_BAR)
      .filter((value) => value !== null);
    return known.length > 0
      ? BARS[Math.round((Math.max(...known) / top) * (BARS.length - 1))]
      : "·";
  });
  return bars.join("");
}
