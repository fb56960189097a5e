// A roll asks for as many nodes at once as the budget allows: by default five of 50, and ten of 100. Their messages are
// sent in one batch, and here they arrive in one. No two of these nodes share a service.
import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { RealLimits } from "../helpers/real-limits.ts";

/** The pool is smaller than its budget suggests, only to save time. */
async function requestsPerNode(count: number): Promise<number> {
  const world = new RealLimits({
    nodes: 30,
    slots: 30,
    policies: { budget: { pool: 10, zone: 10 } },
  });
  await world.startServices(15, () => ({ count: 1 }));
  world.requests = 0;
  world.ask("Replace Nodes", { nodes: world.instances.slice(0, count) });
  await world.wait(() => world.witness.letGoAt.size === count, 1_800);
  expect(world.oldInstances).toHaveLength(30 - count);
  return world.requests / count;
}

outsideGate(() => {
  it("replacing ten nodes takes at most 1.5 times as many requests for each as replacing one", async () => {
    expect(await requestsPerNode(10)).toBeLessThan(1.5 * (await requestsPerNode(1)));
  });
});

it("a Spot warning does not wait for the admission of its node", async () => {
  const world = new RealLimits({ nodes: 50, spot: true });
  const slowToStop = { check: false, stopTakesSeconds: 29, killTimeoutSeconds: 30 };
  await world.startServices(15, () => slowToStop);
  world.milliseconds.nomad = 60;
  const nodes = [0, 5, 10, 15, 20].map((index) => world.instances[index] ?? "");
  world.ask("Replace Nodes", { nodes });
  await world.clock.advance(3);

  const warned = nodes.at(-1) ?? "";
  const nodeId = world.cluster.nodeId(warned);
  world.cluster.aws.ec2.interruptSpot(warned);
  const seconds = await world.wait(() => world.witness.drainBegunAt.has(nodeId), 120);
  await world.clock.advance(121 - seconds);

  expect.soft(world.invocations.filter(({ timedOut }) => timedOut).length, "timeouts").toBe(0);
  expect.soft(seconds, "seconds until the drain").toBeLessThan(30);
  expect(world.killed, "killed tasks").toBe(0);
});
