// All instances of an image of a running node have its node id. None of them may cost another its allocations.
import { expect, it } from "vitest";
import { attachedWorld, coverageOf, toldOf } from "../helpers/attached.ts";
import { ask } from "../helpers/runbooks.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it.each([
  ["its node's id", true],
  ["a node of its own", false],
])("a service keeps running when another instance with %s is abandoned", async (_, isCopy) => {
  const world = await WholeCluster.deployed(SHIPPED.production());
  const { nomad, clock } = world;
  nomad.registerJob({ id: "shop", count: 3, check: true, memoryMb: 35_000 });
  nomad.registerJob({ id: "billing", check: true, memoryMb: 35_000 });
  await clock.advance(180);
  const [billing] = nomad.serving("billing");
  const original = billing.nodeName;

  world.setImage("default", { failure: { kind: "no-consul" } });
  if (isCopy) nomad.startClient = (input) => nomad.startCopy(billing.nodeId, input);
  nomad.registerJob({ id: "search", check: true, memoryMb: 35_000 });
  await clock.advance(30 * 60);
  expect(nomad.serving("billing")).toEqual([billing]);
  expect(world.serving()).toContain(original);
  const named = world.mails.filter(({ text }) => text.includes("the same Nomad node id"));
  expect(named.some(({ text }) => text.includes(original))).toBe(isCopy);
});

/** An attached group without a launch hook grows by an instance with the first one's node id. */
async function withCopy(image = { isNamedAfterHost: true }) {
  const world = await attachedWorld({ image });
  const { nomad } = world.cluster;
  const node = world.node();
  const allocations = world.running();
  nomad.startClient = (input) => nomad.startCopy(node.id, input);
  const copy = world.launchOne();
  await world.clock.advance(180);
  return { world, node, allocations, copy };
}

it("both instances are a problem with the cause, and neither is restarted or replaced", async () => {
  const { world, copy, node } = await withCopy();
  await world.clock.advance(3_600);
  expect(coverageOf(world)).toMatchObject({
    ...{ inService: 4, watched: 2, awaited: 0 },
    gaps: [
      {
        why: expect.stringContaining(
          `${copy}, ${world.first} have registered with the same Nomad node id, ${node.id}`,
        ),
      },
    ],
  });
  expect(toldOf(world)).toEqual({ alarms: ["node-mismatch ALARM"], findings: ["node-mismatch"] });
  expect(world.sweep.sent).toEqual([]);
  expect([world.restarts(), world.members()]).toEqual([[], [...world.instances, copy]]);
});

it("a scale-in of the clone leaves the shared node alone, and a scale-in of the original then drains the node", async () => {
  const { world, copy, node, allocations } = await withCopy();
  world.scaleIn(copy);
  expect(await world.finished(copy)).toBe("cut-short");
  expect([world.node(), node.eligible, world.running()]).toEqual([node, true, allocations]);
  expect(await world.history(copy)).toContainEqual(
    expect.stringContaining("the same Nomad node id"),
  );

  expect(await world.left(world.first)).toBe("drained");
  expect([world.cluster.killed, world.node()]).toEqual([[], undefined]);
  await world.clock.advance(420);
  expect(toldOf(world).alarms).toEqual(["node-mismatch ALARM", "node-mismatch OK"]);
});

it("Replace Nodes terminates neither instance, and says why", async () => {
  const { world, copy, allocations } = await withCopy();
  for (const id of [world.first, copy]) {
    ask(world, "Replace Nodes", { nodes: [id] });
    await world.clock.advance(1_800);
    expect((await world.record(id)).finished).toMatchObject({
      outcome: "held-off",
      why: expect.stringContaining("the same Nomad node id"),
    });
  }
  expect([world.members(), world.running()]).toEqual([[...world.instances, copy], allocations]);
});

it("many terminations at once do not cordon the original's node for the clone", async () => {
  const { world, copy, node, allocations } = await withCopy({ isNamedAfterHost: false });
  const crowd = world.cluster.addGroup({ name: "crowd", instances: 60 });
  world.config.groups.push({ ...world.config.groups[0], name: "crowd" });
  await world.clock.advance(60);
  for (const id of [...crowd.slice(0, 30), copy, ...crowd.slice(30)]) world.scaleIn(id);
  await world.clock.advance(300);
  expect([node.eligible, world.running()]).toEqual([true, allocations]);
});

it("a restart of the remaining client ends the problem", async () => {
  const { world, copy } = await withCopy();
  await world.left(copy);
  world.stop(world.first, "nomad");
  world.start(world.first, "nomad");
  await world.clock.advance(120);
  expect(coverageOf(world)).toEqual({ inService: 3, watched: 3, awaited: 0, gaps: [] });
});
