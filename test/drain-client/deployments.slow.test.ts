// Nomad can give a moved replica the version that is being deployed, so a voluntary drain waits for the deployment.
import { describe, expect, it } from "vitest";
import { HealWorld } from "../helpers/launches.ts";
import { Services } from "../helpers/services.ts";

const WEB = { id: "web", count: 2, check: true, canaries: 1 };
const BAD = { image: "2", neverHealthy: true };

/** Both replicas run on the first node, and have outlived the deployment that placed them. */
async function withOldReplicas(job = {}, policies = {}) {
  const world = await Services.packed({ ...WEB, ...job }, { policies });
  for (const each of world.nomad.serving("web")) each.inDeployment = false;
  return world;
}

async function deploy(world, changes, seconds = 30) {
  world.nomad.registerJob({ ...WEB, ...changes });
  await world.clock.advance(seconds);
}

const versions = (world) =>
  world.nomad
    .serving("web")
    .filter(({ canary }) => !canary)
    .map(({ job }) => job.version);

describe("a voluntary drain", () => {
  it.each([
    [
      "a canary fails its checks",
      { ...BAD, progressDeadlineSeconds: 3_600 },
      30,
      "canaries are not promoted",
    ],
    ["a canary awaits its promotion", { image: "2" }, 30, "canaries are not promoted"],
    ["a canary has failed", BAD, 700, "deployment has not succeeded"],
    ["a rolling update has failed", { ...BAD, canaries: 0 }, 700, "deployment has not succeeded"],
  ])("waits while %s, and moves the replicas after a revert", async (_name, job, seconds, why) => {
    const world = await withOldReplicas();
    await deploy(world, job, seconds);
    const before = world.nomad.serving("web");
    world.askFor("Drain");
    // Longer than a drain waits for a degraded service.
    await world.clock.advance(1_200);
    expect((await world.record()).waiting.why).toContain(
      `a moved replica of web (group g) could get version 1, whose ${why}`,
    );
    expect(world.node()).toMatchObject({ eligible: true, lastDrain: null });
    expect(world.nomad.serving("web")).toEqual(before);
    await deploy(world, { canaries: 0 }, 400);
    expect(world.hostsOf("web")).not.toContain(world.first);
    expect(versions(world)).toEqual([2, 2]);
  });

  it("gives up on a promotion that never comes, and names the job", async () => {
    const world = await withOldReplicas({}, { events: { patienceSeconds: 120 } });
    await deploy(world, { image: "2" });
    const { why } = await world.ended(world.askFor("Drain"));
    expect(why).toMatch(/held-off.*web \(group g\) could get version 1/);
    expect(versions(world)).toEqual([0, 0]);
  });

  it("is taken back for canaries that appear meanwhile, and goes on after their promotion", async () => {
    const slow = { warmUpSeconds: 40 };
    const world = await withOldReplicas(slow);
    await world.clock.advance(60);
    const run = world.askFor("Drain");
    await world.clock.advance(15);
    await deploy(world, { ...slow, image: "2" }, 200);
    expect(versions(world)).toEqual([0, 0]);
    expect(world.hostsOf("web")).toContain(world.first);
    expect((await world.record()).progress.blockers).toMatchObject([{ blocker: "deployment" }]);
    world.nomad.promote(world.nomad.job("web"));
    expect((await world.ended(run)).outcome).toBe("done");
  });

  it("does not wait for a job whose downtime is accepted", async () => {
    const world = await withOldReplicas();
    await deploy(world, { image: "2" });
    world.askFor("Drain", { acceptDowntime: ["web"] });
    await world.clock.advance(120);
    expect(versions(world)).toEqual([1, 1]);
  });
});

it("a forced drain does not wait for canaries", async () => {
  const world = await withOldReplicas();
  await deploy(world, { image: "2" });
  world.cluster.aws.autoScaling.terminateInstance(world.first, true);
  await world.clock.advance(120);
  expect(world.hostsOf("web")).not.toContain(world.first);
});

it("canaries delay the replacement of a broken node only for a while, also beside a migrating disk", async () => {
  const world = new HealWorld({ instances: 3, restartHelps: false });
  const { nomad } = world.cluster;
  nomad.registerJob({ ...WEB, count: 3 });
  nomad.registerJob({ id: "cache", count: 3, disk: { sticky: true, migrate: true } });
  await world.clock.advance(60);
  await deploy({ nomad, clock: world.clock }, { count: 3, image: "2" });
  await world.fallIll(world.first, "consul");
  await world.clock.advance(2_100);
  expect((await world.record()).waiting.why).toContain("canaries are not promoted");
  await world.clock.advance(900);
  expect(world.outcomes("heal-node")).toEqual(["to-be-replaced"]);
});
