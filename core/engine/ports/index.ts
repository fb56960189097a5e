import type { Tick } from "../../contracts/events/messages.ts";
import type { MetricName } from "../../contracts/names.ts";
import type { JournalItem } from "../../contracts/stored/table.ts";
import { redact } from "../../contracts/util/text.ts";

/** The stored records of one kind of work. */
export interface Records<Id, Stored> {
  get(id: Id): Promise<Stored | undefined>;
  /**
   * Stores a record if nobody else has since it was read. Its version increases by one; a new record has
   * version 0.
   * @returns the stored record, or undefined when somebody else was faster.
   */
  put(record: Stored): Promise<Stored | undefined>;
}

export type JournalEntry = Readonly<JournalItem>;

/** The history of nodes: what happens, and why. */
export interface Journal {
  write(entries: readonly JournalEntry[]): Promise<void>;
}

export interface Ticks {
  /** Sends a tick that arrives after this time (at most 900 s) or a little later. */
  send(tick: Tick, afterSeconds: number): Promise<void>;
}

export interface Metrics {
  count(name: MetricName): void;
  seconds(name: MetricName, value: number): void;
}

/** The current time. Code that waits does so with a tick. */
export interface Clock {
  now(): Date;
}

/**
 * Waits for a result, but only so many seconds. The work itself continues after that.
 * @throws {PortError} `unavailable` when it takes longer; it goes on, and nobody waits for it.
 */
export type Within = <Value>(work: Promise<Value>, seconds: number) => Promise<Value>;

/** Why a call failed. "Not there" and "not yet" are results, never errors. */
export type PortErrorKind =
  /** No answer, a timeout or a 5xx: it may work in a moment. */
  | "unavailable"
  /** The server asks for fewer calls. */
  | "throttled"
  /** The credentials do not allow the call: an operator has to act. */
  | "denied"
  /** The call or its answer is wrong: a defect. */
  | "invalid";

/** A failed call. The message names the call; what looks like a secret is taken out of it. */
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
}

/** Throws the first error, but only when no write is under way any more. */
export async function allEnded(writes: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(writes);
  await Promise.all(writes);
}
