import { expect, it } from "vitest";
import { HealWorld, startSweeping } from "../helpers/launches.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

/** The only copy of a service runs on a living node that does not heal. */
async function failing(job) {
  const world = new HealWorld({
    instances: 3,
    restartHelps: false,
    drain: { timeoutSeconds: 300 },
  });
  const { nomad, aws } = world.cluster;
  for (const id of world.instances)
    nomad.state.updateNode(world.node(id), { hostVolumes: ["data"] });
  await world.startWork({ id: "shop", check: true, ...job });
  const [host] = world.hostsOf("shop");
  aws.autoScaling.suspendProcesses(GROUP, ["Launch"]);
  startSweeping(world);
  aws.ec2.impair(host, "attachedEbs");
  await world.until(async () => (await world.record(host))?.waiting?.step === "replace", 7_200);
  await world.clock.advance(400);
  aws.autoScaling.resumeProcesses(GROUP, ["Launch"]);
  return { world, host };
}

it("a service delays the replacement by the time of a drain, whatever was waited for before", async () => {
  const { world, host } = await failing({});
  await world.clock.advance(250);
  expect(world.hostsOf("shop")).toEqual([host]);
  await world.clock.advance(350);
  expect(world.hostsOf("shop")).not.toContain(host);
});

it.each([{ hostVolume: "data" }, { disk: { sticky: true } }])(
  "the only data of a service keeps the node, even if its checks fail: %j",
  async (job) => {
    const { world, host } = await failing(job);
    world.cluster.nomad.setFailing(world.cluster.nomad.serving("shop")[0]);
    await world.clock.advance(600);
    expect((await world.record(host)).waiting.why).toContain(
      "shop (group g) would leave its data behind",
    );
    expect(world.hostsOf("shop")).toEqual([host]);
  },
);

it("the data of one replica does not keep a failing node, if its job gives it up", async () => {
  const meta = { drover_leave_data: "true" };
  const { world, host } = await failing({ count: 2, hostVolume: "data", meta });
  await world.clock.advance(120);
  expect(world.hostsOf("shop")).not.toContain(host);
});

it("an empty node stays until its disk is copied, even if that takes longer than a drain", async () => {
  const disk = { migrate: true, sticky: true, copySeconds: 400 };
  const { world, host } = await failing({ count: 2, disk });
  await world.until(() => world.cluster.aws.ec2.find(host).state !== "running", 7_200);
  expect(world.cluster.nomad.disksLeftBehind()).toEqual([]);
});

it("a drain that healing has interrupted still names what it did to jobs before", async () => {
  const world = new HealWorld({
    instances: 3,
    config: { runbooks: { principals: ["arn:aws:iam::111111111111:root"] } },
  });
  const { autoScaling } = world.cluster.aws;
  startRunbooks(world);
  await world.startWork({ id: "search", count: 3, disk: { sticky: true } });
  const askFor = (runbook) =>
    ask(world, runbook, { nodes: [world.first], acceptDataLoss: ["search"] });
  askFor("Drain Nodes");
  await world.until(async () => (await world.record())?.progress.keptUntil !== undefined);
  // The next request is blocked, so the node is eligible again and healing goes first.
  autoScaling.suspendProcesses(GROUP, ["Launch"]);
  askFor("Replace Nodes");
  await world.until(() => world.node().eligible, 120);
  await world.fallIll(world.first, "nomad");
  await world.until(() => world.outcomes("heal-node").includes("recovered"), 1_800);
  autoScaling.resumeProcesses(GROUP, ["Launch"]);

  await world.finished();
  expect((await world.record()).finished.why).toContain("not copied: search (accepted)");
});
