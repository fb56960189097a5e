import DataLoader from "dataloader";
import type { Clock } from "../engine/ports/index.ts";

/** The age of answers that the ports call recent. Many waiting nodes ask the same question again and again. */
export const RECENT_SECONDS = 15;

/**
 * Caches the answers of a call for some seconds, separately for each combination of arguments.
 * @param now milliseconds on a clock that does not jump.
 */
export function cachedFor<A extends readonly (string | undefined)[], T>(
  seconds: number,
  now: () => number,
  call: (...args: A) => Promise<T>,
): (...args: A) => Promise<T> {
  const callsOf = new Map<string, A>();
  const remembered = new Remembered({ now: () => new Date(now()) }, seconds, (key) => {
    const args = callsOf.get(key);
    if (!args) throw new Error(`nobody has asked for ${key}`);
    return call(...args);
  });
  return (...args) => {
    const key = JSON.stringify(args);
    callsOf.set(key, args);
    return remembered.get(key);
  };
}

interface Entry<T> {
  readonly fetchedAt: number;
  readonly value: Promise<T>;
}

/** Cached values by name. A value is fetched again when it is too old. */
export class Remembered<T> {
  readonly #entries = new Map<string, Entry<T>>();
  readonly #clock: Clock;
  readonly #seconds: number;
  readonly #fetch: (name: string) => Promise<T>;

  constructor(clock: Clock, seconds: number, fetch: (name: string) => Promise<T>) {
    this.#clock = clock;
    this.#seconds = seconds;
    this.#fetch = fetch;
  }

  /** The cached or a new value. Failures are not cached. */
  get(name: string): Promise<T> {
    const entry = this.#entries.get(name);
    const now = this.#clock.now().getTime();
    if (entry && now - entry.fetchedAt < this.#seconds * 1_000) return entry.value;
    return this.refresh(name);
  }

  refresh(name: string): Promise<T> {
    const value = this.#fetch(name);
    const entry = { fetchedAt: this.#clock.now().getTime(), value };
    this.#entries.set(name, entry);
    value.catch(() => {
      if (this.#entries.get(name) === entry) this.#entries.delete(name);
    });
    return value;
  }
}

/** An entry that nobody has asked for during this time is dropped. */
const UNUSED_MILLISECONDS = 900_000;

/** Objects by their key and raft index. An object at one index never changes, so no entry is ever stale. */
export class IndexedCache<Value> {
  readonly #entries = new Map<string, { index: number; value: Value; usedAt: number }>();
  readonly #now: () => number;
  #prunedAt = 0;

  /** @param now milliseconds on a clock that does not jump. */
  constructor(now: () => number) {
    this.#now = now;
  }

  /** The object at whichever index it was last read. */
  latest(key: string): Value | undefined {
    return this.#entries.get(key)?.value;
  }

  get(key: string, index: number): Value | undefined {
    const entry = this.#entries.get(key);
    if (entry?.index !== index) return undefined;
    entry.usedAt = this.#now();
    return entry.value;
  }

  set(key: string, index: number, value: Value): void {
    const now = this.#now();
    this.#entries.set(key, { index, value, usedAt: now });
    if (now - this.#prunedAt < UNUSED_MILLISECONDS) return;
    this.#prunedAt = now;
    for (const [name, { usedAt }] of this.#entries) {
      if (now - usedAt > UNUSED_MILLISECONDS) this.#entries.delete(name);
    }
  }
}

/**
 * Creates a value at the first call. Simultaneous calls share one attempt; after a failure the next call
 * tries again.
 */
export function once<T>(make: () => T | Promise<T>): () => Promise<T> {
  let made: Promise<T> | undefined;
  return () => {
    made ??= (async () => make())().catch((error) => {
      made = undefined;
      throw error;
    });
    return made;
  };
}

/** Passes that start together ask at slightly different times. */
const GATHER_MILLISECONDS = 10;

/** Calls `send` when a batch is complete. */
export type WhenToSend = (send: () => void) => void;

/**
 * Answers questions that are asked at about the same time with one call.
 * @param most questions in a call.
 * @param answer has one answer for each question, in the same order.
 */
export function inBatches<Question, Answer>(
  most: number,
  answer: (questions: readonly Question[]) => Promise<readonly (Answer | Error)[]>,
  whenToSend: WhenToSend = gatherCalls,
): (question: Question) => Promise<Answer> {
  const options = { cache: false, maxBatchSize: most, batchScheduleFn: whenToSend };
  const loader = new DataLoader(answer, options);
  return (question) => loader.load(question);
}

/** Completes a batch 10 ms after its first question. */
export function gatherCalls(send: () => void): void {
  setTimeout(send, GATHER_MILLISECONDS);
}
