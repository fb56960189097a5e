// No sweep runs in these stories, so drain-client has to tag the disks itself.
import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { Services } from "../helpers/services.ts";

const NOTES = { id: "notes", dockerVolumes: ["/srv/notes:/notes"], stopTakesSeconds: 3 };
const WEB = { id: "web" };
const GIVEN_UP = { ...NOTES, meta: { drover_leave_data: "true" } };
const MIGRATING = { id: "queue", disk: { sticky: true, migrate: true, copySeconds: 5 } };
const policies = { disruption: { singleReplica: "auto" } };

const scaleIn = (world) => world.finished(world.scaleIn());
const replace = (world) => world.ended(world.askFor("Replace"));

it.each([
  ["a scale-in with local data", scaleIn, NOTES, true],
  ["a scale-in without data", scaleIn, WEB, false],
  ["a scale-in with data that is given up", scaleIn, GIVEN_UP, false],
  ["a scale-in whose migrating disk has arrived", scaleIn, MIGRATING, false],
  ["a replacement without visible data", replace, WEB, true],
])("after %s, Recycle Bin has the disk or not", async (_, end, job, isKept) => {
  const world = await Services.atWork({ policies }, job);
  await end(world);
  await world.clock.advance(60);
  expect(world.cluster.aws.ec2.volumes.isRetained(world.first)).toBe(isKept);
  const { why } = (await world.record()).finished;
  expect(why.includes("Recycle Bin"), why).toBe(job === NOTES);
});

it("a Spot instance's disk is kept while Nomad is unavailable", async () => {
  const fail = () => Promise.reject(new PortError("nomad", "unavailable", "no leader"));
  const ports = (all) => ({ ...all, nomad: new Proxy({}, { get: () => fail }) });
  const world = await Services.atWork({ group: { template: { spot: true } }, ports }, NOTES);
  const { ec2 } = world.cluster.aws;
  ec2.interruptSpot(world.first);
  await world.clock.advance(30);
  expect(ec2.volumes.wouldRetain(world.first)).toBe(true);
});

it("in the mode observe, a scale-in tags nothing", async () => {
  const world = await Services.atWork({ policies }, NOTES);
  world.control.turn("observe");
  await scaleIn(world);
  await world.clock.advance(60);
  expect(world.cluster.aws.ec2.volumes.of(world.first)).toEqual([]);
});

it("an instance that goes into the warm pool is not said to be in Recycle Bin, and no loss is recorded", async () => {
  const world = await Services.atWork({ policies }, NOTES);
  const { autoScaling } = world.cluster.aws;
  const { name, desiredCapacity, members } = autoScaling.groups()[0];
  const others = [...members.keys()].filter((id) => id !== world.first);
  autoScaling.protectInstances(name, others);
  const maxPreparedCapacity = desiredCapacity;
  autoScaling.putWarmPool(name, { state: "Stopped", maxPreparedCapacity, reuseOnScaleIn: true });
  autoScaling.setDesiredCapacity(name, desiredCapacity - 1);
  await world.finished();
  const { finished, progress } = await world.record();
  expect(finished).toMatchObject({
    outcome: "warmed",
    why: expect.not.stringContaining("Recycle Bin"),
  });
  expect(progress.lossRecordedAt).toBeUndefined();
});
