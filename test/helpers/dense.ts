import type { JobInput } from "../../local/nomad/state.ts";
import { type Options, RealLimits } from "./real-limits.ts";

/** A cell of the matrix of dense nodes. */
export interface Cell {
  /** On each node. */
  readonly allocations: number;
  /** The time for each of Nomad's answers. */
  readonly ms: number;
  /** One answer in so many takes 10 s instead. */
  readonly slowEvery?: number;
  /** @default "nomad" */
  readonly checks?: "nomad" | "consul";
}

interface DenseOptions extends Partial<Options> {
  /** Changes the job with this number. */
  readonly job?: (n: number) => Partial<JobInput>;
  /** Healing and rolls wait until the sweep trusts Nomad's leader. */
  readonly isSettled?: boolean;
}

/** Four nodes that are half full. The allocations of a node belong to different jobs. Nomad is slow, but answers every request. */
export async function denseCluster(
  { allocations, ms, slowEvery, checks = "nomad" }: Cell,
  { job, isSettled, ...options }: DenseOptions = {},
): Promise<RealLimits> {
  const world = new RealLimits({ nodes: 4, slots: 2 * allocations, ...options });
  const check = checks === "nomad" || "consul";
  await world.startServices(allocations, (n) => ({ check, distinctHosts: true, ...job?.(n) }));
  if (isSettled) await world.clock.advance(400);
  world.milliseconds.nomad = ms;
  if (slowEvery)
    world.latencyOf = (server, count) =>
      server === "nomad" && count % slowEvery === 0 ? 10_000 : undefined;
  return world;
}

/** @returns the seconds until the first drain began; the limit if none did. */
export function untilDrain(world: RealLimits, limitSeconds: number): Promise<number> {
  return world.wait(() => world.witness.drainBegunAt.size > 0, limitSeconds);
}

/** How often each service with a single replica was moved by a drain. */
export function restartsIn({ cluster: { nomad } }: RealLimits): number[] {
  const singles = [...nomad.state.jobs].filter(([, { count }]) => count === 1);
  const moves = singles.map(([key]) => nomad.state.ofJob(key).filter(({ migrate }) => migrate));
  return moves.map(({ length }) => length);
}
