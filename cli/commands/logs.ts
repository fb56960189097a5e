import { setTimeout as sleep } from "node:timers/promises";
import { isThrottlingError } from "@smithy/core/retry";
import { Command } from "commander";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { JobAllocation } from "../../core/clients/nomad/job-details.ts";
import { readJobVersions } from "../../core/clients/nomad/job-versions.ts";
import { tailOf } from "../../core/clients/nomad/logs.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import { explain, UserError } from "../../views/errors.ts";
import { readAllocations } from "../../views/service-details.ts";
import { answered, ask } from "../../views/sources/answer.ts";
import {
  askLogs,
  explainLogError,
  isDenied,
  logsOf,
  MAX_LOGS,
  type TaskLog,
  titleOf,
} from "../../views/sources/logs.ts";
import { openStoredLogs, type StoredLine, sourceOf } from "../../views/sources/stored-logs.ts";
import { type Configured, checkAccount, configOption, findConfigured } from "../deployment.ts";
import { followLogs, POLL_MILLISECONDS, TAIL_BYTES } from "../follow-logs.ts";
import { readPastTime } from "../input.ts";
import { print, printError } from "../output.ts";

interface Options {
  readonly config?: string;
  readonly namespace: string;
  readonly since: string;
  readonly group?: string;
  readonly task?: string;
  readonly follow?: boolean;
  readonly json?: boolean;
}

/** `drover logs`: prints what the tasks of a job have written. */
export function logsCommand(): Command {
  return new Command("logs")
    .description("print the logs of a job, from all its allocations, past and present")
    .argument("<job>", "the name of the job")
    .option("-n, --namespace <name>", "its namespace", process.env.NOMAD_NAMESPACE ?? "default")
    .option("--group <name>", "only this group")
    .option("--task <name>", "only this task")
    .option("--since <duration>", "how far back, such as 10m, 2h or 7d, or a time in UTC", "1h")
    .option("-f, --follow", "go on printing new lines")
    .option("--json", "print JSON, one object on each line")
    .addOption(configOption())
    .addHelpText(
      "after",
      `
With platform.logs the lines come from CloudWatch or S3. Otherwise Nomad is asked for the end of each task's logs,
at NOMAD_ADDR and with a token that has read-job and read-logs. Those lines have no times, so --since selects
allocations.

Example:
  drover logs hello --since 10m --follow`,
    )
    .action(printLogs);
}

const THROTTLED_SECONDS = 10;
/** Nodes ship their lines at different times, so each poll overlaps the previous one by this much. */
const OVERLAP_SECONDS = 120;

async function printLogs(job: string, options: Options): Promise<void> {
  const deployment = await findConfigured(options, "read");
  const { config, file, variables } = deployment;
  if (!config.platform?.logs) return printFromNomad(job, options, deployment);
  await checkAccount(config, file).catch(({ message }: Error) => printError(`warning: ${message}`));
  const stored = openStoredLogs(config, { namespace: options.namespace, job }, (text) =>
    printError(`skipped a line in an unknown format: ${text.slice(0, 200)}`),
  );
  const since = readPastTime("--since", options.since);
  const isWanted = ({ group, task }: StoredLine): boolean =>
    group === (options.group ?? group) && task === (options.task ?? task);

  const groups = new Set<string>();
  let seen = new Set<string>();
  const printNew = async (from: Date, show: (text: string) => unknown = print) => {
    const current = new Set<string>();
    const isNew = (id: string) => {
      if (options.follow) current.add(id);
      return !seen.has(id);
    };
    let count = 0;
    for await (const line of stored.read(from, isNew)) {
      if (line.time < since) continue;
      groups.add(line.group);
      if (!isWanted(line)) continue;
      show(options.json ? JSON.stringify(line) : format(line));
      count += 1;
    }
    seen = current;
    return count;
  };

  let isFollowing = options.follow;
  if (isFollowing) process.stdout.once("error", () => (isFollowing = false));
  let polledAt = new Date();
  if ((await printNew(since)) === 0) {
    const none = `no lines of job ${job} in namespace ${options.namespace} since ${formatTime(since)}`;
    // An unknown --group is not an error: in the stored logs, a mistyped task group looks the same as one without
    // output.
    const hasOnlyOtherGroups =
      options.group !== undefined && groups.size > 0 && !groups.has(options.group);
    const others = [...groups].sort().join(", ");
    printError(hasOnlyOtherGroups ? `${none} in group ${options.group}, only in ${others}` : none);
    // A purged job still has stored lines, so ask Nomad whether the job exists only if there are none.
    if (
      groups.size === 0 &&
      answered(await askLogs(variables, (http) => isUnknownJob(http, job, options)))
    )
      reportUnknownJob(job, options);
  }
  while (isFollowing) {
    await sleep(POLL_MILLISECONDS);
    const from = addSeconds(polledAt, -OVERLAP_SECONDS);
    const now = new Date();
    try {
      // Print only after a complete read: a read that is throttled halfway is repeated, and would print lines twice.
      const lines: string[] = [];
      await printNew(from, (text) => lines.push(text));
      for (const text of lines) print(text);
      polledAt = now;
    } catch (error) {
      if (!isThrottlingError(Object(error))) throw error;
      printError(`AWS throttles the requests, so new lines are delayed by ${THROTTLED_SECONDS} s`);
      await sleep(THROTTLED_SECONDS * 1_000);
    }
  }
}

