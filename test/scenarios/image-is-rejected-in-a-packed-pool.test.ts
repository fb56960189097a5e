// The trial passes on the first node's services. Later ones crash on the image, which is rejected. The remaining old nodes are full.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { publishImage, withApplication } from "../helpers/image-trial.ts";
import { NEW, OLD } from "../helpers/patching.ts";

const SERVICE = { check: true, warmUpSeconds: 10, restarts: { attempts: 2 } };

/** Lets time pass until patching has taken the image back. @param spared how many of the later services work on the image. */
async function rejectedImage({
  size = 6,
  memoryMb = 27_000,
  bootSeconds = 0,
  pool = {},
  spared = 0,
}) {
  const first = [0, 1, 2].map((n) => [0, { id: `small${n}`, memoryMb: 18_000, ...SERVICE }]);
  const ids = Array.from({ length: 2 * (size - 1) }, (_, n) => `app${n}`);
  const later = ids.map((id, n) => [1 + (n % (size - 1)), { id, memoryMb, ...SERVICE }]);
  const crashing = ids.slice(spared);
  const { world } = await withApplication(size, {
    pool: { maxSize: 14, ...pool },
    jobs: [...first, ...later],
    fault: { how: "crash", afterSeconds: 60, jobs: crashing },
  });
  const { aws, clock, nomad } = world;
  if (bootSeconds) world.setImage("default", { bootSeconds });
  publishImage(world);
  for (const image of [NEW, OLD])
    await clock.until(() => world.pool().launchTemplate.imageOf() === image, 7_200);
  const imagesOf = (id) => nomad.serving(id).map(({ nodeName }) => aws.ec2.get(nodeName).imageId);
  return {
    world,
    notReturned: () => crashing.filter((id) => imagesOf(id).join() !== OLD),
    cordoned: () =>
      [...nomad.state.nodes.values()].filter((node) => node.status === "ready" && !node.eligible),
  };
}

it.each(
  gateRow([
    ["the old nodes are full, and the pool may grow", {}],
    ["the added node boots slowly", { bootSeconds: 150 }],
    ["Nomad reschedules the failed replicas only after their node is empty", { size: 4 }],
    ["a healthy service's lack of capacity blocks the evacuation", { spared: 5 }],
    ["the old nodes have spare capacity", { memoryMb: 9_000 }],
  ]),
)("services return after their image is taken back: %s", async (_, story) => {
  const { world, notReturned, cordoned } = await rejectedImage(story);
  await world.clock.until(() => world.runs.length > 0, 3_600);
  await world.clock.advance(1_200);
  expect(world.pool().launchTemplate.imageOf()).toBe(OLD);
  expect([notReturned(), cordoned(), world.alarmStates("service-down")]).toEqual([[], [], []]);
});

outsideGate(() => {
  it("the roll waits for ten minutes in all, if EC2 has no capacity", async () => {
    const { world, cordoned } = await rejectedImage({});
    world.aws.autoScaling.setLacksCapacity(world.pool().name);
    await world.clock.advance(570);
    expect(cordoned().length).toBeGreaterThan(1);
    await world.clock.advance(150);
    expect([world.runs, cordoned()]).toMatchObject([[{ outcome: "stopped" }], []]);
  });

  it.each([
    ["has no `capacity`", { capacity: undefined }, []],
    ["is at its maximum", { maxSize: 6 }, []],
    ["may not launch", {}, ["Launch"]],
  ])("the roll does not wait for a group that %s", async (_, pool, suspended) => {
    const { world, cordoned } = await rejectedImage({ pool });
    for (const name of suspended) world.aws.autoScaling.suspendProcesses(world.pool().name, [name]);
    await world.clock.advance(420);
    const journal = world.table.items().flatMap(({ text }) => text ?? []);
    expect(journal.join("\n")).not.toContain("a node with the previous image has to join");
    expect(cordoned()).toEqual([]);
    // The roll has withdrawn evacuations of nodes that its own cordon included.
    expect(journal.join("\n")).not.toContain("somebody else");
  });

  it.each([
    ["Drover is paused", (world) => world.turn("pause")],
    [
      "a system job is added",
      ({ nomad }) => nomad.registerJob({ id: "logs", type: "system", memoryMb: 10 }),
    ],
  ])("the wait's cordon ends when %s", async (_, act) => {
    const { world, cordoned } = await rejectedImage({});
    world.aws.autoScaling.setLacksCapacity(world.pool().name);
    await world.clock.advance(240);
    act(world);
    await world.clock.until(() => cordoned().length === 0, 60);
    expect(cordoned()).toEqual([]);
  });
});
