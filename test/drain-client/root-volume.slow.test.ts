// Auto Scaling replaces an instance's root volume. The instance stays, and registers as a new Nomad node.
import { expect, it } from "vitest";
import { Launches } from "../helpers/launches.ts";
import { Scenario } from "../helpers/scenario.ts";

/** Lets time pass until the node is drained, and EC2 is at work on the volume. */
async function beginReplacement(world: Scenario): Promise<void> {
  world.cluster.aws.autoScaling.replaceRootVolume(world.first);
  await world.until(() => world.lifecycleState() === "ReplacingRootVolume:Proceed", 300);
  await world.clock.advance(10);
}

it("the drain says that it waits for the new root volume", async () => {
  const world = await Launches.atWork({ group: { instances: 2 } });
  await beginReplacement(world);
  expect((await world.record()).waiting.why).toBe("the instance's root volume is being replaced");
});

it("an instance with a Spot warning does not join again", async () => {
  const world = await Launches.atWork({ group: { instances: 2, template: { spot: true } } });
  await beginReplacement(world);
  const { ec2 } = world.cluster.aws;
  ec2.interruptSpot(world.first);
  await world.clock.advance(100);
  expect(world.lifecycleState()).toBe("InService");
  expect((await world.history()).join("\n")).not.toContain("asked join-client to rejoin");
  expect(await world.finished(world.first, 600)).toBe("drained");
});

it.each([
  ["ready", 0],
  ["initializing", 20],
])("only the former node is purged if the new node is %s already", async (_, readyAfterSeconds) => {
  const client = ({ id }) => ({ name: id, instanceId: id, readyAfterSeconds });
  const world = await Scenario.atWork({ group: { client } });
  const former = world.node();
  await beginReplacement(world);
  await world.clock.advance(120);
  expect((await world.history()).filter((text) => text.startsWith("purged"))).toEqual([
    `purged former Nomad node ${former.name} (${former.id})`,
  ]);
  expect(world.node()).toMatchObject({ status: "ready", eligible: true });
});

it("the instance joins again, and its former node stays for a migrating disk's replacement", async () => {
  const world = await Launches.atWork({ group: { instances: 2 } });
  const { nomad } = world.cluster;
  const failing = { restarts: { attempts: 0 }, reschedule: { delaySeconds: 1_200 } };
  nomad.registerJob({ id: "search", count: 2, disk: { sticky: true, migrate: true }, ...failing });
  await world.clock.advance(60);
  const former = world.node();
  nomad.failAllocation(nomad.serving("search").find(({ nodeId }) => nodeId === former.id));
  await beginReplacement(world);
  await world.clock.advance(300);
  expect(world.lifecycleState()).toBe("InService");
  await world.clock.advance(1_200);
  expect(nomad.serving("search")).toHaveLength(2);
});
