import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { RealClock, VirtualClock } from "../../local/clock.ts";
import { Narrator } from "../../local/demo/narrator.ts";
import type { CliRun } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

const STEP_MILLISECONDS = 10;

/**
 * Runs `drover demo` in this process, and skips the time in which everything waits. While a function works, time passes
 * as usual: its calls go over sockets, and the timeline is ordered by their times. Only one demo can run at a time.
 */
export async function fastDemo(...flags: string[]): Promise<CliRun> {
  const RealDate = Date;
  const { now: sinceStart } = performance;
  const { at } = RealClock.prototype;
  const { pause } = Narrator.prototype;
  const timers = new VirtualClock(new Date());
  let skipped = 0;
  let working = 0;
  const now = () => RealDate.now() + skipped;

  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args, own) =>
      Reflect.construct(target, args.length > 0 ? args : [now()], own),
    get: (target, key) => (key === "now" ? now : Reflect.get(target, key)),
  });
  performance.now = () => sinceStart.call(performance) + skipped;
  RealClock.prototype.at = (when, action) =>
    timers.at(new Date(Math.max(when.getTime(), now()) + 1), () => {
      working += 1;
      void Promise.resolve(action()).finally(() => working--);
    });
  Narrator.prototype.pause = async (milliseconds) => {
    const end = now() + milliseconds;
    while (now() < end) {
      if (working > 0) await sleep(1);
      else skipped += STEP_MILLISECONDS;
      await timers.advance((now() - timers.now().getTime()) / 1_000);
      await nextTurn();
    }
  };
  try {
    return await drover(["demo", ...flags]);
  } finally {
    // For modules that were loaded meanwhile, and have kept `Date.now`.
    skipped = 0;
    globalThis.Date = RealDate;
    performance.now = sinceStart;
    RealClock.prototype.at = at;
    Narrator.prototype.pause = pause;
  }
}
