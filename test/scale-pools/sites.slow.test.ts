import { describe, expect, it } from "vitest";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { SharedPool } from "../helpers/sites.ts";

const WEB = { id: "web", count: 4, check: true };
const DATACENTER = `\${node.datacenter}`;
const RUNBOOKS = { runbooks: { principals: ["arn:aws:iam::111111111111:root"] } };
const moves = (world: SharedPool) => world.decisions("did").filter((text) => /^moved/.test(text));

/** A job that has failed over to AWS, at the moment when the link is back. */
async function afterCut(job = {}, options: ConstructorParameters<typeof SharedPool>[0] = {}) {
  const world = new SharedPool(options);
  const { count } = { ...WEB, ...job };
  world.run({ ...WEB, ...job });
  await world.clock.advance(700);
  expect([world.places(), world.launched]).toEqual([[count, 0], 0]);
  await world.setLink(false);
  await world.until(() => world.places()[1] === count, 300);
  await world.clock.advance(120);
  await world.setLink(true);
  return world;
}

it("a job fills the site, overflows into a group that grows from zero, and leaves it empty again", async () => {
  const world = new SharedPool();
  world.run({ ...WEB, count: 10 });
  await world.clock.advance(300);
  expect([world.places(), world.size()]).toEqual([[8, 2], 1]);
  world.run({ ...WEB, count: 6 });
  await world.clock.advance(1_500);
  expect([world.places(), world.size()]).toEqual([[6, 0], 0]);
});

it("after a cut, replicas return one at a time, once the site has been well for ten minutes", async () => {
  const world = await afterCut();
  let fewest = 4;
  world.cluster.nomad.onChange(() => {
    fewest = Math.min(fewest, world.places()[0] + world.places()[1]);
  });
  await world.clock.advance(590);
  expect(world.places()).toEqual([0, 4]);
  expect(world.decisions().join()).toContain(
    "could move to berlin, which is paused or has not been stable",
  );
  await world.clock.advance(300);
  expect([world.places(), fewest]).toEqual([[4, 0], 3]);
  expect(moves(world)[0]).toBe("moved a replica of web (group g) from AWS to berlin");
  await world.clock.advance(500);
  expect([world.size(), world.cluster.killed]).toEqual([0, []]);
});

it("nothing returns while the link comes and goes, or while the VPC does not reach a machine", async () => {
  const world = await afterCut();
  for (const isUp of [false, true, false, true]) {
    await world.clock.advance(400);
    await world.setLink(isUp);
  }
  world.cluster.aws.siteNetwork.setFirewall("192.0.2.2", {});
  await world.clock.advance(1_800);
  expect(world.places()).toEqual([0, 4]);
  world.cluster.aws.siteNetwork.setFirewall("192.0.2.2");
  await world.clock.advance(900);
  expect(world.places()).toEqual([4, 0]);
});

it("nothing returns to a machine whose tasks the VPC does not reach, and a cordoned one holds up no other", async () => {
  const world = await afterCut({ count: 2 });
  world.cluster.aws.siteNetwork.setFirewall("192.0.2.2", { ports: [20_000] });
  await world.clock.advance(1_800);
  expect(world.places()).toEqual([0, 2]);
  const { nomad } = world.cluster;
  const node = [...nomad.state.nodes.values()].find(({ address }) => address === "192.0.2.2");
  nomad.writes.setEligibility(node, false);
  await world.clock.advance(1_200);
  expect(world.places()).toEqual([2, 0]);
});

it("a job with one replica in each datacenter gets an instance, and keeps it", async () => {
  const world = new SharedPool();
  const constraints = [{ attribute: "node.datacenter", operator: "distinct_property", value: "1" }];
  world.run({ ...WEB, count: 2, constraints });
  await world.clock.advance(3_600);
  expect([world.places(), world.launched, moves(world)]).toEqual([[1, 1], 1, []]);
});

describe("a service stays in AWS", () => {
  it.each([
    [
      "prefers it",
      { Affinities: [{ LTarget: DATACENTER, Operand: "!=", RTarget: "berlin", Weight: 50 }] },
    ],
    ["spreads over datacenters", { Spreads: [{ Attribute: DATACENTER, Weight: 50 }] }],
  ])("if it %s", async (_, preferences) => {
    const world = await afterCut({ preferences });
    await world.clock.advance(3_600);
    expect([world.places(), moves(world)]).toEqual([[0, 4], []]);
  });

  it.each([
    ["blocks a restart", { disruption: { singleReplica: "block" } }],
    ["never restarts", { capacity: { restarts: "never" } }],
  ])("with one replica, if its group %s", async (_, policies) => {
    const world = await afterCut({ count: 1 }, { policies });
    await world.clock.advance(3_600);
    expect(world.places()).toEqual([0, 1]);
  });

  it("for a day, if its replica fails at the site", async () => {
    const world = await afterCut({ count: 2 }, { machines: 1 });
    world.cluster.nomad.setFault(world.cluster.nodeId(world.atSite[0]), {
      how: "pull",
    });
    await world.clock.advance(3 * 3_600);
    expect([world.places(), moves(world).length, world.launched]).toEqual([[0, 2], 1, 1]);
    expect(world.decisions().join()).toContain(
      "is in AWS again after its move to a site, so Drover leaves web in AWS for a day",
    );
  });
});

it("a service with one replica is restarted for its return once a day", async () => {
  const world = await afterCut({ count: 1 });
  await world.clock.advance(900);
  expect(world.places()).toEqual([1, 0]);
  await world.setLink(false);
  await world.clock.advance(300);
  await world.setLink(true);
  await world.clock.advance(3_600);
  expect(world.places()).toEqual([0, 1]);
});

it("the group grows for the drain of a machine at the site", async () => {
  const world = new SharedPool({ config: RUNBOOKS });
  startRunbooks(world);
  world.run({ ...WEB, count: 7 });
  await world.clock.advance(120);
  ask(world, "Drain Nodes", { nodes: [world.atSite[0]] });
  await world.until(() => world.running(world.atSite[0]).length === 0, 900);
  await world.clock.advance(60);
  expect(world.places()).toEqual([4, 3]);
});

it("a site that is cut off uses up neither the budget nor the breaker of its pool in AWS", async () => {
  const world = new SharedPool({
    instances: 2,
    machines: 3,
    group: { minSize: 2 },
    config: RUNBOOKS,
  });
  startRunbooks(world);
  await world.setLink(false);
  await world.clock.advance(120);
  ask(world, "Replace Nodes", { nodes: [world.first] });
  await world.until(() => !world.members().includes(world.first), 900);
});
