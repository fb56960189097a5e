// One deployment doubles a pool's instance size and halves its minimum and maximum; then the pool is rolled
// (kubernetes/kops#5646). Auto Scaling ends three of six nodes at once. All jobs fit on three new nodes, so they have to run again.

import { expect, it } from "vitest";
import { MAX_SIZE_TAG } from "../../core/contracts/names.ts";
import { RUNS_PARTITION } from "../../core/contracts/stored/table.ts";
import { outsideGate } from "../helpers/gate.ts";
import { startSettledSweeping } from "../helpers/launches.ts";
import { ask, runOf, startRunbooks } from "../helpers/runbooks.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
const policies = { disruption: { singleReplica: "auto" } } as const;
const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };

it("a full pool at its maximum can be rolled to larger instances", async () => {
  const group = { zones, minSize: 6, maxSize: 6, launchesFirst: true };
  const config = { introduction: {}, runbooks };
  const world = new Scaling({ instances: 6, group, policies, config });
  startRunbooks(world);
  const counts = { web: 6, api: 6, shop: 4, wiki: 1, blog: 1, mail: 1, chat: 1 };
  const running = () => Object.fromEntries(Object.keys(counts).map((id) => [id, world.count(id)]));
  for (const [id, count] of Object.entries(counts)) world.run({ id, count });
  await startSettledSweeping(world);
  expect(running()).toEqual(counts);

  const resources = { cpu: 2 * NODE.cpu, memoryMb: 2 * NODE.memoryMb };
  world.cluster.releaseImage(GROUP, { resources });
  world.cluster.aws.autoScaling.updateGroup(GROUP, { min: 3, max: 3 });
  await world.clock.advance(300);
  ask(world, "Roll Group", { group: GROUP });
  await world.clock.advance(90 * 60);
  expect(world.cluster.aws.autoScaling.group(GROUP)).toMatchObject({
    maxSize: 3,
    desiredCapacity: 3,
  });
  expect(running()).toEqual(counts);
});

/** A roll of a full pool, at the moment when it has raised the maximum from 3 to 4. */
async function raised() {
  const group = { minSize: 3, maxSize: 3, launchesFirst: true };
  const world = new Scaling({ instances: 3, group, config: { introduction: {}, runbooks } });
  const { autoScaling } = world.cluster.aws;
  const deploy = (max) => {
    autoScaling.updateGroup(GROUP, { max });
    autoScaling.group(GROUP).tags[MAX_SIZE_TAG] = `${max}`;
  };
  deploy(3);
  startRunbooks(world);
  world.run({ id: "web", count: 12 });
  await world.clock.advance(60);
  world.cluster.releaseImage(GROUP, { resources: NODE });
  ask(world, "Roll Group", { group: GROUP });
  await world.until(() => world.size() === 4, 900);
  const ended = async () => {
    await world.until(() => world.ports.table.partition(RUNS_PARTITION)[0].finished, 4 * 3_600);
    return runOf(world.ports.table.partition(RUNS_PARTITION)[0]).finished;
  };
  return { world, deploy, ended, maximum: () => autoScaling.group(GROUP).maxSize };
}

outsideGate(() => {
  // CloudFormation believes that the deployed maximum is in place.
  it.each([10, 4])("a roll keeps a maximum of %i that is deployed meanwhile", async (max) => {
    const { world, deploy, ended, maximum } = await raised();
    deploy(max);
    expect(await ended()).toMatchObject({ outcome: "done" });
    await world.clock.advance(600);
    expect(maximum()).toBe(max);
  });

  it("a roll keeps a maximum that is raised by hand meanwhile", async () => {
    const { world, ended, maximum } = await raised();
    world.cluster.aws.autoScaling.updateGroup(GROUP, { max: 10 });
    expect(await ended()).toMatchObject({ outcome: "done" });
    await world.clock.advance(600);
    expect(maximum()).toBe(10);
  });

  it("a maximum that jobs have filled is given back when they are gone, and only once", async () => {
    const { world, ended, maximum } = await raised();
    world.run({ id: "late", count: 4 });
    expect((await ended()).why).toContain("the group's maximum size stays above its original 3");
    expect(maximum()).toBe(4);
    world.cluster.nomad.stopJob("late");
    world.run({ id: "web", count: 8 });
    await world.clock.advance(3 * 3_600);
    expect([world.size(), maximum()]).toEqual([3, 3]);
    world.cluster.aws.autoScaling.updateGroup(GROUP, { max: 4 });
    await world.clock.advance(900);
    expect(maximum()).toBe(4);
  });

  it("a roll that is stopped and continued still gives its maximum back", async () => {
    const { world, maximum } = await raised();
    const { id } = runOf(world.ports.table.partition(RUNS_PARTITION)[0]);
    const isOver = () => runOf(world.ports.table.get({ pk: RUNS_PARTITION, sk: id })).finished;
    world.run({ id: "late", count: 4 });
    await world.until(() => world.count("late") === 4, 900);
    ask(world, "Stop Run", { run: id });
    await world.until(isOver, 4 * 3_600);
    ask(world, "Continue Run", { run: id });
    await world.clock.advance(60);
    expect(maximum()).toBeGreaterThan(3);
    world.cluster.nomad.stopJob("late");
    world.run({ id: "web", count: 8 });
    await world.clock.advance(4 * 3_600);
    expect(maximum()).toBe(3);
  });
});
