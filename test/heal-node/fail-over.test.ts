import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { volumeKey } from "../../local/nomad/volumes.ts";
import { HealWorld } from "../helpers/launches.ts";

/** The leader and the node of a replica fail together. @returns whether the replica runs elsewhere after a minute. */
async function isReplaced(fail: (world: HealWorld, id: string) => unknown, job = {}) {
  const world = new HealWorld({ instances: 3 });
  const { nomad } = world.cluster;
  nomad.registerJob({ id: "shop", count: 3, ...job });
  await world.clock.advance(60);
  const { id } = world.node();
  const elsewhere = () =>
    [...nomad.state.allocations.values()].filter(
      (each) => each.job.id === "shop" && each.nodeId !== id && each.clientStatus === "running",
    ).length;
  expect(elsewhere()).toBe(2);
  await fail(world, world.first);
  nomad.changeLeader();
  await world.clock.advance(60);
  if (world.cluster.aws.ec2.get(world.first).state === "running") world.hint(world.first);
  await world.clock.advance(60);
  return elsewhere() === 3;
}

const lose =
  (...agents) =>
  (world: HealWorld, id: string) => {
    world.stop(id, ...agents);
    world.cluster.aws.ec2.impair(id, "system");
  };

async function loseWithWriter(world: HealWorld, id: string) {
  const { nomad, aws } = world.cluster;
  const others = world.instances.filter((each) => each !== id).map((each) => world.node(each));
  nomad.state.volumes.set(volumeKey("default", "db"), {
    pluginId: "ebs",
    zone: aws.ec2.get(id).zone,
  });
  for (const node of others) nomad.writes.setEligibility(node, false);
  nomad.registerJob({ id: "ebs", type: "system", isPlugin: true });
  nomad.registerJob({ id: "db", csiVolume: "db" });
  await world.clock.advance(60);
  expect(nomad.serving("db")).toMatchObject([{ nodeId: world.node(id).id }]);
  for (const node of others) nomad.writes.setEligibility(node, true);
  lose("nomad", "consul")(world, id);
}

function loseCordoned(world: HealWorld, id: string) {
  world.cluster.nomad.writes.setEligibility(world.node(id), false);
  lose("nomad", "consul")(world, id);
}

it.each([
  ["has lost its power", lose("nomad", "consul")],
  ["is terminated", (world, id) => world.cluster.aws.ec2.terminate(id)],
])(
  "replaces the replicas of a node that %s, although Nomad's leader is new",
  async (_what, fail) => {
    expect(await isReplaced(fail)).toBe(true);
  },
);

/** A node dies together with Nomad's leader. The calls of Nomad in `failing` fail. */
async function withDeadNode(failing = new Set()) {
  const fail = () => Promise.reject(new PortError("nomad", "unavailable", "no leader"));
  const get = (nomad, name) => (failing.has(name) ? fail : nomad[name]);
  const ports = (all) => ({ ...all, nomad: new Proxy(all.nomad, { get }) });
  const world = new HealWorld({ instances: 3, ports });
  const { nomad } = world.cluster;
  await world.clock.advance(60);
  const node = world.node();
  lose("nomad", "consul")(world, world.first);
  nomad.changeLeader();
  await world.clock.advance(60);
  world.hint(world.first);
  return { world, node, failing, isPurged: () => !nomad.node(node.id) };
}

async function withCordonedNode() {
  const stage = await withDeadNode();
  await stage.world.clock.until(() => !stage.node.eligible, 60);
  return stage;
}

// test/e2e/real/purged-client.test.ts has the allocations that a real Nomad would leave pending.
it("a dead node is cordoned a second before its purge", async () => {
  const { world, isPurged } = await withCordonedNode();
  await world.clock.advance(0.9);
  expect(isPurged()).toBe(false);
  await world.clock.until(isPurged, 5);
});

it("so is a node whose instance has ended before Drover hears of it", async () => {
  const world = new HealWorld({ instances: 3, hooks: [] });
  const { nomad, aws } = world.cluster;
  await world.clock.advance(60);
  const node = world.node();
  world.cluster.aws.eventBridge.delivery = () => [200];
  aws.ec2.terminate(world.first);
  nomad.changeLeader();
  await world.clock.until(() => !node.eligible, 280);
  await world.clock.advance(0.9);
  expect(nomad.node(node.id)).toBe(node);
  await world.clock.until(() => !nomad.node(node.id), 15);
});

it("the purge follows although Nomad was unreadable after the cordon", async () => {
  const { world, failing, isPurged } = await withCordonedNode();
  failing.add("node");
  await world.clock.advance(20);
  expect(isPurged()).toBe(false);
  failing.clear();
  await world.clock.until(isPurged, 60);
});

