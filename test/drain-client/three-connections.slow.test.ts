// A function instance has three connections to Nomad. The wait for one must not look like an outage:
// Nomad answers every request well within that timeout, and every service is healthy.
import { expect, it } from "vitest";
import { RealLimits } from "../helpers/real-limits.ts";

async function cluster(allocations: number, milliseconds: number): Promise<RealLimits> {
  const world = new RealLimits({ nodes: 5, slots: 2 * allocations });
  await world.startServices(allocations);
  world.milliseconds.nomad = milliseconds;
  return world;
}

it.each([
  [15, 20],
  [15, 300],
  [100, 50],
])("a node with %i allocations is replaced if Nomad answers in %i ms", async (count, ms) => {
  const world = await cluster(count, ms);
  world.ask("Replace Nodes", { nodes: [world.first] });
  await world.wait(() => world.witness.letGoAt.has(world.first), 900);
  expect(world.oldInstances, await world.history()).not.toContain(world.first);
  expect(world.killed).toBe(0);
});

it("a scale-in with nothing to prepare drains within two minutes if Nomad answers in 500 ms", async () => {
  const world = await cluster(100, 500);
  world.cluster.aws.autoScaling.terminateInstance(world.first, true);
  expect(await world.wait(() => world.witness.drainBegunAt.size > 0, 900)).toBeLessThan(120);
});
