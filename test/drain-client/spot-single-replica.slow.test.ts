// A drain stops a single replica at once. A Spot warning leaves two minutes, which can shorten that downtime or avoid it.
import { describe, expect, it } from "vitest";
import { secondsBetween, TIMINGS } from "../../core/contracts/util/time.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import { NODE, Scaling, type ScalingOptions } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const SHOP = { id: "shop", check: true, canaries: 1, warmUpSeconds: 30 };
const DISK = { id: "cache", disk: { sticky: true, migrate: true } };
/** The event's delivery, and the pause between the cordon and the drain. */
const AT_ONCE = 10;

it.each([
  ["a Spot interruption", ({ aws }, id) => aws.ec2.interruptSpot(id)],
  ["a termination by Auto Scaling", ({ aws }, id) => aws.autoScaling.terminateInstance(id, false)],
])("a single replica with a canary stays up through %s", async (_, end) => {
  const world = await WholeCluster.deployed(
    SHIPPED.init().replace("minSize: 1", "minSize: 2\n      spotPercent: 100"),
  );
  const { nomad, clock } = world;
  nomad.registerJob(SHOP);
  await clock.advance(120);
  end(world, nomad.serving("shop")[0].nodeName);
  for (let second = 1; second <= 300; second++) {
    await clock.advance(1);
    expect(nomad.serving("shop").length, `after ${second} s`).toBeGreaterThan(0);
  }
  await clock.advance(300);
  expect(nomad.serving("shop")).toHaveLength(1);
});

/** Spot nodes, the first of which runs all of the jobs. A new instance takes longer to boot than a warning lasts. */
async function spotPool(options: ScalingOptions, ...jobs: JobInput[]): Promise<Scaling> {
  const world = new Scaling({
    capacity: false,
    group: { template: { spot: true } },
    image: { bootSeconds: 200 },
    policies: { disruption: { singleReplica: "auto" } },
    ...options,
  });
  const { writes } = world.cluster.nomad;
  const others = world.instances.slice(1);
  for (const id of others) writes.setEligibility(world.node(id), false);
  await world.startWork(...jobs);
  for (const id of others) writes.setEligibility(world.node(id), true);
  await world.clock.advance(200);
  expect(world.running().length).toBeGreaterThanOrEqual(jobs.length);
  return world;
}

/** Has EC2 reclaim the first node, whose tasks all have to stop in time. @returns the seconds from the warning to the drain. */
async function drainDelay({ clock, cluster, witness, first }: Scaling): Promise<number> {
  const [warnedAt, nodeId] = [clock.now(), cluster.nodeId(first)];
  cluster.aws.ec2.interruptSpot(first);
  await clock.advance(119);
  expect(cluster.running(first)).toEqual([]);
  return secondsBetween(warnedAt, witness.drainBegunAt.get(nodeId));
}

const between = (min: number, max: number) => (seconds: number) => seconds >= min && seconds <= max;

describe("a surge", () => {
  it.each([
    ["until the second replica is healthy", [SHOP], 30, 58],
    ["for at most a minute", [{ ...SHOP, warmUpSeconds: 150 }], 59, 63],
    [
      "only while a slow task still has time to stop",
      [SHOP, { id: "slow", stopTakesSeconds: 75, killTimeoutSeconds: 80 }],
      15,
      20,
    ],
    ["not for a job that may not run twice", [{ ...SHOP, canaries: 0 }], 0, AT_ONCE],
    ["not without capacity for the surge", [{ ...SHOP, memoryMb: NODE.memoryMb }], 0, AT_ONCE],
    ["not beside a migrating disk", [SHOP, DISK], 0, AT_ONCE],
  ])("delays the drain %s", async (_, jobs, min, max) => {
    const drain = { maxKillTimeoutSeconds: 600, pollSeconds: 45 };
    const policies = { drain, disruption: { singleReplica: "auto" } } as const;
    const world = await spotPool({ instances: 2, policies }, ...jobs);
    expect(await drainDelay(world)).toSatisfy(between(min, max));
  });

  it("is left out while many nodes are leaving", async () => {
    const world = await spotPool({ instances: 14 }, SHOP);
    for (const id of world.instances.slice(1, 12)) {
      const onlyNodeId = world.cluster.nodeId(id);
      world.run({ id: `report-${id}`, type: "batch", onlyNodeId });
      await world.clock.advance(2.1);
      world.cluster.aws.ec2.interruptSpot(id);
    }
    expect(await drainDelay(world)).toBeLessThan(20);
    expect((await world.history()).join("\n")).not.toContain("from 1 to 2");
  });

  it("is left out while messages arrive in full batches", async () => {
    const world = await spotPool({ instances: 2 }, SHOP);
    // Copies of a tick are dropped, but fill its batch.
    const { queue } = world.queues;
    const send = queue.send.bind(queue);
    queue.send = (...message) =>
      Array.from({ length: TIMINGS.batchSize }, () => send(...message))[0];
    expect(await drainDelay(world)).toBeLessThan(20);
    expect((await world.history()).join("\n")).not.toContain("from 1 to 2");
  });
});

describe("a single replica without capacity", () => {
  const launchAnother = (world: Scaling) =>
    world.cluster.aws.autoScaling.setDesiredCapacity(GROUP, world.size() + 1);

  it.each([
    ["serves until it must stop", [SHOP], 88, 93],
    ["keeps its time to stop", [{ ...SHOP, stopTakesSeconds: 29, killTimeoutSeconds: 30 }], 65, 70],
    ["does not hold up a migrating disk", [SHOP, DISK], 0, AT_ONCE],
    [
      "is not waited for if it does not serve",
      [{ ...SHOP, neverHealthy: true, healthyDeadlineSeconds: 60 }],
      0,
      AT_ONCE,
    ],
  ])("%s, while a node boots", async (_, jobs, min, max) => {
    const world = await spotPool({ instances: 1 }, ...jobs);
    launchAnother(world);
    expect(await drainDelay(world)).toSatisfy(between(min, max));
  });

  it("serves while scale-pools adds a node for it", async () => {
    const world = await spotPool({ instances: 1, capacity: {} }, SHOP);
    expect(await drainDelay(world)).toSatisfy(between(88, 93));
    expect(world.size()).toBe(2);
  });

  it("moves as soon as the node has joined", async () => {
    const world = await spotPool({ instances: 1, image: { bootSeconds: 20 } }, { id: "shop" });
    launchAnother(world);
    expect(await drainDelay(world)).toSatisfy(between(20, 80));
    expect(world.count("shop")).toBe(1);
  });

  it("serves until it must stop, although no node is on the way", async () => {
    expect(await drainDelay(await spotPool({ instances: 1 }, SHOP))).toSatisfy(between(88, 93));
  });

  it("does not hold up a service that could move", async () => {
    const large = { id: "shop", memoryMb: 5_000 };
    const world = await spotPool({ instances: 2 }, large, { id: "web", count: 2 });
    await world.startWork({ ...large, id: "neighbour" });
    launchAnother(world);
    expect(await drainDelay(world)).toBeLessThan(AT_ONCE);
  });

  it("is drained when Drover can no longer read the group", async () => {
    const world = await spotPool({ instances: 1 }, SHOP);
    launchAnother(world);
    world.clock.in(20, () =>
      world.cluster.aws.faults.throttle("autoscaling:DescribeAutoScalingGroups"),
    );
    expect(await drainDelay(world)).toSatisfy(between(20, 70));
  });
});
