import { expect, it } from "vitest";
import { RealLimits } from "../helpers/real-limits.ts";

const never = () => new Promise(() => {});

async function spotPool(allocations = 3): Promise<RealLimits> {
  const world = new RealLimits({ nodes: 3, spot: true, slots: 2 * allocations });
  await world.startServices(allocations);
  return world;
}

function secondsUntilDrained(world: RealLimits): Promise<number> {
  world.cluster.aws.ec2.interruptSpot(world.first);
  return world.wait(() => world.witness.drainBegunAt.size > 0, 120);
}

it("a pass whose call to AWS hangs is stored, and continued by a tick", async () => {
  const world = await spotPool();
  world.onCall = ({ what }) => what === "CompleteLifecycleAction" && never();
  world.cluster.aws.autoScaling.terminateInstance(world.first, true);
  const record = () => world.ports.nodes.all()[0];
  await world.wait(() => record()?.waiting?.code === "failed-call", 600);
  expect(record()).toMatchObject({
    waiting: { code: "failed-call" },
    progress: { emptyAt: expect.any(Date) },
  });

  world.onCall = () => {};
  expect(await world.wait(() => world.witness.letGoAt.size, 120)).toBeLessThan(15);
  expect(world.timeouts).toBe(0);
});

it("no function times out, however slow Nomad is", async () => {
  const world = await spotPool(30);
  world.milliseconds.nomad = 4_000;
  world.ask("Replace Nodes", { nodes: [world.first] });
  await world.clock.advance(180);
  expect(Math.max(...world.invocations.map(({ seconds }) => seconds))).toBeGreaterThan(20);
  expect(world.timeouts).toBe(0);
});

it.each(["autoscaling", "ec2"])("a Spot warning drains its node while %s hangs", async (api) => {
  const world = await spotPool();
  world.onCall = ({ system }) => system === api && never();
  expect(await secondsUntilDrained(world), await world.history()).toBeLessThan(30);
});

it("a Spot warning does not wait for the redelivery of a pass that has died", async () => {
  const world = await spotPool();
  let hasHung = false;
  // No timeout covers this wait, so Lambda ends the invocation while it holds the lease.
  world.onCall = ({ by, system }) => {
    if (hasHung || by !== "drain-client" || system !== "nomad") return;
    hasHung = true;
    return never();
  };
  world.ask("Replace Nodes", { nodes: [world.first] });
  await world.wait(() => hasHung, 60);
  expect(await secondsUntilDrained(world), await world.history()).toBeLessThan(50);
  expect(world.timeouts).toBe(1);
});