it("the purge follows although the cordon fails", async () => {
  const { world, isPurged } = await withDeadNode(new Set(["setEligibility"]));
  await world.clock.until(isPurged, 10);
});

it("a node that returns between the cordon and the purge is eligible again", async () => {
  const { world, node, isPurged } = await withCordonedNode();
  world.cluster.aws.ec2.recover(world.first);
  world.start(world.first, "nomad", "consul");
  await world.clock.advance(120);
  expect([isPurged(), node.eligible]).toEqual([false, true]);
});

it("an operator's cordon in place of Drover's keeps the node", async () => {
  const { world, node, failing, isPurged } = await withCordonedNode();
  failing.add("purge");
  await world.clock.advance(5);
  for (const eligible of [true, false]) world.cluster.nomad.writes.setEligibility(node, eligible);
  failing.clear();
  await world.clock.advance(60);
  expect(isPurged()).toBe(false);
});

it("healing claims no cordon of a node that it has purged", async () => {
  const { world, isPurged } = await withCordonedNode();
  await world.clock.until(isPurged, 5);
  await world.clock.advance(5);
  expect((await world.record()).progress.cordoned).toBeUndefined();
});

it.each([
  ["its Consul agent is still alive", lose("nomad"), {}],
  ["its Nomad client answers", lose("consul"), {}],
  ["EC2 has no complaint", (world, id) => world.stop(id, "nomad", "consul"), {}],
  [
    "the job has a disconnect block",
    lose("nomad", "consul"),
    { disconnect: { lostAfterSeconds: 3_600 } },
  ],
  ["the job has data there", lose("nomad", "consul"), { disk: { sticky: true } }],
  ["another job there has a volume with one writer", loseWithWriter, {}],
  ["an operator has cordoned the node", loseCordoned, {}],
])("leaves a node to Nomad if %s", async (_why, fail, job) => {
  expect(await isReplaced(fail, job)).toBe(false);
});

it("replaces the instance of a purged node without waiting for the drain's deadline", async () => {
  const world = new HealWorld({ instances: 10, heal: { toleranceSeconds: 60 } });
  world.cluster.nomad.registerJob({ id: "shop", count: 10 });
  await world.clock.advance(60);
  lose("nomad", "consul")(world, world.first);
  world.cluster.nomad.changeLeader();
  await world.clock.advance(60);
  world.hint(world.first);
  await world.replaced(world.first, 600);
  expect((await world.history()).join()).toContain("so that its allocations are replaced now");
  expect(await world.finished(world.first, 300)).toBe("drained");
});

// A node is unreachable for two minutes, just when Nomad elects a leader, which would wait five minutes for it.
// Drover leaves such a node alone for a sticky disk. A disk with `migrate = true` is data, too: it can't be copied from a
// purged node, so the job starts on an empty folder, and the returning client deletes the old one.
it.each([
  ["control: a sticky disk", { sticky: true }],
  ["a migrating disk", { sticky: true, migrate: true }],
])("%s survives a short failure of its node", async (_, disk) => {
  const world = new HealWorld({ instances: 3 });
  const { nomad, aws } = world.cluster;
  nomad.registerJob({ id: "db", count: 1, disk });
  await world.clock.advance(60);
  const [holder] = world.hostsOf("db");
  const [{ id }] = nomad.serving("db");

  world.stop(holder, "nomad", "consul");
  aws.ec2.impair(holder, "system");
  nomad.changeLeader();
  await world.clock.advance(60);
  world.hint(holder);
  await world.clock.advance(60);
  aws.ec2.recover(holder);
  world.start(holder, "nomad", "consul");
  await world.clock.advance(120);

  const history = (await world.history(holder)).join("\n");
  expect(
    nomad.disksLeftBehind().map(({ job }) => job.id),
    history,
  ).toEqual([]);
  expect(nomad.serving("db").map((each) => each.id)).toEqual([id]);
});

// Drover gives Prometheus's data up. But on the pinned Nomad, its replacement could not start after a purge.
it("leaves the node of the platform's Prometheus to Nomad, which then replaces it", async () => {
  const world = new HealWorld({ instances: 3 });
  const { nomad } = world.cluster;
  nomad.registerJob({
    id: "prometheus",
    namespace: "platform",
    disk: { sticky: true, migrate: true },
  });
  await world.clock.advance(60);
  const [{ nodeId }] = nomad.serving("prometheus", "platform");
  const holder = world.instances.find((each) => world.node(each).id === nodeId);
  lose("nomad", "consul")(world, holder);
  nomad.changeLeader();
  await world.clock.advance(60);
  world.hint(holder);
  await world.clock.advance(360);
  const elsewhere = nomad
    .serving("prometheus", "platform")
    .filter((each) => each.nodeId !== nodeId);
  expect(elsewhere).toHaveLength(1);
});
