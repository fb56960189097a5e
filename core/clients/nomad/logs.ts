import { StringDecoder } from "node:string_decoder";
import * as z from "zod";
import type { ApiHttp } from "../http/api.ts";

/** One of the two logs of a task. */
export interface LogRef {
  readonly namespace: string;
  readonly allocation: string;
  readonly task: string;
  readonly stream: "stdout" | "stderr";
}

/**
 * The lines in the last bytes of a log. If the log is longer, the first line begins with `CUT_OFF`.
 * Needs `read-logs` and `read-job`.
 */
export async function tailOf(http: ApiHttp, log: LogRef, bytes: number): Promise<string[]> {
  const text = await readTail(http, log, bytes);
  const lines: string[] = [];
  const splitter = splitLines(isCutOff(text, bytes), (line) => lines.push(line));
  splitter.write(text);
  splitter.end();
  return lines;
}

interface FollowOptions {
  /** How far before the end to start. */
  readonly bytes: number;
  readonly signal: AbortSignal;
  readonly onLine: (line: string) => void;
  /** Called for each of Nomad's frames. A quiet log has one a second. */
  readonly onFrame: () => void;
  /** Called when the stream is requested, and for each part of a frame. On a slow line, a whole frame takes long. */
  readonly onActivity?: () => void;
}

/** About the longest delay that a Node.js timer supports. */
const FOLLOW_SECONDS = 24 * 86_400;

/** A JSON object without nested ones. Nomad puts nothing between two frames. */
const FRAME = /\s*\{(?:[^"}]|"[^"\\]*(?:\\.[^"\\]*)*")*\}/gy;
const Frame = z.object({ Data: z.string().default("") });

/**
 * Streams a log until `signal` ends it. Nomad does not end the stream with the task, but only when it deletes the file.
 * It asks for frames, since a plain stream has no heartbeats, and a load balancer closes an idle connection.
 */
export async function followLog(
  http: ApiHttp,
  log: LogRef,
  { bytes, signal, onLine, onFrame, onActivity }: FollowOptions,
): Promise<void> {
  // Only the length of the tail shows whether the stream will begin within a line.
  const isPartial = bytes > 0 && isCutOff(await readTail(http, log, bytes), bytes);
  const splitter = splitLines(isPartial, onLine);
  const decoder = new StringDecoder();
  let rest = "";
  const onText = (text: string): void => {
    onActivity?.();
    rest = `${rest}${text}`.replace(FRAME, (frame) => {
      onFrame();
      splitter.write(decoder.write(Buffer.from(Frame.parse(JSON.parse(frame)).Data, "base64")));
      return "";
    });
  };
  const call = callFor(log, bytes, "follow");
  onActivity?.();
  try {
    await http.send({ ...call, onText, signal, singleTryTimeoutSeconds: FOLLOW_SECONDS });
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    splitter.end();
  }
}

function callFor(log: LogRef, bytes: number, flag: "plain" | "follow") {
  const { namespace, allocation, task, stream: type } = log;
  const query = { namespace, task, type, origin: "end", offset: `${bytes}`, [flag]: "true" };
  return { method: "GET", path: `/v1/client/fs/logs/${allocation}`, query } as const;
}

/**
 * When a server gives up a connection to a client, it ends the waiting requests like those for an
 * empty log. So an empty log is read again, once its client has answered a request that is no
 * stream, whose errors Nomad passes on.
 */
async function readTail(http: ApiHttp, log: LogRef, bytes: number): Promise<string> {
  const read = async (): Promise<string> =>
    (await http.send(callFor(log, bytes, "plain")))?.body ?? "";
  const text = await read();
  if (text !== "") return text;
  const path = `/v1/client/allocation/${log.allocation}/checks`;
  await http.send({ method: "GET", path, query: { namespace: log.namespace } });
  return read();
}

/** Stands before what is left of a line. That line is kept, since it may be a long stack trace that fills most of the tail. */
const CUT_OFF = "[earlier text is cut off] ";

function isCutOff(tail: string, bytes: number): boolean {
  return Buffer.byteLength(tail) >= bytes;
}

/** A task that never ends its line must not fill the memory. */
const MAX_LINE_LENGTH = 65_536;

function splitLines(isCut: boolean, onLine: (line: string) => void) {
  let rest = isCut ? CUT_OFF : "";
  const write = (text: string): void => {
    const lines = `${rest}${text}`.split("\n");
    rest = lines.pop() ?? "";
    if (rest.length > MAX_LINE_LENGTH) [lines[lines.length], rest] = [rest, ""];
    for (const line of lines) onLine(line);
  };
  return { write, end: () => rest && rest !== CUT_OFF && write("\n") };
}
