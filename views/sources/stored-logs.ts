import { gunzipSync } from "node:zlib";
import {
  CloudWatchLogsClient,
  type FilterLogEventsRequest,
  paginateFilterLogEvents,
} from "@aws-sdk/client-cloudwatch-logs";
import { GetObjectCommand, paginateListObjectsV2, S3Client } from "@aws-sdk/client-s3";
import * as z from "zod";
import { tryParseJson } from "../../core/clients/stored-token.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { logBucketName, logGroupName } from "../../core/contracts/config/platform-parts.ts";
import { awslogsPrefix, originOf, vectorPrefix } from "../../core/contracts/log-streams.ts";
import { UserError } from "../errors.ts";
import { openClient } from "./aws.ts";

/**
 * A line as `jobs/vector/describe.vrl` stores it. Docker stores only the message, and has the other fields in the stream's name.
 */
const StoredLine = z.looseObject({
  time: z.coerce.date(),
  message: z.string(),
  namespace: z.string(),
  job: z.string(),
  group: z.string(),
  task: z.string(),
  allocation: z.string(),
});
export type StoredLine = z.infer<typeof StoredLine>;

/** The stored lines of a job and its periodic or dispatched child jobs, whether Docker or Vector has shipped them. */
export interface StoredLogs {
  /**
   * Reads the lines since a time, oldest first. From S3, they begin at the start of that hour.
   * @param isNew selects log events or S3 objects by their id. The others are skipped.
   */
  read(since: Date, isNew?: (id: string) => boolean): AsyncGenerator<StoredLine>;
  /** Reads only the latest of those lines. */
  tail(since: Date, count: number): Promise<StoredLine[]>;
}

/** A log store, which may also return other jobs' lines. */
interface Store {
  /** Each batch is later than the one before. */
  oldestFirst(since: Date, isNew: (id: string) => boolean): AsyncGenerator<Stored[]>;
  /** @param count how many lines are wanted. */
  newestFirst(since: Date, count: number): AsyncGenerator<Stored[]>;
}

/** A line, or a text that should be Vector's JSON. */
type Stored = StoredLine | string;

/**
 * Opens the stored lines of a job, wherever `platform.logs` sends them.
 * @param onUnreadable called for each line in an unknown format.
 */
export function openStoredLogs(
  config: Config,
  { namespace, job }: Pick<StoredLine, "namespace" | "job">,
  onUnreadable: (text: string) => void = () => {},
): StoredLogs {
  const [ofVector, ofDocker] = [vectorPrefix(namespace, job), awslogsPrefix(namespace, job)];
  // Docker's prefix differs from Vector's only for a name with a dot or another special character.
  const prefixes = ofDocker.startsWith(ofVector) ? [ofVector] : [ofVector, ofDocker];
  const stores =
    config.platform?.logs?.to === "s3"
      ? [inS3(config, ofVector)]
      : prefixes.map((prefix) => inCloudWatch(config, prefix));

  const parse = (stored: Stored): StoredLine | [] => {
    if (typeof stored !== "string") return stored;
    const { data } = StoredLine.safeParse(tryParseJson(stored));
    if (!data) onUnreadable(stored);
    return data ?? [];
  };
  const linesIn = (batch: readonly Stored[]): StoredLine[] =>
    batch
      .flatMap(parse)
      .filter((line) => line.job === job || line.job.startsWith(`${job}/`))
      .filter((line) => line.namespace === namespace)
      .sort(byTime);

  return {
    read: (since, isNew = () => true) =>
      mergeByTime(
        stores.map(async function* (store) {
          for await (const batch of store.oldestFirst(since, isNew)) yield* linesIn(batch);
        }),
      ),
    async tail(since, count) {
      const tails = stores.map(async (store) => {
        let lines: StoredLine[] = [];
        for await (const batch of store.newestFirst(since, count)) {
          lines = [...linesIn(batch), ...lines];
          if (lines.length >= count) break;
        }
        return lines;
      });
      return (await Promise.all(tails)).flat().sort(byTime).slice(-count);
    },
  };
}

