import { setTimeout as sleep } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import { CloudWatchLogsClient, paginateFilterLogEvents } from "@aws-sdk/client-cloudwatch-logs";
import { GetObjectCommand, paginateListObjectsV2, S3Client } from "@aws-sdk/client-s3";
import { Command } from "commander";
import * as z from "zod";
import { parseQuietly } from "../../core/clients/aws/secrets-manager.ts";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import { type JobAllocation, readLog } from "../../core/clients/nomad/job-details.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { logBucketName, logGroupName } from "../../core/contracts/config/platform-parts.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import { explain, UserError } from "../../views/errors.ts";
import { ask } from "../../views/sources/answer.ts";
import {
  askLogs,
  findLogs,
  isDenied,
  MAX_LOGS,
  type TaskLog,
  tailOf,
  titleOf,
} from "../../views/sources/logs.ts";
import { checkAccount, configOption, findConfigured } from "../deployment.ts";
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
at NOMAD_ADDR and with a token that has read-logs. Those lines have no times, so --since selects allocations.

Example:
  drover logs hello --since 10m --follow`,
    )
    .action(printLogs);
}

/** A line as `jobs/vector/describe.vrl` has it stored. */
const Line = z.looseObject({
  time: z.coerce.date(),
  message: z.string(),
  namespace: z.string(),
  job: z.string(),
  group: z.string(),
  task: z.string(),
  allocation: z.string(),
});
type Line = z.infer<typeof Line>;

const POLL_MILLISECONDS = 2_000;
/** Nodes send their lines at different times, so each look goes back this far. */
const OVERLAP_SECONDS = 120;

async function printLogs(job: string, options: Options): Promise<void> {
  const { config, file } = await findConfigured(options, "read");
  if (!config.platform?.logs) return printFromNomad(job, options, file);
  await checkAccount(config, file).catch(({ message }: Error) => printError(`warning: ${message}`));
  const read = openLogs(config, options.namespace, job);
  const since = readPastTime("--since", options.since);
  const isOfJob = (line: Line): boolean =>
    (line.job === job || line.job.startsWith(`${job}/`)) &&
    line.namespace === options.namespace &&
    line.time >= since;
  const isWanted = ({ group, task }: Line): boolean =>
    group === (options.group ?? group) && task === (options.task ?? task);

  const groups = new Set<string>();
  let seen = new Set<string>();
  const printNew = async (from: Date) => {
    const before = seen;
    seen = new Set();
    const isNew = (id: string) => {
      if (options.follow) seen.add(id);
      return !before.has(id);
    };
    let count = 0;
    for await (const texts of read(from, isNew)) {
      const ofJob = texts.flatMap(parseLine).filter(isOfJob);
      for (const { group } of ofJob) groups.add(group);
      const lines = ofJob.filter(isWanted);
      lines.sort((a, b) => a.time.getTime() - b.time.getTime());
      for (const line of lines) print(options.json ? JSON.stringify(line) : format(line));
      count += lines.length;
    }
    return count;
  };

  let isFollowing = options.follow;
  if (isFollowing) process.stdout.once("error", () => (isFollowing = false));
  let lookedAt = new Date();
  if ((await printNew(since)) === 0) {
    const none = `no lines of job ${job} in namespace ${options.namespace} since ${formatTime(since)}`;
    // The logs can't tell a mistyped group from a quiet one, so this is no error.
    const isOther = options.group !== undefined && groups.size > 0 && !groups.has(options.group);
    const others = [...groups].sort().join(", ");
    printError(isOther ? `${none} in group ${options.group}, only in ${others}` : none);
  }
  while (isFollowing) {
    await sleep(POLL_MILLISECONDS);
    const from = addSeconds(lookedAt, -OVERLAP_SECONDS);
    lookedAt = new Date();
    await printNew(from);
  }
}

const TAIL_BYTES = 32_768;

async function printFromNomad(job: string, options: Options, file: string): Promise<void> {
  const since = readPastTime("--since", options.since);
  const said = await askLogs(process.env, (http) => readFromNomad(http, job, since, options));
  if (said.kind === "failed") throw said.error;
  if (said.kind === "said") return;
  throw new UserError(
    `${file} collects no logs, and ${said.because}: set it (drover connect prints it), or add platform.logs and deploy`,
  );
}

/** While it follows, allocations that start are added. A log that fails is named, and the others go on. */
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
    const logs = await findLogs(http, { namespace, jobId: job }, isWanted);
    return logs.filter((log) => log.task === (task ?? log.task));
  };
  const printLine = (log: TaskLog, message: string): void => {
    const { isRunning: _isRunning, ...source } = log;
    print(json ? JSON.stringify({ message, job, ...source }) : `${titleOf(log)}  ${message}`);
  };
  const report = (log: TaskLog, error: Error): void => {
    if (isDenied(error)) throw error;
    process.exitCode = 1;
    printError(`drover: ${titleOf(log)}: ${explain(error)}`);
  };

  const first = await find();
  if (first.length === 0) {
    const where = [
      `job ${job}`,
      group && `group ${group}`,
      task && `task ${task}`,
      `namespace ${namespace}`,
    ];
    printError(
      `Nomad has no task that has run since ${formatTime(since)}: ${where.filter(Boolean).join(", ")}`,
    );
  }
  const skipped = first.splice(MAX_LOGS);
  if (skipped.length > 0)
    printError(`this leaves out ${skipped.length} logs: pass --group or --task`);
  const tails = first.filter(({ isRunning }) => !follow || !isRunning).reverse();
  const read = await Promise.all(tails.map((log) => ask(() => tailOf(http, log, TAIL_BYTES))));
  for (const [index, log] of tails.entries()) {
    const said = read[index];
    if (said?.kind === "failed") report(log, said.error);
    for (const line of said?.kind === "said" ? said.value : []) printLine(log, line);
  }
  if (!follow) return;

  const seen = new Set([...tails, ...skipped].map(titleOf));
  const ended = Promise.withResolvers<undefined>();
  process.stdout.once("error", () => ended.resolve(undefined));
  let open = 0;
  const pause = () => Promise.race([sleep(POLL_MILLISECONDS, true), ended.promise]);
  for (let logs = first, goesOn: boolean | undefined = true; goesOn; ) {
    for (const log of logs.filter((each) => !seen.has(titleOf(each))).slice(0, MAX_LOGS - open)) {
      seen.add(titleOf(log));
      open += 1;
      readLog(http, log, { bytes: TAIL_BYTES, follow: log.isRunning }, (line) =>
        printLine(log, line),
      )
        .catch((error: Error) => goesOn && report(log, error))
        .catch(ended.reject)
        .finally(() => (open -= 1));
    }
    goesOn = await pause();
    if (goesOn) logs = await find();
  }
}

function parseLine(text: string): Line[] {
  const { data } = Line.safeParse(parseQuietly(text));
  if (!data) printError(`skipped a line in an unknown format: ${text.slice(0, 200)}`);
  return data ? [data] : [];
}

function format({ time, allocation, group, task, message }: Line): string {
  return `${formatTime(time)}  ${allocation.slice(0, 8)} ${group}/${task}  ${message}`;
}

/**
 * Reads stored lines in batches, the oldest batch first.
 * @param isNew is asked about the id of each event or object. The others are left out.
 */
type Reader = (from: Date, isNew: (id: string) => boolean) => AsyncGenerator<string[]>;

/** Opens the stored lines of a job, wherever `platform.logs` sends them. */
export function openLogs(config: Config, namespace: string, job: string): Reader {
  const folder = job.replace(/\/(periodic|dispatch)-.*/, "").replace(/[^\w-]/gu, "_");
  const open = config.platform?.logs?.to === "s3" ? fromS3 : fromCloudWatch;
  return open(config, `jobs/${namespace}/${folder}/`);
}

function fromCloudWatch(config: Config, logStreamNamePrefix: string): Reader {
  const client = new CloudWatchLogsClient({ region: config.region });
  const where = { logGroupName: logGroupName(config), logStreamNamePrefix };
  return async function* (from, isNew) {
    const pages = paginateFilterLogEvents({ client }, { ...where, startTime: from.getTime() });
    try {
      for await (const { events = [] } of pages) {
        yield events.flatMap(({ message = "", eventId = message }) =>
          isNew(eventId) ? [message] : [],
        );
      }
    } catch (cause) {
      if ((cause as Error).name !== "ResourceNotFoundException") throw cause;
      const text = `there is no log group ${where.logGroupName}: check the account, and deploy the platform stack`;
      throw new UserError(text, { cause });
    }
  };
}

const OBJECTS_AT_ONCE = 20;

/** The objects of all nodes are in one folder for each hour. Each hour is one batch. */
function fromS3(config: Config, Prefix: string): Reader {
  const client = new S3Client({ region: config.region });
  const Bucket = logBucketName(config);
  const download = async (Key: string) => {
    const { Body } = await client.send(new GetObjectCommand({ Bucket, Key }));
    const text = Body ? gunzipSync(await Body.transformToByteArray()).toString() : "";
    return text.split("\n").filter(Boolean);
  };
  return async function* (from, isNew) {
    const StartAfter = Prefix + from.toISOString().slice(0, "2027-01-01T00".length);
    const pages = await Array.fromAsync(
      paginateListObjectsV2({ client }, { Bucket, Prefix, StartAfter }),
    );
    const keys = pages.flatMap(({ Contents = [] }) => Contents.flatMap(({ Key }) => Key ?? []));
    for (const hour of Map.groupBy(keys.filter(isNew), (key) =>
      key.slice(0, StartAfter.length),
    ).values()) {
      const objects: string[][] = [];
      while (hour.length > 0) {
        objects.push(...(await Promise.all(hour.splice(0, OBJECTS_AT_ONCE).map(download))));
      }
      yield objects.flat();
    }
  };
}
