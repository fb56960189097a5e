import { setImmediate as nextTurn } from "node:timers/promises";
import type { Cancel, VirtualClock } from "./clock.ts";

/**
 * Lets port calls take virtual time. The clock waits for every invocation, so from now on it stops waiting when one
 * sleeps. In process nothing waits for real time, so all other work is done once no turn of the event loop is pending.
 */
export class Delays {
  readonly #clock: VirtualClock;
  readonly #sleepers = new Set<Cancel>();
  #stopWaiting = () => {};

  constructor(clock: VirtualClock) {
    this.#clock = clock;
    const at = clock.at.bind(clock);
    clock.at = (when, action) => at(when, () => this.#untilAsleep(action()));
  }

  sleep(seconds: number): Promise<void> {
    return new Promise((wake) => this.after(seconds, wake));
  }

  /** Calls `wake` later. Time stands still until the code that it wakes has ended or sleeps again. */
  after(seconds: number, wake: () => void): Cancel {
    const cancel = this.#clock.in(seconds, () => {
      this.#sleepers.delete(cancel);
      wake();
      return othersHaveRun();
    });
    this.#sleepers.add(cancel);
    this.#stopWaiting();
    return () => {
      this.#sleepers.delete(cancel);
      cancel();
    };
  }

  #untilAsleep(work: unknown): unknown {
    if (!(work instanceof Promise)) return work;
    const { promise, resolve, reject } = Promise.withResolvers();
    let isAwaited = true;
    this.#stopWaiting = () => {
      this.#stopWaiting = () => {};
      void othersHaveRun().then(() => {
        isAwaited = false;
        resolve(undefined);
      });
    };
    if (this.#sleepers.size > 0) this.#stopWaiting();
    work.then(resolve, (error) => {
      if (!isAwaited) throw error;
      reject(error);
    });
    return promise;
  }
}

/** Shared, or two that wait would each take the other's turn for work. */
let settling: Promise<void> | undefined;

function othersHaveRun(): Promise<void> {
  settling ??= (async () => {
    // Work that is running now may ask for its turn after the first one here.
    await nextTurn();
    do await nextTurn();
    while (process.getActiveResourcesInfo().includes("Immediate"));
    settling = undefined;
  })();
  return settling;
}
