import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { Services } from "../helpers/services.ts";

/** A healthy pair, of which some checks can't be read. */
async function pair(isUnread) {
  const counted = [];
  const ports = (all) => {
    const checkResult = async (job, id) => {
      if (isUnread(id, world)) throw new PortError("nomad", "unavailable", "no path to the client");
      return all.nomad.checkResult(job, id);
    };
    const metrics = { ...all.metrics, count: (name) => counted.push(name) };
    return { ...all, metrics, nomad: { ...all.nomad, checkResult } };
  };
  const world = await Services.atWork(
    { ports, drain: { timeoutSeconds: 120 } },
    { id: "shop", count: 2, check: true },
  );
  return { world, counted };
}

it("a check that can't be read blocks a drain for longer than a degraded service, and is named", async () => {
  const { world, counted } = await pair((id, world) => id === world.running()[0]?.id);
  world.askFor("Replace");
  await world.clock.advance(300);
  expect((await world.record()).progress.blockers).toMatchObject([
    { blocker: "unknown", why: expect.stringContaining("no path to the client") },
  ]);
  expect(counted).toContain(METRICS.checksUnread);
});

it("a replacement whose checks can't be read keeps the instance, and is not called unhealthy", async () => {
  const { world } = await pair((_id, world) => world.running().length === 0);
  world.askFor("Replace");
  expect(await world.finished()).toBe("held-off");
  const { finished, progress } = await world.record();
  expect(finished.why).toContain("no path to the client");
  expect(progress.harm).toBeUndefined();
});

it("a second replica whose checks can't be read after a scale-in is not reported as downtime", async () => {
  const ports = (all) => {
    const checkResult = async (job, id) => {
      if (world.running().length > 0) return all.nomad.checkResult(job, id);
      throw new PortError("nomad", "unavailable", "no answer");
    };
    return { ...all, nomad: { ...all.nomad, checkResult } };
  };
  const shop = { id: "shop", check: true, meta: { drover_surge: "true" } };
  const world = await Services.atWork({ ports }, shop);
  const fewest = world.watch("shop");
  world.scaleIn();
  await world.finished();
  expect(fewest()).toBe(1);
  expect((await world.record()).finished.why).not.toContain("before the next one started");
});

it("no check is read while a starting replica blocks the drain anyway, and all are before it begins", async () => {
  const read = new Set();
  const { world } = await pair((id) => void read.add(id));
  await world.startWork(...["a", "b", "c", "d"].map((id) => ({ id, count: 3, check: true })));
  world.nomad.registerJob({ id: "slow", count: 3, check: true, warmUpSeconds: 30 });
  await world.clock.advance(3);
  const own = world.running().map(({ id }) => id);
  world.askFor("Replace");
  await world.clock.advance(25);
  expect([(await world.record()).waiting.why, read.size]).toEqual([
    expect.stringContaining("slow"),
    0,
  ]);
  await world.until(() => world.node().drain !== null);
  expect([...read]).toEqual(expect.arrayContaining(own));
});

it("a replica without checks that has started after Nomad's deadline counts as a survivor", async () => {
  const world = await Services.atWork({}, { id: "shop", count: 2, check: false });
  const { nomad } = world.cluster;
  const other = nomad.serving("shop").find((each) => !world.running().includes(each));
  nomad.setJobFault("shop", { how: "template" });
  nomad.stopAllocation(other);
  await world.clock.advance(400);
  nomad.setJobFault("shop", undefined);
  await world.clock.advance(60);
  expect(nomad.serving("shop").map(({ health }) => health)).toEqual([true, false]);
  world.askFor("Replace");
  expect(await world.finished(world.first, 300)).toBe("drained");
});
