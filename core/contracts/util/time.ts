import * as z from "zod";
import { FUNCTIONS, type FunctionName } from "../functions.ts";

/** A time, stored as text in ISO 8601 with milliseconds in UTC, so that text order is time order. */
export const Instant = z.codec(z.iso.datetime(), z.date(), {
  decode: (text) => new Date(text),
  encode: (at) => at.toISOString(),
});

/**
 * How the lease, the function's time and the queue's visibility stand to each other. A message that
 * was in work when its function died comes back after the visibility timeout; by then the lease
 * must have run out, or the message would be dropped as the loser of a race that nobody won.
 */
export const TIMINGS = {
  /** A Lambda function's time limit. */
  functionTimeoutSeconds: 30,
  /** How long a pass owns its record: longer than the function can live. */
  leaseSeconds: 40,
  /** How long SQS hides a message in work: longer than the lease. */
  visibilityTimeoutSeconds: 90,
  /** Deliveries before a message goes to the DLQ. */
  maxReceiveCount: 5,
  /** A record that waits for longer is looked at in between. The alarm `oldest-message` counts the delay as age. */
  longestDelaySeconds: 240,
  /** Messages a function gets at once. */
  batchSize: 10,
} as const;

/** For the functions that move snapshots. */
const LONG_TIMINGS = {
  functionTimeoutSeconds: 300,
  leaseSeconds: 310,
  visibilityTimeoutSeconds: 330,
};

/** The times that differ between functions. */
export function timingsOf(name: FunctionName): typeof LONG_TIMINGS {
  return FUNCTIONS[name].load === "snapshots" ? LONG_TIMINGS : TIMINGS;
}

/**
 * How far the clocks of your own servers and machines may be from that of Drover's functions. A time that one of them
 * tells is only compared with this tolerance. The clocks of AWS need none.
 */
export const CLOCKS_APART_SECONDS = 120;

/** How long a hook holds a server without a heartbeat. With heartbeats it holds it for 48 hours. */
export const SERVER_HOOK_SECONDS = 3_600;

/** How many seconds the second time is after the first. */
export function secondsBetween(from: Date, to: Date): number {
  return (to.getTime() - from.getTime()) / 1_000;
}

/** A time as all messages and commands have it: in UTC, like the logs and AWS, so that it is the same for every reader. */
export function formatTime(at: Date): string {
  return `${at.toISOString().slice(0, 19).replace("T", " ")} UTC`;
}

/** The time so many seconds later. */
export function addSeconds(time: Date, seconds: number): Date {
  return new Date(time.getTime() + seconds * 1_000);
}

const UNIT_SECONDS = {
  ns: 1e-9,
  us: 1e-6,
  µs: 1e-6,
  ms: 1e-3,
  s: 1,
  m: 60,
  h: 3_600,
  d: 86_400,
} as const;
const DURATION_PART = /(\d{1,12}(?:\.\d*)?|\.\d+)([nuµm]?s|[mhd])/gy;

/** The seconds of a duration in Nomad's syntax or with days, such as `90m`, `1h30m`, `1.5h` or `7d`; NaN if it is none. */
export function secondsOf(duration: string): number {
  if (!duration || duration.replace(DURATION_PART, "")) return Number.NaN;
  const seconds = [...duration.matchAll(DURATION_PART)].reduce(
    (sum, [, count, unit]) => sum + Number(count) * UNIT_SECONDS[unit as keyof typeof UNIT_SECONDS],
    0,
  );
  return Math.round(seconds * 1_000) / 1_000;
}

/** A duration that people write, within limits. */
export const Duration = (least: string, most: string) =>
  z
    .string()
    .refine(
      (text) => secondsOf(text) >= secondsOf(least) && secondsOf(text) <= secondsOf(most),
      `must be a duration from ${least} to ${most}, such as 90m, 4h or 2d`,
    );

export function earlier(one: Date, other: Date): Date {
  return one <= other ? one : other;
}

export function later(one: Date, other: Date): Date {
  return one > other ? one : other;
}
