import { describe, expect, it } from "vitest";
import { Services } from "../helpers/services.ts";

const SHOP = { id: "shop", count: 2, check: true };
const DISK = { migrate: true, sticky: true, copySeconds: 60 };

/** Lets time pass until the copy on the first instance has stopped, and so many seconds more. */
async function afterItsStop(world, seconds) {
  await world.until(() => !world.running().some(({ job }) => job.id === "shop"));
  await world.clock.advance(seconds);
}

describe("an agent that dies while a replacement allocation migrates a disk from its node", () => {
  it("is reported in a scale-in, although the replacement starts before Nomad marks the node down", async () => {
    const world = await Services.atWork({}, { ...SHOP, disk: DISK });
    world.scaleIn();
    await afterItsStop(world, 20);
    world.nomad.stopAgent(world.node().id);
    expect(await world.finished()).toBe("cut-short");
    expect(world.nomad.disksLeftBehind()).toHaveLength(1);
    expect((await world.record()).finished.why).toContain("disk was not copied: shop");
  });

  it.each([
    ["a scale-in", (world) => world.scaleIn(), "cut-short"],
    ["a replacement", (world) => world.askFor("Replace"), "held-off"],
  ])(
    "is reported in %s if an operator's drain started the disk migration",
    async (_how, begin, outcome) => {
      const world = await Services.atWork({}, { ...SHOP, disk: DISK });
      const spec = { deadlineNanoseconds: 0, ignoreSystemJobs: false };
      world.nomad.writes.drain(world.node(), spec, { markEligible: false, meta: null });
      await afterItsStop(world, 5);
      world.nomad.writes.setEligibility(world.node(), true);
      begin(world);
      await world.clock.advance(30);
      world.nomad.stopAgent(world.node().id);
      expect(await world.finished()).toBe(outcome);
      expect((await world.record()).finished.why).toContain("disk was not copied: shop");
    },
  );

  it.each([
    ["comes back", 5],
    ["stays away", 3_000],
  ])("and %s keeps its instance, which has the data, in a replacement", async (_how, seconds) => {
    const world = await Services.atWork({}, { ...SHOP, disk: DISK });
    const { id } = world.node();
    world.askFor("Replace");
    await afterItsStop(world, 20);
    world.nomad.stopAgent(id);
    await world.until(() => world.node().status !== "ready");
    world.clock.in(seconds, () => world.nomad.startAgent(id));
    expect(await world.finished()).toBe("held-off");
    expect((await world.record()).finished.why).toContain("disk was not copied: shop");
    expect(world.cluster.aws.ec2.find(world.first).state).toBe("running");
  });
});

it("a node that dies before its tasks have stopped is replaced, whatever ran on it before", async () => {
  const disk = { ...DISK, copySeconds: 5 };
  const job = { ...SHOP, stopTakesSeconds: 30, killTimeoutSeconds: 40, disk };
  const world = await Services.atWork({}, job);
  world.nomad.registerJob({ ...job, image: "2" });
  await world.clock.advance(200);
  const before = world.nomad.allocationsOn(world.node().id);
  expect(before.map(({ clientStatus }) => clientStatus)).toEqual(["complete", "running"]);
  world.askFor("Replace");
  await world.until(() => world.node().drain);
  await world.clock.advance(3);
  world.nomad.stopAgent(world.node().id);
  expect(await world.finished()).toBe("cut-short");
  expect(world.cluster.aws.ec2.find(world.first).state).toBe("terminated");
  expect((await world.record()).finished.why).toContain("disk was not copied: shop");
});

it("a live agent that reports no disk stats delays the termination by two minutes", async () => {
  const ports = (all) => ({ ...all, nomad: { ...all.nomad, disk: async () => undefined } });
  const world = await Services.atWork({ ports }, { ...SHOP, disk: DISK });
  world.scaleIn();
  expect(await world.finished()).toBe("drained");
  const heldSeconds = (world.letGoAt() - world.lastStopAt()) / 1_000;
  expect(heldSeconds - DISK.copySeconds).toBeGreaterThanOrEqual(120);
  expect(heldSeconds - DISK.copySeconds).toBeLessThan(130);
});

it("an agent that dies after the disk migration is not blamed for a lost disk", async () => {
  const slow = { id: "slow", count: 3, stopTakesSeconds: 100, killTimeoutSeconds: 120 };
  const world = await Services.atWork({}, { ...SHOP, disk: { ...DISK, copySeconds: 5 } }, slow);
  world.scaleIn();
  await afterItsStop(world, 15);
  expect(world.running().map(({ job }) => job.id)).toEqual(["slow"]);
  world.nomad.stopAgent(world.node().id);
  expect(await world.finished()).toBe("cut-short");
  expect(world.nomad.disksLeftBehind()).toEqual([]);
  expect((await world.record()).finished.why).not.toContain("disk was not copied");
});
