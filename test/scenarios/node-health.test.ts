import { describe, expect, it } from "vitest";
import type { JobInput } from "../../local/nomad/state.ts";
import { HealWorld, Launches, startSettledSweeping } from "../helpers/launches.ts";

const HOUR = 3_600;
/** Nomad calls a silent client that runs it `disconnected` (hashicorp/nomad#12470). */
const MAY_RETURN: JobInput = {
  id: "cache",
  count: 3,
  disconnect: { lostAfterSeconds: 8 * HOUR, replace: false },
};

async function startWatched(...jobs: readonly JobInput[]): Promise<HealWorld> {
  const world = await HealWorld.atWork({ instances: 3, restartHelps: false }, ...jobs);
  await startSettledSweeping(world);
  return world;
}

const isGone = (world: HealWorld) => !world.members().includes(world.first);

it("replaces a node that stays disconnected, when its tasks have had their time to come back", async () => {
  const world = await startWatched(MAY_RETURN);
  world.stop(world.first, "nomad");
  await world.clock.advance(1_200);
  expect(world.node()?.status).toBe("disconnected");
  expect(world.members()).toContain(world.first);
  await world.until(() => isGone(world) && world.traces(world.first).length === 0, HOUR);
});

it("replaces a node that stays in initializing", async () => {
  const world = await startWatched();
  const node = world.node();
  if (!node) throw new Error("there is no node");
  world.cluster.nomad.state.updateNode(node, { status: "initializing" });
  await world.until(() => isGone(world), 2 * HOUR);
});

it("leaves no node of an instance that ended undrained while its tasks might come back", async () => {
  const world = await HealWorld.atWork({ instances: 3, hooks: [] }, MAY_RETURN);
  await startSettledSweeping(world);
  const id = world.node()?.id ?? "";
  world.stop(world.first, "nomad");
  await world.until(() => world.node()?.status === "disconnected", 60);
  world.loseEvents();
  world.cluster.aws.ec2.terminate(world.first);
  await world.until(() => !world.cluster.nomad.state.nodes.has(id), HOUR);
});

it("replaces a node whose Docker daemon stays dead, also if its agent forgets that there was one", async () => {
  const world = await startWatched();
  world.cluster.nomad.setDocker(world.node()?.id ?? "", false);
  await world.clock.advance(300);
  world.stop(world.first, "nomad");
  world.start(world.first, "nomad");
  await world.clock.advance(2);
  expect(world.node()?.drivers.docker?.detected).toBe(false);
  await world.until(() => isGone(world), 2 * HOUR);
});

it("restarts a dead Docker, and keeps the node", async () => {
  const world = await startWatched();
  world.restartHelps = true;
  world.cluster.nomad.setDocker(world.node()?.id ?? "", false);
  expect(await world.finished(world.first, 600)).toBe("recovered");
  expect(world.restarts().map(({ parameters }) => parameters.Units)).toEqual([
    ["docker consul nomad"],
  ]);
});

describe("a node whose disk is full", () => {
  async function fillDisk() {
    const world = await startWatched();
    const use = (percent, id = world.first) =>
      world.cluster.nomad.setDiskUsed(world.node(id)?.id ?? "", percent);
    use(100);
    use(96, world.instances[1]);
    await world.clock.advance(420);
    expect((await world.history()).join("\n")).toMatch(/disk-full: .*disk +100% used, 0 MB free/s);
    return { world, use };
  }

  it("is replaced, unlike one that has 2 GB left", async () => {
    const { world } = await fillDisk();
    await world.clock.advance(1_500);
    expect(world.instances.filter((id) => !world.members().includes(id))).toEqual([world.first]);
    expect(world.restarts()).toEqual([]);
  });

  it("is kept if disk space is freed in time", async () => {
    const { world, use } = await fillDisk();
    use(70);
    expect(await world.finished(world.first, 60)).toBe("recovered");
  });
});

describe("an instance goes into service only with a Docker daemon that runs", () => {
  it("if that has died since its agent started", async () => {
    const world = new Launches({ image: { readyAfterSeconds: 60 } });
    const id = world.launchOne();
    const { nomad } = world.cluster;
    const nodeOf = () => [...nomad.state.nodes.values()].find(({ name }) => name === id);
    await world.until(() => nodeOf() !== undefined, 120);
    nomad.setDocker(nodeOf()?.id ?? "", false);
    expect(await world.finished(id, 1_800)).toBe("abandoned");
    expect((await world.record(id))?.finished?.why).toContain("task driver docker is not healthy");
  });

  it("if Nomad does not detect it, and the configuration names it", async () => {
    const failure = (number: number) =>
      number === 2 ? ({ kind: "no-docker" } as const) : undefined;
    const world = new Launches({ image: { failure }, join: { drivers: ["docker"] } });
    expect(await world.finished(world.launchOne(), 1_800)).toBe("abandoned");
  });
});

it("does not call a node recovered for ever that loses its work every ten minutes", async () => {
  const world = await HealWorld.atWork(
    { instances: 3 },
    { id: "web", count: 9, stopTakesSeconds: 3 },
  );
  await startSettledSweeping(world);
  for (let times = 0; times < 36 && world.members().includes(world.first); times++) {
    world.stop(world.first, "nomad");
    await world.clock.advance(240);
    world.start(world.first, "nomad");
    await world.clock.advance(360);
  }
  expect(world.members()).not.toContain(world.first);
});

it("reports a full disk in service, and lets an instance in whose check only warns", async () => {
  const world = await startWatched();
  const [ill = "", warned = ""] = world.instances;
  const { consul } = world.cluster;
  consul.setCheck(ill, { id: "disk", status: "critical", output: "97 % of / is used" });
  consul.setCheck(warned, { id: "disk", status: "warning", output: "81 % of / is used" });
  await world.finished(ill, HOUR);
  await world.clock.advance(300);
  expect(world.outcomes("heal-node")).toEqual(["reported"]);
  expect((await world.record(ill))?.finished?.why).toMatch(/consul-critical since .*: disk$/);
  expect(world.members()).toContain(ill);

  const id = world.launchOne();
  await world.until(() => consul.nodes().some(({ name }) => name === id));
  consul.setCheck(id, { id: "disk", status: "warning", output: "81 % of / is used" });
  expect(await world.finished(id)).toBe("joined");
});