function byTime(a: StoredLine, b: StoredLine): number {
  return a.time.getTime() - b.time.getTime();
}

/** Merges sources that are each in order. */
async function* mergeByTime(
  sources: readonly AsyncGenerator<StoredLine, void>[],
): AsyncGenerator<StoredLine> {
  const heads: { line: StoredLine; source: (typeof sources)[number] }[] = [];
  const advance = async (source: (typeof sources)[number]): Promise<void> => {
    const { value: line } = await source.next();
    if (line) heads.push({ line, source });
    heads.sort((a, b) => byTime(a.line, b.line));
  };
  await Promise.all(sources.map(advance));
  for (let head = heads.shift(); head; head = heads.shift()) {
    yield head.line;
    await advance(head.source);
  }
}

function inCloudWatch(config: Config, logStreamNamePrefix: string): Store {
  const client = openClient(CloudWatchLogsClient, { region: config.region });
  const where = { logGroupName: logGroupName(config), logStreamNamePrefix };
  async function* search(request: FilterLogEventsRequest, isNew = (_id: string) => true) {
    const pages = paginateFilterLogEvents({ client }, { ...where, ...request });
    try {
      for await (const { events = [] } of pages) {
        yield events.flatMap(({ message = "", eventId = message, ...event }): Stored[] => {
          if (!isNew(eventId)) return [];
          const origin = originOf(event.logStreamName ?? "");
          return [origin ? { time: new Date(event.timestamp ?? 0), message, ...origin } : message];
        });
      }
    } catch (cause) {
      if ((cause as Error).name !== "ResourceNotFoundException") throw cause;
      const text = `there is no log group ${where.logGroupName}: check the account, and deploy the platform stack`;
      throw new UserError(text, { cause });
    }
  }
  return {
    oldestFirst: (since, isNew) => search({ startTime: since.getTime() }, isNew),
    async *newestFirst(since, limit) {
      const request = { startTime: since.getTime(), startFromHead: false, limit };
      // Restore the original order, since sorting by time can't order lines of the same millisecond.
      for await (const batch of search(request)) yield batch.reverse();
    },
  };
}

const OBJECTS_AT_ONCE = 20;
const HOUR_CHARACTERS = "2027-01-01T00".length;

/** The objects of all nodes are in one folder for each hour. Their names begin with the time of their upload. */
function inS3(config: Config, Prefix: string): Store {
  const client = openClient(S3Client, { region: config.region });
  const Bucket = logBucketName(config);
  const list = async (since: Date): Promise<string[]> => {
    const StartAfter = Prefix + since.toISOString().slice(0, HOUR_CHARACTERS);
    const pages = await Array.fromAsync(
      paginateListObjectsV2({ client }, { Bucket, Prefix, StartAfter }),
    );
    return pages.flatMap(({ Contents = [] }) => Contents.flatMap(({ Key }) => Key ?? []));
  };
  const download = async (keys: readonly string[]): Promise<string[]> => {
    const objects = keys.map(async (Key) => {
      const { Body } = await client.send(new GetObjectCommand({ Bucket, Key }));
      const text = Body ? gunzipSync(await Body.transformToByteArray()).toString() : "";
      return text.split("\n").filter(Boolean);
    });
    return (await Promise.all(objects)).flat();
  };
  return {
    async *oldestFirst(since, isNew) {
      const keys = (await list(since)).filter(isNew);
      const hours = Map.groupBy(keys, (key) => key.slice(0, Prefix.length + HOUR_CHARACTERS));
      for (const hour of hours.values()) {
        const texts: string[][] = [];
        while (hour.length > 0) texts.push(await download(hour.splice(0, OBJECTS_AT_ONCE)));
        yield texts.flat();
      }
    },
    async *newestFirst(since) {
      const keys = await list(since);
      while (keys.length > 0) yield await download(keys.splice(-OBJECTS_AT_ONCE));
    },
  };
}

/** Such as `0a1b2c3d web/server`. */
export function sourceOf({ allocation, group, task }: StoredLine): string {
  return `${allocation.slice(0, 8)} ${group}/${task}`;
}
