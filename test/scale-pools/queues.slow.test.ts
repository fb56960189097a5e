// A queue of builds in a full pool must not starve other pools, raise a false alarm, or keep Nomad's leader busy.
import { describe, expect, it } from "vitest";
import { alarmsOf, batchCluster, build, every } from "../helpers/batch-pool.ts";
import { outsideGate } from "../helpers/gate.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { GROUP } from "../helpers/scenario.ts";

const withOneBuildNode = () => batchCluster((file) => file.replace("maxSize: 50", "maxSize: 1"));

it.each([
  ["control: dispatched", (n: number) => `ci/dispatch-${n}`],
  ["separate", (n: number) => `build-${n}`],
])("%s jobs wait in a full batch pool, and a service gets its nodes", async (_, idOf) => {
  const world = await withOneBuildNode();
  for (let n = 0; n < 220; n++) build(world, { id: idOf(n), runsSeconds: 3_600 });
  await world.clock.advance(60);

  world.nomad.registerJob({ id: "web", count: 5, distinctHosts: true });
  await world.clock.advance(480);
  expect(world.nomad.serving("web").length).toBe(5);
});

it.each([
  ["control: a queue that stands still raises job-waiting", 7_200, ["job-waiting"]],
  ["a queue in which no build waits five minutes raises no alarm", 240, []],
])("%s", async (_, runsSeconds, alarms) => {
  const world = await withOneBuildNode();
  const submitted = new Map<string, number>();
  let longest = 0;
  world.nomad.onAllocationChange(({ job }, at) => {
    longest = Math.max(longest, at.getTime() - (submitted.get(job.id) ?? at.getTime()));
    submitted.delete(job.id);
  });
  const submit = (id: string): void => {
    submitted.set(id, world.clock.now().getTime());
    build(world, { id, runsSeconds });
  };
  for (let n = 0; n < 7; n++) submit(`ci/dispatch-first${n}`);
  every(world, 30, (n) => submit(`ci/dispatch-${n}`));
  await world.clock.advance(1_200);

  expect(longest).toBeLessThan(300_000);
  expect(alarmsOf(world)).toEqual(alarms);
});

outsideGate(() =>
  it("a queue whose runs are only cancelled raises job-waiting", async () => {
    const world = await withOneBuildNode();
    for (let n = 0; n < 8; n++) build(world, { id: `ci/dispatch-first${n}`, runsSeconds: 7_200 });
    every(world, 60, (n) => {
      build(world, { id: `ci/dispatch-${n}` });
      world.clock.in(600, () => world.nomad.stopJob(`ci/dispatch-${n}`));
    });
    await world.clock.advance(1_500);
    expect(alarmsOf(world)).toEqual(["job-waiting"]);
  }),
);

describe("beside a long queue that keeps changing", () => {
  /** The nodes are full, and the runs fit on none. It returns just after a scheduled pass. */
  async function withQueue(nodePool = "default") {
    const world = new RealLimits({
      nodes: 3,
      slots: 5,
      scalePools: true,
      policies: { capacity: {} },
    });
    const { nomad, aws } = world.cluster;
    await world.startServices(5);
    const dispatch = (n: unknown) =>
      nomad.registerJob({ id: `ci/dispatch-${n}`, type: "batch", memoryMb: 99_000, nodePool });
    for (let n = 0; n < 600; n++) dispatch(`first${n}`);
    every(world, 5, dispatch);
    await world.clock.advance(95);
    const downloads: string[] = [];
    world.onCall = ({ by, what }) => void (what.includes("status=blocked") && downloads.push(by));
    return { world, nomad, aws, downloads, group: aws.autoScaling.group(GROUP) };
  }

  it("the queue is downloaded once a minute", async () => {
    const { world, downloads } = await withQueue();
    await world.clock.advance(180);
    expect(downloads).toHaveLength(3);
  });

  it("a service gets its node with the next check", async () => {
    const { world, nomad, group } = await withQueue();
    nomad.registerJob({ id: "web" });
    expect(await world.wait(() => group.desiredCapacity > 3, 60)).toBeLessThanOrEqual(10);
  });

  it("a drain gets its node with the next check", async () => {
    const { world, aws, group } = await withQueue();
    aws.autoScaling.terminateInstance(world.first, true);
    expect(await world.wait(() => group.desiredCapacity > 2, 60)).toBeLessThanOrEqual(10);
  });

  outsideGate(() =>
    it.each(["default", "other"])(
      "a roll ends, and neither polls nor stores a queue in pool %s",
      async (pool) => {
        const { world, downloads } = await withQueue(pool);
        world.roll({ settle: "1m" });
        const seconds = await world.wait(() => {
          expect(world.run?.cordon?.blockedJobs ?? []).toEqual([]);
          return world.run?.finished;
        }, 3_600);
        expect(world.run.finished.outcome).toBe("done");
        expect(downloads.filter((by) => by === "run-runbook").length).toBeLessThan(
          seconds / 60 + 1,
        );
      },
    ),
  );
});
