import DataLoader from "dataloader";
import type { Clock } from "../engine/ports/index.ts";

/** The cache TTL of methods such as `recentPool`. They are cached because many waiting nodes poll for the same data. */
export const RECENT_SECONDS = 15;

/**
 * Caches a function's results for some seconds, separately for each combination of arguments.
 * @param now milliseconds on a monotonic clock.
 */
export function cachedFor<A extends readonly (string | undefined)[], T>(
  seconds: number,
  now: () => number,
  call: (...args: A) => Promise<T>,
): (...args: A) => Promise<T> {
  const argsByKey = new Map<string, A>();
  const cache = new TtlCache({ now: () => new Date(now()) }, seconds, (key) => {
    const args = argsByKey.get(key);
    if (!args) throw new Error(`the cache has no arguments for the key ${key}`);
    return call(...args);
  });
  return (...args) => {
    const key = JSON.stringify(args);
    argsByKey.set(key, args);
    return cache.get(key);
  };
}

interface Entry<T> {
  readonly fetchedAt: number;
  readonly value: Promise<T>;
}

/** A TTL cache by name. An expired value is fetched again. */
export class TtlCache<T> {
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

/** An entry that has not been read for this long is evicted. */
const UNUSED_MILLISECONDS = 900_000;

/** Caches objects by key and Raft index. An object never changes at a given index, so entries are never stale. */
export class IndexedCache<Value> {
  readonly #entries = new Map<string, { index: number; value: Value; usedAt: number }>();
  readonly #now: () => number;
  #prunedAt = 0;

  /** @param now milliseconds on a monotonic clock. */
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

/** Creates a value lazily, at the first call. Concurrent calls share one attempt; after a failure the next call tries again. */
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

/** How long a batch collects lookups. Passes that start together make their requests at slightly different times. */
const BATCH_WINDOW_MILLISECONDS = 10;

/** Calls `send` when a batch is complete. */
export type BatchScheduler = (send: () => void) => void;

/**
 * Combines lookups that are made at about the same time into one call.
 * @param maxSize the maximum batch size.
 * @param loadBatch returns one result for each lookup, in the same order.
 */
export function inBatches<Key, Value>(
  maxSize: number,
  loadBatch: (keys: readonly Key[]) => Promise<readonly (Value | Error)[]>,
  batchScheduler: BatchScheduler = scheduleBatch,
): (key: Key) => Promise<Value> {
  const options = { cache: false, maxBatchSize: maxSize, batchScheduleFn: batchScheduler };
  const loader = new DataLoader(loadBatch, options);
  return (key) => loader.load(key);
}

/** Sends a batch 10 ms after its first lookup. */
export function scheduleBatch(send: () => void): void {
  setTimeout(send, BATCH_WINDOW_MILLISECONDS);
}
