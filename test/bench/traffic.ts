import { gzipSync } from "node:zlib";
import type { JobInput } from "../../local/nomad/state.ts";
import type { RealLimits } from "../helpers/real-limits.ts";

/** Makes a job 20 KB large, as templates would. The text compresses to about a quarter, and differs between jobs. */
export function templates(job: number): Partial<JobInput> {
  const line = (n: number): string => `setting_${n} = "${((job + 7) * n * 7_919) % 99_991}"\n`;
  const text = Array.from({ length: 800 }, (_, n) => line(n)).join("");
  return { meta: { template: text } };
}

/** Counts Nomad's answers to the functions from now on. */
export class Traffic {
  /** Of the bodies, uncompressed. */
  bytes = 0;
  /** Of the bodies, estimated with gzip for all but small ones. */
  wireBytes = 0;
  readonly #byRoute = new Map<string, number>();

  constructor(world: RealLimits) {
    world.requests = 0;
    world.onCall = ({ by, system, what, answer }) => {
      if (system !== "nomad" || !answer) return;
      const path = what.replace(/\?.*/, "").replace(/\/(job|node|allocation)\/[^/]+/, "/$1/:id");
      const route = `${by} ${path}`;
      this.#byRoute.set(route, (this.#byRoute.get(route) ?? 0) + 1);
      const { body } = answer;
      const isCompressed = body.length > 1_400;
      this.bytes += body.length;
      this.wireBytes += isCompressed ? gzipSync(body, { level: 1 }).length : body.length;
    };
  }

  /** Requests by function and route, the most frequent first. */
  get routes(): Record<string, number> {
    return Object.fromEntries([...this.#byRoute].sort(([, a], [, b]) => b - a));
  }
}
