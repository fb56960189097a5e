import { setTimeout as sleep } from "node:timers/promises";
import type { ApiHttp } from "../core/clients/http/api.ts";
import { followLog, tailOf } from "../core/clients/nomad/logs.ts";
import { counted } from "../core/contracts/util/text.ts";
import { explain } from "../views/errors.ts";
import { ask } from "../views/sources/answer.ts";
import { isDenied, MAX_LOGS, type TaskLog, titleOf } from "../views/sources/logs.ts";
import { printError } from "./output.ts";

export const POLL_MILLISECONDS = 2_000;
export const TAIL_BYTES = 32_768;
/** Nomad sends a frame every second, so a stream that is silent for so long has lost its connection. */
const SILENT_MILLISECONDS = 20_000;

interface Options {
  /** Lists the job's logs. */
  find(): Promise<TaskLog[]>;
  /** The logs that need no stream. */
  readonly done: readonly TaskLog[];
  printLine(log: TaskLog, line: string): void;
  /** @throws if the error ends the command. */
  report(log: TaskLog, error: Error): void;
}

/** What is known of a log whose stream was opened at least once. */
interface Followed {
  /** Undefined while no stream is open. */
  stream?: AbortController | undefined;
  /** When the stream was requested or last had data. Infinite while the log's tail is read, which has its own timeout. */
  heardAt: number;
  hasDelivered: boolean;
  /** Its last stream has ended. The stream of a node that is lost ends without an error. */
  isBroken: boolean;
  /** An error was reported since its last frame. */
  isReported: boolean;
  /** Its allocation has ended. */
  isOver: boolean;
}

/**
 * Streams the logs of a job's allocations from Nomad, also of those that start later, until standard output is closed.
 * A stream is closed one poll after its allocation has ended, and opened again if it breaks before that.
 */
export async function followLogs(http: ApiHttp, options: Options): Promise<void> {
  const { find, printLine, report } = options;
  const done = new Set(options.done.map(keyOf));
  const followed = new Map<string, Followed>();
  const ended = Promise.withResolvers<false>();
  process.stdout.once("error", () => ended.resolve(false));
  let isFollowing = true;

  async function stream(log: TaskLog, state: Followed, { signal }: AbortController): Promise<void> {
    const onFrame = (): void => {
      if (state.isBroken && state.hasDelivered)
        printError(`${titleOf(log)}: connected again. Lines may be missing: see drover logs`);
      Object.assign(state, { hasDelivered: true, isBroken: false, isReported: false });
    };
    const onActivity = (): void => {
      state.heardAt = Date.now();
    };
    const bytes = state.hasDelivered ? 0 : TAIL_BYTES;
    const onLine = (line: string) => printLine(log, line);
    const result = await ask(async () => {
      if (log.isRunning) await followLog(http, log, { bytes, signal, onLine, onFrame, onActivity });
      else (await tailOf(http, log, TAIL_BYTES)).forEach(onLine);
    });
    state.stream = undefined;
    state.isBroken = true;
    if (result.kind !== "failed" || !isFollowing || state.isReported) return;
    state.isReported = true;
    report(log, result.error);
  }

  /** @returns how many logs have to wait for a connection. */
  function update(logs: readonly TaskLog[]): number {
    const running = new Set(logs.filter(({ isRunning }) => isRunning).map(keyOf));
    for (const [key, state] of followed) {
      if (state.isOver || Date.now() - state.heardAt > SILENT_MILLISECONDS) state.stream?.abort();
      state.isOver = !running.has(key);
      if (state.isOver && !state.stream) {
        done.add(key);
        followed.delete(key);
      }
    }
    const open = [...followed.values()].filter((each) => each.stream?.signal.aborted === false);
    const waiting = logs.filter(
      (log) => !done.has(keyOf(log)) && !followed.get(keyOf(log))?.stream,
    );
    for (const log of waiting.splice(0, MAX_LOGS - open.length)) {
      const state = followed.getOrInsert(keyOf(log), { ...NEW });
      state.heardAt = Number.POSITIVE_INFINITY;
      state.stream = new AbortController();
      stream(log, state, state.stream).catch(ended.reject);
    }
    return waiting.length;
  }

  let lastNotice: string | undefined;
  while (isFollowing) {
    const notice = await find().then(
      (logs) => describeWaiting(update(logs)),
      (error: Error) => {
        if (isDenied(error)) throw error;
        return `new allocations are not followed until Nomad answers: ${explain(error)}`;
      },
    );
    if (notice && notice !== lastNotice) printError(notice);
    lastNotice = notice;
    isFollowing = await Promise.race([sleep(POLL_MILLISECONDS, true), ended.promise]);
  }
}

const NEW: Followed = {
  heardAt: 0,
  hasDelivered: false,
  isBroken: false,
  isReported: false,
  isOver: false,
};

function keyOf({ allocation, task, stream }: TaskLog): string {
  return `${allocation} ${stream} ${task}`;
}

function describeWaiting(count: number): string | undefined {
  return count > 0
    ? `${MAX_LOGS} logs are followed at once, and ${counted(count, "more log")} must wait: pass --group or --task`
    : undefined;
}
