// Rolls of a group as `drover init` leaves it, whose instances are in service while they boot.
import { expect, it } from "vitest";
import { CODES, NODE_RECORD_SORT_KEY, nodePartition } from "../../core/contracts/stored/table.ts";
import { AS_FOUND } from "../helpers/attached.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { NO_NOMAD } from "../helpers/incidents.ts";
import { LAUNCH_HOOK } from "../helpers/launches.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const JOBS = ["a", "b", "c"];

/** Three nodes with a probe and single replicas, whose launch template has changed to an image with these differences. */
async function outdated(changes: object, group = {}) {
  const image = { ...AS_FOUND.image, isNamedAfterHost: true, hasProbe: false };
  const edit = (file: string) =>
    withHealing(file.replace("enabled: false", "probeJob: { id: probe }\n      $&"));
  const world = await observedCluster({ group: { maxSize: 8, image, ...group }, edit });
  const { nomad, cluster, clock } = world;
  nomad.state.namespaces.add("drover-probe");
  nomad.registerJob({
    id: "probe",
    namespace: "drover-probe",
    type: "batch",
    parameterized: true,
    runsSeconds: 5,
  });
  for (const id of JOBS) nomad.registerJob({ id, count: 1, check: true });
  await clock.advance(60);
  cluster.releaseImage("clients", { ...image, ...changes });
  return {
    ...world,
    replicas: () => JOBS.flatMap((job) => nomad.serving(job).map(({ id }) => id)),
    roll: async (seconds: number, more = {}) =>
      (await world.run("Roll Group", { group: "clients", ...more }, seconds)).finished,
  };
}

it.each(gateRow([150, 30]))(
  "a roll of machines that boot in %i s raises no alarm",
  async (bootSeconds) => {
    const { roll, alarms } = await outdated({ bootSeconds });
    expect(await roll(1_800)).toMatchObject({ outcome: "done" });
    expect(alarms()).toEqual([]);
  },
);

/** A roll whose first new node has just registered. */
async function onTrial(settle: string) {
  const world = await outdated({});
  const { nomad, clock, table } = world;
  const old = new Set(nomad.state.nodes.keys());
  const findNew = () => [...nomad.state.nodes.values()].find(({ id }) => !old.has(id));
  await world.run("Roll Group", { group: "clients", settle }, 0);
  await clock.until(() => findNew() !== undefined, 300);
  const node = findNew();
  const id = node.attributes["unique.platform.aws.instance-id"];
  const run = () => table.items().find(({ runbook }) => runbook === "Roll Group");
  const record = () => table.get({ pk: nodePartition(id), sk: NODE_RECORD_SORT_KEY });
  const isHealing = () => record()?.flow === "heal-node" && !record().finished;
  return {
    ...{ ...world, id, node, run },
    /** Has Nomad list the new node with this status until healing has seen that once. */
    async show(status: string) {
      await clock.until(() => node.status === "ready" && !isHealing(), 120);
      node.status = status;
      await clock.until(() => isHealing() && record().progress.heal?.condition !== undefined, 120);
      node.status = "ready";
    },
    async ended(seconds: number) {
      await clock.until(() => run().finished !== undefined, seconds);
      return run().finished;
    },
  };
}

it("a new node that the sweep sees while it is initializing does not stop the roll", async () => {
  const { show, ended, alarms } = await onTrial("1m");
  await show("initializing");
  expect(await ended(1_800)).toMatchObject({ outcome: "done" });
  expect(alarms()).toEqual([]);
});

it("a new node that has been healthy stops the trial with a fault that is too short to be confirmed", async () => {
  const { clock, id, run, show, ended } = await onTrial("10m");
  await clock.until(() => run().waiting?.code === CODES.settling, 600);
  await show("down");
  const { outcome, why } = await ended(600);
  expect([outcome, why]).toEqual(["stopped", expect.stringContaining(`${id} is not healthy`)]);
});

it("a new node that stays initializing stops the roll when healing has confirmed that", async () => {
  const { clock, node, run } = await onTrial("10m");
  await clock.until(() => node.status === "ready", 120);
  node.status = "initializing";
  await clock.until(() => run().stopped !== undefined, 180);
  expect(run().stopped.why).toContain("is not healthy");
});

it.each(
  gateRow([
    ["without", false],
    ["with", true],
  ]),
)("%s a launch hook, an image that starts no task restarts no service", async (_, hasHook) => {
  const { aws, roll, replicas } = await outdated({
    failure: { kind: "tasks-fail", how: "driver" },
  });
  if (hasHook) aws.autoScaling.putHook("clients", LAUNCH_HOOK);
  const before = replicas();
  expect(await roll(900)).toMatchObject({ outcome: "stopped" });
  expect(replicas()).toEqual(before);
});

outsideGate(() => {
  it("a group with a node in each zone gives its extra instance back without draining a new node", async () => {
    const { aws, roll } = await outdated(
      {},
      { maxSize: 4, zones: ["a", "b", "c"].map((zone) => `eu-central-1${zone}`) },
    );
    let launches = 0;
    aws.ec2.onStateChange(({ state }) => {
      if (state === "running") launches += 1;
    });
    expect(await roll(2_400)).toMatchObject({ outcome: "done" });
    expect(launches).toBe(3);
  });

  it("an image without Nomad stops the roll, however short its trial is", async () => {
    const { roll, replicas } = await outdated(NO_NOMAD);
    const before = replicas();
    expect(await roll(3_000, { settle: "10s" })).toMatchObject({ outcome: "stopped" });
    expect(replicas()).toEqual(before);
  });

  it("an instance that EC2 grants late has its time to boot", async () => {
    const { aws, clock, roll } = await outdated({});
    aws.autoScaling.setLacksCapacity("clients");
    clock.in(800, () => aws.autoScaling.setLacksCapacity("clients", false));
    expect(await roll(3_000)).toMatchObject({ outcome: "done" });
  });

  it("a roll does not wait for nodes that name no instance", async () => {
    const { nomad, roll } = await outdated({});
    const forget = (node) => {
      delete node.attributes["unique.platform.aws.instance-id"];
      delete node.meta.instance_id;
    };
    nomad.state.nodes.forEach(forget);
    nomad.onChange(({ kind, node }) => kind === "node" && forget(node));
    expect(await roll(850, { settle: "10s" })).toMatchObject({ outcome: "done" });
  });
});
