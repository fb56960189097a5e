import { AsyncLocalStorage } from "node:async_hooks";
import { PortError } from "../../core/engine/ports/index.ts";
import type { VirtualClock } from "../../local/clock.ts";
import { type AroundCall, aroundPortCalls, callsToTry } from "./crash.ts";
import { Delays } from "./delays.ts";

/** What a port answers when its server does not know what the call is about. */
const NOT_FOUND: Readonly<Record<string, unknown>> = {
  "nomad.findNodes": [],
  "nomad.findEligible": undefined,
  "nomad.node": undefined,
  "nomad.listedNode": undefined,
  "nomad.setEligibility": undefined,
  "nomad.drain": undefined,
  "nomad.endDrain": undefined,
  "nomad.cancelDrain": undefined,
  "nomad.allocations": [],
  "nomad.purge": undefined,
  "nomad.job": undefined,
  "nomad.copies": [],
  "nomad.replicas": [],
  "nomad.checkResult": undefined,
  "nomad.hosts": [],
  "nomad.scale": undefined,
  "autoScaling.instance": undefined,
  "autoScaling.group": undefined,
  "autoScaling.hooks": [],
  "autoScaling.heartbeat": "no-active-action",
  "autoScaling.complete": "no-active-action",
  "autoScaling.setUnhealthy": undefined,
  "autoScaling.terminate": undefined,
  "compute.instance": undefined,
  "compute.status": undefined,
  "consul.node": undefined,
  "consul.checks": [],
  "consul.agentsOf": [],
  "consul.forceLeave": undefined,
  "groups.read": [],
};

/** The calls that change a node, a job or an instance. */
const WRITES =
  /[.](setEligibility|drain|endDrain|cancelDrain|scale|purge|complete|setUnhealthy|terminate|setSize|take)$/;

const SLOW_SECONDS = 3;

interface Fault {
  /** It is harmless enough to hit the call at one position in every invocation, which takes far fewer plays. */
  readonly isInEveryInvocation?: true;
  appliesTo(name: string): boolean;
  inject(
    carryOut: () => Promise<unknown>,
    name: string,
    sleep: (seconds: number) => Promise<void>,
  ): Promise<unknown>;
}

const unavailable = (name: string) =>
  new PortError(name.split(".")[0] ?? "", "unavailable", `${name}: no answer`);

/** What can go wrong with one port call. */
export const PORT_FAULTS = {
  fails: { appliesTo: () => true, inject: (_carryOut, name) => Promise.reject(unavailable(name)) },
  "loses its answer": {
    appliesTo: (name) => WRITES.test(name),
    inject: (carryOut, name) => carryOut().then(() => Promise.reject(unavailable(name))),
  },
  'answers "not found"': {
    appliesTo: (name) => name in NOT_FOUND,
    inject: async (_carryOut, name) => structuredClone(NOT_FOUND[name]),
  },
  "takes 3 s": {
    isInEveryInvocation: true,
    appliesTo: () => true,
    // So both a write and the answer to a read are late.
    async inject(carryOut, _name, sleep) {
      await sleep(SLOW_SECONDS / 2);
      const answer = await carryOut();
      await sleep(SLOW_SECONDS / 2);
      return answer;
    },
  },
} as const satisfies Record<string, Fault>;

interface Call {
  /** From 1 up: over the whole story, or within its invocation. */
  readonly number: number;
  readonly name: string;
}

/** Lets one port call of a story go wrong, and notes the calls of each invocation. */
export class PortFault {
  readonly invocations: Call[][] = [];
  /** The name of the call that went wrong. */
  hit: string | undefined;
  readonly #invocation = new AsyncLocalStorage<Call[]>();
  readonly #fault: Fault;
  readonly #number: number | undefined;
  #delays: Delays | undefined;
  #calls = 0;

  /** @param number of the call that goes wrong. @default none does */
  constructor(fault: Fault, number?: number) {
    this.#fault = fault;
    this.#number = number;
  }

  /** The options of a scenario that lead all functions' calls through here. */
  get options() {
    const ports = <All extends object>(all: All) => aroundPortCalls(all, this.#around);
    return { ports, runPorts: ports, scalePorts: ports, invoke: this.#invoke };
  }

  /** Has to be called before the story begins. */
  attach(clock: VirtualClock): void {
    this.#delays = new Delays(clock);
  }

  readonly #sleep = async (seconds: number): Promise<void> => this.#delays?.sleep(seconds);

  readonly #invoke = <R>(handler: () => Promise<R>): Promise<R> => {
    const calls: Call[] = [];
    this.invocations.push(calls);
    return this.#invocation.run(calls, handler);
  };

  readonly #around: AroundCall = (carryOut, _args, name = "") => {
    const calls = this.#invocation.getStore() ?? [];
    const number = this.#fault.isInEveryInvocation ? calls.length + 1 : ++this.#calls;
    calls.push({ number, name });
    if (number !== this.#number) return carryOut();
    this.hit ??= name;
    return this.#fault.inject(carryOut, name, this.#sleep) as ReturnType<typeof carryOut>;
  };
}

/**
 * Plays a story once without a fault, and once for each call to try: in CI all to which the fault applies, else a
 * sample. `DROVER_FAULT_CALL=N` tries only that one.
 * @param play plays it from the start, and throws unless it ends well.
 * @throws with every call after which it did not end well, and the cause of the first.
 */
export async function faultAtAnyCall(
  kind: keyof typeof PORT_FAULTS,
  play: (fault: PortFault) => Promise<unknown>,
): Promise<void> {
  const fault: Fault = PORT_FAULTS[kind];
  const calm = new PortFault(fault);
  await play(calm);
  const all = candidates(calm.invocations, fault);
  if (all.length === 0) throw new Error(`the story has no call that ${kind}`);
  const only = Number(process.env.DROVER_FAULT_CALL);
  const failures: string[] = [];
  let cause: unknown;
  for (const number of only ? [only] : callsToTry(all.length).map((n) => all[n - 1])) {
    const faulty = new PortFault(fault, number);
    await play(faulty).catch((error) => {
      cause ??= error.cause;
      failures.push(`call ${number}, ${faulty.hit}: ${error.message}`);
    });
    if (!faulty.hit) throw new Error(`there was no call ${number}`);
  }
  if (failures.length > 0)
    throw new Error(`${failures.length} of ${all.length} calls:\n${failures.join("\n")}`, {
      cause,
    });
}

/** Of invocations that make the same calls, as those of a long wait do, only the first and the last are tried. */
function candidates(invocations: readonly Call[][], fault: Fault): number[] {
  const alike = Map.groupBy(invocations, (calls) => calls.map(({ name }) => name).join());
  const numbers = [...alike.values()]
    .flatMap((all) => [all[0] ?? [], all.at(-1) ?? []].flat())
    .flatMap(({ name, number }) => (fault.appliesTo(name) ? number : []));
  return [...new Set(numbers)].sort((a, b) => a - b);
}
