import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers";
import type { Context } from "aws-lambda";
import type { FunctionName } from "../core/contracts/functions.ts";
import { timingsOf } from "../core/contracts/util/time.ts";
import type { Clock } from "../core/engine/ports/index.ts";
import type { QueueHandler as Handler } from "../lambdas/runtime/handler.ts";
import type { Cancel } from "./clock.ts";
import type { Delays } from "./delays.ts";

/** The context of an invocation that begins now. */
export function contextOf(name: FunctionName, clock: Clock): Context {
  const endsAt = clock.now().getTime() + 1_000 * timingsOf(name).functionTimeoutSeconds;
  return { getRemainingTimeInMillis: () => endsAt - clock.now().getTime() } as Context;
}

export interface Invocation {
  readonly name: FunctionName;
  readonly seconds: number;
  readonly timedOut: boolean;
}

interface FunctionInstance {
  readonly name: FunctionName;
  readonly handler: Handler;
  readonly delays: Delays;
  isDead: boolean;
}

const running = new AsyncLocalStorage<FunctionInstance>();

/** The function whose code is running, if `LambdaModel` has invoked it. */
export function runningFunction(): FunctionName | undefined {
  return running.getStore()?.name;
}

/** Lambda in virtual time. An invocation has a function instance to itself, and both end at the function's timeout. */
export class LambdaModel {
  readonly invocations: Invocation[] = [];
  readonly #clock: Clock;
  readonly #delays: Delays;
  readonly #idle: FunctionInstance[][] = [];

  constructor(clock: Clock, delays: Delays) {
    this.#clock = clock;
    this.#delays = delays;
    installVirtualTimers();
  }

  /** Lambda ends function instances every few hours. The next invocation of each function is then a cold start. */
  endIdleInstances(): void {
    for (const instances of this.#idle) instances.length = 0;
  }

  /**
   * @param coldStart makes the handler of a new function instance.
   * @returns what invokes the function. After a timeout, all messages of the batch have failed.
   */
  deploy(
    name: FunctionName,
    coldStart: () => Handler,
  ): (event: Parameters<Handler>[0]) => ReturnType<Handler> {
    const idle: FunctionInstance[] = [];
    this.#idle.push(idle);
    const delays = this.#delays;
    const limit = timingsOf(name).functionTimeoutSeconds;
    return async (event) => {
      const instance = idle.pop() ?? { name, handler: coldStart(), delays, isDead: false };
      const context = contextOf(name, this.#clock);
      const timeout = Promise.withResolvers<undefined>();
      const cancel = delays.after(limit, () => timeout.resolve(undefined));
      const work = running.run(instance, instance.handler, event, context).catch((error: Error) => {
        // middy gives up 5 ms before Lambda does.
        if (error.name !== "TimeoutError") throw error;
      });
      const answer = await Promise.race([work, timeout.promise]).finally(cancel);
      const seconds = limit - context.getRemainingTimeInMillis() / 1_000;
      this.invocations.push({ name, seconds, timedOut: !answer });
      if (answer) {
        idle.push(instance);
        return answer;
      }
      instance.isDead = true;
      return {
        batchItemFailures: event.Records.map((each) => ({ itemIdentifier: each.messageId })),
      };
    };
  }
}

class VirtualTimer {
  readonly cancel: Cancel;

  constructor(instance: FunctionInstance, action: () => void, milliseconds: number) {
    const context = new AsyncResource("VirtualTimer");
    this.cancel = instance.delays.after(milliseconds / 1_000, () => {
      if (!instance.isDead) context.runInAsyncScope(action);
    });
  }

  unref(): this {
    return this;
  }
}

let hasVirtualTimers = false;

/** Timers that a function sets, also in its libraries, run in virtual time. All other timers stay real. */
function installVirtualTimers(): void {
  if (hasVirtualTimers) return;
  hasVirtualTimers = true;
  globalThis.setTimeout = new Proxy(setTimeout, {
    apply(real, self, [action, milliseconds = 0, ...more]) {
      const instance = running.getStore();
      return instance
        ? new VirtualTimer(instance, () => action(...more), milliseconds)
        : Reflect.apply(real, self, [action, milliseconds, ...more]);
    },
  });
  globalThis.clearTimeout = new Proxy(clearTimeout, {
    apply: (real, _self, [timer]) => (timer instanceof VirtualTimer ? timer.cancel() : real(timer)),
  });
  // middy imports the function for its timeout from the module.
  Object.assign(timers, { setTimeout, clearTimeout });
  syncBuiltinESMExports();
  AbortSignal.timeout = new Proxy(AbortSignal.timeout, {
    apply(real, self, [milliseconds]) {
      if (!running.getStore()) return Reflect.apply(real, self, [milliseconds]);
      const controller = new AbortController();
      setTimeout(() => controller.abort(), milliseconds);
      return controller.signal;
    },
  });
}
