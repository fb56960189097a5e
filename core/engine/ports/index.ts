import type { Tick } from "../../contracts/events/messages.ts";
import type { MetricName } from "../../contracts/names.ts";
import type { JournalItem } from "../../contracts/stored/table.ts";
import { redact } from "../../contracts/util/text.ts";

/** The stored records of one kind of operation. */
export interface Records<Id, Stored> {
  get(id: Id): Promise<Stored | undefined>;
  /**
   * Stores a record unless another writer has changed it since it was read. The version increases by one; a new record has
   * version 0.
   * @returns the stored record, or undefined after a conflicting write.
   */
  put(record: Stored): Promise<Stored | undefined>;
}

export type JournalEntry = Readonly<JournalItem>;

/** The history of nodes: what happens, and why. */
export interface Journal {
  write(entries: readonly JournalEntry[]): Promise<void>;
}

export interface Ticks {
  /** Sends a tick that is delivered after `afterSeconds` (at most 900), or slightly later. */
  send(tick: Tick, afterSeconds: number): Promise<void>;
}

export interface Metrics {
  count(name: MetricName): void;
  /** Writes a count of 0, which tells an alarm that its fault has ended. */
  zero(name: MetricName): void;
  seconds(name: MetricName, value: number): void;
}

/** The current time. Code that waits does so with a tick. */
export interface Clock {
  now(): Date;
}

/**
 * Waits for a promise for at most `seconds`.
 * @throws {PortError} `unavailable` after the timeout. The work is not cancelled, and continues unobserved.
 */
export type Within = <Value>(work: Promise<Value>, seconds: number) => Promise<Value>;

/** Why a call failed. "Not there" and "not yet" are results, never errors. */
export type PortErrorKind =
  /** No response, a timeout or a 5xx: a retry may succeed. */
  | "unavailable"
  /** The server is rate-limiting calls. */
  | "throttled"
  /** The credentials do not allow the call: an operator has to act. */
  | "denied"
  /** The request or the response is malformed: a bug. */
  | "invalid";

/** A failed call. The message names the call, and anything that looks like a secret is redacted. */
export class PortError extends Error {
  override readonly name = "PortError";
  /** For example `nomad`, `auto-scaling` or `ec2`. */
  readonly system: string;
  readonly kind: PortErrorKind;

  constructor(system: string, kind: PortErrorKind, message: string, options?: ErrorOptions) {
    super(redact(message), options);
    this.system = system;
    this.kind = kind;
  }

  /** Whether the same call can succeed later without anybody's help. */
  get isOutage(): boolean {
    return this.kind === "unavailable" || this.kind === "throttled";
  }
}

/** A policy of AWS does not allow a call. */
export class ActionDenied extends PortError {
  /** Such as `autoscaling:SetDesiredCapacity`. */
  readonly action: string;

  constructor(system: string, action: string, message: string, options?: ErrorOptions) {
    super(system, "denied", message, options);
    this.action = action;
  }
}

/** Whether the server rejected the request, as opposed to being unavailable. */
export function isRefusal(error: unknown): error is PortError {
  return error instanceof PortError && (error.kind === "denied" || error.kind === "invalid");
}

/** Waits until all writes have settled, then throws the first error, if any. */
export async function awaitAllSettled(writes: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(writes);
  await Promise.all(writes);
}