async function isUnknownJob(
  http: ApiHttp,
  jobId: string,
  { namespace }: Options,
): Promise<boolean> {
  return (await readJobVersions(http, { namespace, jobId })).length === 0;
}

/**
 * Reports that Nomad has no such job. With `--follow` this is only a notice, since the job may be about to be
 * submitted.
 * @throws {UserError} without `--follow`.
 */
function reportUnknownJob(job: string, { namespace, follow }: Options): void {
  const text = `Nomad has no job ${job} in namespace ${namespace}`;
  if (!follow) throw new UserError(`${text}: check the name and --namespace with drover services`);
  printError(`${text}: waiting for it`);
}

async function printFromNomad(
  job: string,
  options: Options,
  { file, variables }: Configured,
): Promise<void> {
  const since = readPastTime("--since", options.since);
  const result = await askLogs(variables, (http) => readFromNomad(http, job, since, options));
  if (result.kind === "failed") throw result.error;
  if (result.kind === "said") return;
  throw new UserError(
    `${file} collects no logs, and ${result.because}: set NOMAD_ADDR (drover connect prints it), or add platform.logs and deploy`,
  );
}

/**
 * Prints the tasks' logs from Nomad. With `--follow`, it also streams the logs of allocations that start later. A log
 * that can't be read is reported, and the other logs are still printed.
 */
async function readFromNomad(
  http: ApiHttp,
  job: string,
  since: Date,
  options: Options,
): Promise<void> {
  const { namespace, group, task, json, follow } = options;
  const find = async (): Promise<TaskLog[]> => {
    const isWanted = (each: JobAllocation): boolean =>
      (each.isRunning || each.changedAt >= since) && each.group === (group ?? each.group);
    const allocations = await readAllocations(http, { namespace, jobId: job });
    const logs = allocations.filter(isWanted).flatMap((each) => logsOf(namespace, each));
    return logs.filter((log) => log.task === (task ?? log.task));
  };
  const printLine = (log: TaskLog, message: string): void => {
    const { isRunning: _isRunning, ...source } = log;
    print(json ? JSON.stringify({ message, job, ...source }) : `${titleOf(log)}  ${message}`);
  };
  const report = (log: TaskLog, error: Error): void => {
    if (isDenied(error)) throw error;
    process.exitCode = 1;
    printError(`drover: ${titleOf(log)}: ${explainLogError(error) ?? explain(error)}`);
  };

  const first = await find();
  if (first.length === 0 && (await isUnknownJob(http, job, options)))
    reportUnknownJob(job, options);
  else if (first.length === 0) {
    const where = [
      `job ${job}`,
      group && `group ${group}`,
      task && `task ${task}`,
      `namespace ${namespace}`,
    ];
    printError(
      `Nomad has no task that has run since ${formatTime(since)} for ${where.filter(Boolean).join(", ")}`,
    );
  }
  const skipped = first.splice(MAX_LOGS);
  const done = skipped.filter(({ isRunning }) => !follow || !isRunning);
  if (done.length > 0) printError(`${done.length} more logs are not shown: pass --group or --task`);
  const tails = first.filter(({ isRunning }) => !follow || !isRunning).reverse();
  const read = await Promise.all(tails.map((log) => ask(() => tailOf(http, log, TAIL_BYTES))));
  for (const [index, log] of tails.entries()) {
    const result = read[index];
    if (result?.kind === "failed") report(log, result.error);
    for (const line of result?.kind === "said" ? result.value : []) printLine(log, line);
  }
  if (follow) await followLogs(http, { find, done: [...done, ...tails], printLine, report });
}

function format(line: StoredLine): string {
  return `${formatTime(line.time)}  ${sourceOf(line)}  ${line.message}`;
}
