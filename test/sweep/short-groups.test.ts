import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { startSettledSweeping } from "../helpers/launches.ts";
import { Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

/** A pool that runs only a system job, like the one for ingress: no job waits when it loses instances. */
async function lose(count: number) {
  const group = { minSize: 3, maxSize: 6, launchesFirst: true };
  const world = new Scaling({ instances: 3, capacity: false, group });
  world.run({ id: "traefik", namespace: "platform", type: "system" });
  const sweep = await startSettledSweeping(world);
  const { autoScaling } = world.cluster.aws;
  autoScaling.setLacksCapacity(GROUP);
  for (const id of world.instances.slice(0, count)) autoScaling.terminateInstance(id, false);
  const history = () =>
    world.ports.table
      .partition("capacity")
      .flatMap(({ step, text }) => (step === "watch groups" ? text : []));
  return { world, autoScaling, history, counted: () => sweep.metric(METRICS.groupShort) };
}

it("a group that stays short raises the alarm, and the history has AWS's reason once", async () => {
  const { world, autoScaling, history, counted } = await lose(2);
  await world.clock.advance(2 * 3_600);
  expect([world.members().length, world.waiting]).toEqual([1, []]);
  expect(counted()).toBeGreaterThan(90);
  expect(history()).toEqual([
    expect.stringMatching(
      /below its desired capacity .*\(1 of 3 in service\).*do not have sufficient capacity/,
    ),
  ]);

  autoScaling.setLacksCapacity(GROUP, false);
  await world.clock.advance(600);
  const before = counted();
  await world.clock.advance(600);
  expect(counted()).toBe(before);
  expect(history().at(-1)).toBe(`${GROUP} has its desired capacity again`);
});

it("a group that gets its instance within the time for a join raises none", async () => {
  const { world, autoScaling, history, counted } = await lose(1);
  await world.clock.advance(900);
  autoScaling.setLacksCapacity(GROUP, false);
  await world.clock.advance(3_600);
  expect([counted(), history()]).toEqual([0, []]);
});

it("a group that grows for an hour raises none", async () => {
  const { world, autoScaling, counted } = await lose(0);
  const group = autoScaling.group(GROUP);
  group.maxSize = 20;
  for (let size = 4; size < 10; size++) {
    autoScaling.setLacksCapacity(GROUP, false);
    autoScaling.setDesiredCapacity(GROUP, size);
    autoScaling.setLacksCapacity(GROUP);
    autoScaling.setDesiredCapacity(GROUP, size + 1);
    await world.clock.advance(600);
  }
  expect(counted()).toBe(0);
});

it("the alarm does not depend on the scaling activities being readable", async () => {
  const { world, history, counted } = await lose(1);
  world.cluster.aws.faults.deny("autoscaling:DescribeScalingActivities");
  await world.clock.advance(1_800);
  expect(counted()).toBeGreaterThan(0);
  expect(history()).toEqual([]);
});
