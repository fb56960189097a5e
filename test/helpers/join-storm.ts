import type { Ports } from "../../core/cluster/ports/index.ts";
import type { OnCall } from "../../local/in-process.ts";
import { Launches, type LaunchOptions } from "./launches.ts";

/** Many instances that are launched at once, and what their joining costs the servers. */
export class JoinStorm extends Launches {
  readonly counts: CallCounts;

  constructor(options: Omit<LaunchOptions, "onCall" | "manyInstances" | "ports"> = {}) {
    const counts = new CallCounts();
    // Where any number of parameters may be written nobody waits for a turn.
    const ports = options.aws?.parameterWrites ? undefined : withoutTurns;
    super({ ...options, ...(ports && { ports }), onCall: counts.hear, manyInstances: true });
    this.counts = counts;
  }

  /**
   * Launches so many at once, and lets time pass until all are in service.
   * @returns after how many seconds; undefined if it takes longer, or not all of them joined.
   */
  async joinAll(count: number, limitSeconds = 3_600): Promise<number | undefined> {
    const began = this.clock.now().getTime();
    const end = began + limitSeconds * 1_000;
    const left = new Set(this.launch(count));
    await this.until(() => {
      for (const id of left) {
        if (this.lifecycleState(id) !== "InService") break;
        left.delete(id);
      }
      return left.size === 0 || this.clock.now().getTime() >= end;
    });
    const joined = this.ports.told.filter(({ outcome }) => outcome === "joined");
    if (left.size > 0 || joined.length < count) return undefined;
    return (this.clock.now().getTime() - began) / 1_000;
  }
}

function withoutTurns({ introductions, ...ports }: Ports): Ports {
  const turn = async () => ports.clock.now();
  return { ...ports, introductions: introductions && { ...introductions, turn } };
}

/** Whom a call goes to. */
export type CalledSystem = Parameters<OnCall>[0];

/** What stands for one thing among many in a path. */
const ID = /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|i-[0-9a-f]{17}/g;

/** Counts the requests that leave the real clients, by whom they go to and what they ask. */
export class CallCounts {
  readonly #counts = new Map<string, number>();

  readonly hear: OnCall = (system, request) => {
    const name = `${system} ${request.replace(ID, ":id")}`;
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
  };

  /** How many requests went to a system, of those whose name fits. */
  of(system: CalledSystem, fits: (name: string) => boolean = () => true): number {
    let sum = 0;
    for (const [name, count] of this.#counts) {
      const [to, ...rest] = name.split(" ");
      if (to === system && fits(rest.join(" "))) sum += count;
    }
    return sum;
  }

  /** All of them, by `<system> <method> <path>`, ids in paths as `:id`. */
  all(): ReadonlyMap<string, number> {
    return this.#counts;
  }

  /** Begins anew. */
  reset(): void {
    this.#counts.clear();
  }
}
