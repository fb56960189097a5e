// A pool that has grown while a zone had no capacity is uneven, and Auto Scaling would even it out when the zone returns.
import { expect, it } from "vitest";
import { Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";
import { createPools, SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const JOBS = ["render-1", "render-2", "render-3", "render-4", "render-5", "render-6", "render-7"];

/** Seven jobs of 40 minutes, one on each node. @returns those that were stopped before their end. */
async function stoppedJobs(world: WholeCluster): Promise<string[]> {
  const { nomad, clock, aws } = world;
  const { name, zones } = world.pool();
  aws.autoScaling.setExhaustedZones(name, zones.slice(2));
  for (const id of JOBS)
    nomad.registerJob({ id, type: "batch", memoryMb: 40_000, runsSeconds: 2_400 });
  await clock.advance(600);
  expect(world.serving()).toHaveLength(JOBS.length);
  aws.autoScaling.setExhaustedZones(name, []);
  await clock.advance(25 * 60);

  return [...nomad.state.allocations.values()].flatMap(({ job, desiredStatus }) =>
    JOBS.includes(job.id) && desiredStatus === "stop" ? job.id : [],
  );
}

it("no batch job is stopped to even out the zones of a pool with capacity", async () => {
  const world = await WholeCluster.deployed(SHIPPED.production());
  expect(await stoppedJobs(world)).toEqual([]);
  const suspended = [world.pool(), world.pool("database"), world.group].map((each) => [
    ...each.suspended,
  ]);
  expect(suspended).toEqual([["AZRebalance"], [], []]);
});

it("an owner can resume the process, which then stops a job", async () => {
  const world = await WholeCluster.deployed(SHIPPED.production());
  world.aws.autoScaling.resumeProcesses(world.pool().name, ["AZRebalance"]);
  expect(await stoppedJobs(world)).not.toEqual([]);
  expect([...world.pool().suspended]).toEqual([]);
});

it("an attached group keeps the process", async () => {
  const world = new Scaling({ instances: 1 });
  await world.clock.advance(180);
  expect([...world.cluster.aws.autoScaling.group(GROUP).suspended]).toEqual([]);
});

/** A cluster whose pool is created after `prepare`. */
async function withNewPool(prepare: (world: WholeCluster) => void): Promise<WholeCluster> {
  const world = new WholeCluster(SHIPPED.init());
  await world.settle();
  prepare(world);
  world.setImage("default");
  createPools(world);
  await world.clock.advance(180);
  return world;
}

it.each(["observe", "pause"] as const)(
  "the process is not suspended in the mode %s",
  async (mode) => {
    const world = await withNewPool((each) => each.turn(mode));
    expect([...world.pool().suspended]).toEqual([]);
    world.turn("act");
    await world.clock.advance(120);
    expect([...world.pool().suspended]).toEqual(["AZRebalance"]);
  },
);

it("a suspension that Drover finds counts as done", async () => {
  const world = await withNewPool((each) => each.turn("observe"));
  const { name, suspended } = world.pool();
  world.aws.autoScaling.suspendProcesses(name, ["AZRebalance"]);
  await world.clock.advance(120);
  world.aws.autoScaling.resumeProcesses(name);
  world.turn("act");
  await world.clock.advance(120);
  expect([...suspended]).toEqual([]);
});

it("a refused suspension is retried, and the pool shrinks meanwhile", async () => {
  const world = await withNewPool(({ aws }) => aws.faults.deny("autoscaling:SuspendProcesses"));
  const pool = world.pool();
  world.aws.autoScaling.setDesiredCapacity(pool.name, 2);
  await world.clock.until(() => pool.desiredCapacity === 1, 3_600);
  expect([...pool.suspended]).toEqual([]);
  expect(world.alarmStates("aws-refused")).toContain("ALARM");
  world.aws.faults.heal();
  await world.clock.advance(120);
  expect([...pool.suspended]).toEqual(["AZRebalance"]);
});
