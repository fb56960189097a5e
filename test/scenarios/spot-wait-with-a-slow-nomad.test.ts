// The pool is full, so the single replicas of an interrupted node fit nowhere. Without Drover they would serve for two more minutes.
import { expect, it } from "vitest";
import { play } from "../bench/twin/play.ts";
import { TABLE } from "../bench/twin/stories.ts";
import { denseCluster, untilDrain } from "../helpers/dense.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { startOn } from "../helpers/placement.ts";

async function warned(ms: number, options = {}) {
  const world = await denseCluster({ allocations: 15, ms }, { slots: 16, spot: true, ...options });
  const { cluster, first } = world;
  const singles = cluster.running(first).filter(({ job }) => job.count === 1);
  cluster.aws.ec2.interruptSpot(first);
  const down = () => singles.filter(({ job }) => cluster.nomad.serving(job.id).length === 0).length;
  return { world, clock: world.clock, down };
}

/** At 1.5 s, reading so many nodes leaves no time for the services. */
const LARGE = { nodes: 20, slots: 15 };

it.each(gateRow([[1_500, LARGE], ...[1_500, 800, 300, 20].map((ms) => [ms, {}])]))(
  "a single replica that fits nowhere serves for 80 s after a Spot warning if Nomad answers in %i ms: %j",
  async (ms, pool) => {
    const { world, clock, down } = await warned(ms, pool);
    await clock.advance(80);
    expect(down()).toBe(0);
    await clock.advance(50);
    expect(world.killed).toBe(0);
  },
);

it("the decision to wait stands if Nomad then becomes too slow for another", async () => {
  const { world, clock, down } = await warned(20);
  await clock.advance(10);
  world.milliseconds.nomad = 4_000;
  await clock.advance(70);
  expect(down()).toBe(0);
  await clock.advance(50);
  expect(world.killed).toBe(0);
});

outsideGate(() => {
  it.each([1_500, 2_500, 4_000])(
    "a task that needs 25 s to stop is not killed if Nomad slows down to %i ms during the wait",
    async (ms) => {
      const tasks = [{ killTimeoutSeconds: 30, shutdownDelaySeconds: 0 }];
      for (const afterSeconds of [10, 13, 16, 19, 22]) {
        const { world, clock } = await warned(20, { job: () => ({ tasks, stopTakesSeconds: 25 }) });
        await clock.advance(afterSeconds);
        world.milliseconds.nomad = ms;
        await clock.advance(130);
        expect(world.killed, `after ${afterSeconds} s`).toBe(0);
      }
    },
  );

  it("batch runs are stopped in time to be repeated, although the drain begins late", async () => {
    const story = TABLE.find((each) => each.incident === "Spot warning" && each.nomadMs === 1_500);
    expect((await play(story, "act")).losses["batch runs"]).toBe(0);
  });

  it("the drain begins as soon as there is capacity, although Nomad is slow", async () => {
    const { world, clock } = await warned(1_500);
    await clock.advance(30);
    const { nomad } = world.cluster;
    const own = new Set(world.cluster.running(world.first).map(({ job }) => job.id));
    for (const { id } of nomad.state.jobs.values()) if (!own.has(id)) nomad.stopJob(id);
    expect(await untilDrain(world, 90)).toBeLessThan(40);
  });
});

it.each(gateRow([4, 2]))(
  "%i replicas that are all on the warned node don't wait for a job that fits nowhere",
  async (count) => {
    const world = await denseCluster(
      { allocations: 4, ms: 20 },
      { nodes: 20, slots: 16, spot: true },
    );
    const { cluster, clock, first } = world;
    const setEligible = (eligible: boolean) => {
      for (const id of world.instances.slice(1))
        cluster.nomad.node(cluster.nodeId(id)).eligible = eligible;
    };
    setEligible(false);
    cluster.nomad.registerJob({ id: "pinned", check: true, onlyNodeId: cluster.nodeId(first) });
    cluster.nomad.registerJob({ id: "web", check: true, count });
    await clock.advance(60);
    setEligible(true);
    world.milliseconds.nomad = 1_500;
    cluster.aws.ec2.interruptSpot(first);
    expect(await untilDrain(world, 120)).toBeLessThan(45);
  },
);

outsideGate(() =>
  it("a migrating disk arrives although its node's allocations can't be read after a brief wait", async () => {
    const world = await denseCluster({ allocations: 2, ms: 20 }, { spot: true });
    const { cluster, clock, first, instances } = world;
    const { nomad } = cluster;
    const nodeId = (id: string) => cluster.nodeId(id);
    const disk = { sticky: true, migrate: true, copySeconds: 50 };
    await startOn({ nomad, clock, nodeId }, first, { id: "cache", disk });
    nomad.writes.setEligibility(nomad.node(nodeId(instances[1])), false);
    await clock.advance(60);

    cluster.aws.ec2.interruptSpot(first);
    await clock.advance(7);
    expect(await world.history()).toContain("a cordoned node may become eligible again");
    expect(world.witness.drainBegunAt.size).toBe(0);
    world.latencyOf = (_server, _count, path) =>
      path.includes(`${nodeId(first)}/allocations`) ? 6_000 : undefined;
    await clock.advance(180);
    expect(nomad.disksLeftBehind().map(({ job }) => job.id)).toEqual([]);
    expect([nomad.serving("cache").length, world.killed]).toEqual([1, 0]);
  }),
);
