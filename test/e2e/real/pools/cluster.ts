import { afterAll, beforeAll } from "vitest";
import { type PoolInput, Pools } from "../../world/pools.ts";

const inputs: Record<string, PoolInput> = {};

/** The cluster that the tests of this folder share. It starts before the first test. */
export let pools: Pools;

/** Adds pools to the cluster, while the tests are collected. */
export function declarePools(more: Readonly<Record<string, PoolInput>>): void {
  for (const [name, input] of Object.entries(more)) {
    if (name in inputs) throw new Error(`there is already a pool ${name}`);
    inputs[name] = input;
  }
}

beforeAll(async () => {
  pools = await Pools.start(inputs);
});

afterAll(() => pools?.stop());
