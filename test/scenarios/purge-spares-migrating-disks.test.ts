// On the pinned Nomad, the replacement of an allocation with a migrating disk never starts if the old node has been purged.
import { expect, it } from "vitest";
import { taskToken } from "../contract-suites/consul/cluster.ts";
import { HealWorld } from "../helpers/launches.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const disk = { sticky: true, migrate: true };
const DELAYED = { id: "search", restarts: { attempts: 0 }, reschedule: { delaySeconds: 600 } };

async function running(job) {
  const world = await WholeCluster.deployed(SHIPPED.production());
  const { nomad, clock } = world;
  nomad.registerJob({ disk, ...job });
  await clock.advance(120);
  const serving = () => nomad.serving(job.id, job.namespace);
  const [allocation] = serving();
  const host = world.serving().find((each) => world.nodeId(each) === allocation.nodeId);
  async function expectRepaired() {
    await clock.until(() => serving().some(({ id }) => id !== allocation.id), 15 * 60);
    await clock.until(() => !nomad.node(allocation.nodeId), 15 * 60);
  }
  return { world, nomad, clock, ec2: world.aws.ec2, allocation, host, expectRepaired };
}

async function failed(job = DELAYED) {
  const story = await running(job);
  story.nomad.failAllocation(story.allocation);
  await story.clock.advance(5);
  return story;
}

it("a service returns after its host and Nomad's leader have ended together", async () => {
  const { nomad, ec2, host, expectRepaired } = await running({ id: "search" });
  ec2.terminate(host);
  nomad.changeLeader();
  await expectRepaired();
});

it("a service returns that waited to be rescheduled when its host ended", async () => {
  const { ec2, host, expectRepaired } = await failed();
  ec2.terminate(host);
  await expectRepaired();
});

it("the failure of a job that has been scaled to zero delays no purge", async () => {
  const { nomad, clock, ec2, allocation, host } = await failed();
  nomad.registerJob({ ...DELAYED, disk, count: 0 });
  ec2.terminate(host);
  await clock.advance(120);
  expect(nomad.node(allocation.nodeId)).toBeUndefined();
});

it("a failed service returns that is run again after its host has ended", async () => {
  const { nomad, clock, ec2, host, expectRepaired } = await failed();
  nomad.stopJob("search");
  ec2.terminate(host);
  await clock.advance(120);
  nomad.registerJob({ ...DELAYED, disk });
  await expectRepaired();
});

it("a canary is no replacement", async () => {
  const job = { ...DELAYED, count: 2, canaries: 1 };
  const { nomad, clock, ec2, allocation, host } = await failed(job);
  nomad.registerJob({ ...job, disk, image: "search:2" });
  await clock.advance(30);
  ec2.terminate(host);
  await clock.advance(120);
  expect(nomad.serving("search")).toHaveLength(1);
  expect([...nomad.state.allocations.values()].filter(({ canary }) => canary)).toMatchObject([
    { clientStatus: "running" },
  ]);
  expect(nomad.node(allocation.nodeId).status).toBe("down");
});

it("a node that stays for hours blocks no drain, raises no alarm and keeps no token", async () => {
  const { world, nomad, clock, allocation, host } = await failed();
  nomad.stopJob("search");
  world.consul.createToken(taskToken({ node_id: allocation.nodeId }));
  world.ask("Replace Nodes", { nodes: [host] });
  await clock.until(() => world.aws.ec2.get(host).state === "terminated", 15 * 60);
  await clock.advance(11 * 60);
  expect(world.consul.tokens().filter(({ authMethod }) => authMethod)).toEqual([]);

  const [other] = world.serving();
  world.ask("Replace Nodes", { nodes: [other] });
  await clock.until(() => world.aws.ec2.get(other).state === "terminated", 15 * 60);
  await clock.advance(2 * 3_600);
  expect(nomad.node(allocation.nodeId).status).toBe("down");
  expect(world.mails).toEqual([]);

  nomad.registerJob({ ...DELAYED, disk });
  await clock.until(() => !nomad.node(allocation.nodeId), 75 * 60);
  expect(nomad.serving("search")).toHaveLength(1);
});

it("data that has ended with a node that stays is reported once", async () => {
  const { world, nomad, clock, ec2, allocation, host } = await running(DELAYED);
  nomad.registerJob({
    id: "notes",
    dockerVolumes: ["/srv/notes:/data"],
    onlyNodeId: allocation.nodeId,
  });
  await clock.advance(120);
  nomad.failAllocation(allocation);
  await clock.advance(5);
  nomad.stopJob("search");
  ec2.terminate(host);
  const outcomes = () => world.history(host).filter((line) => line.startsWith("finished"));
  await clock.until(() => outcomes().some((line) => line.includes("instance-gone")), 20 * 60);
  expect(nomad.node(allocation.nodeId).status).toBe("down");
  expect(outcomes().filter((line) => line.includes("notes"))).toHaveLength(1);
});

it("the old node stays while the replacement is pending, since its client may not have looked it up yet", async () => {
  const { world, nomad, clock, ec2, allocation, host, expectRepaired } = await running({
    id: "search",
  });
  const others = world
    .serving()
    .filter((each) => each !== host)
    .map((each) => world.nodeId(each));
  for (const id of others) nomad.setFault(id, { how: "download", jobs: ["search"] });
  ec2.terminate(host);
  await clock.advance(120);
  expect(nomad.node(allocation.nodeId).status).toBe("down");
  for (const id of others) nomad.setFault(id, undefined);
  await expectRepaired();
});

it.each([
  ["1.11.3", 1],
  ["2.1.1", 0],
])(
  "on Nomad %s, a disconnected replica whose host ends has %i replacements",
  async (version, count) => {
    const world = new HealWorld({ instances: 2 });
    const { nomad, aws } = world.cluster;
    nomad.state.version = version;
    const disconnect = { lostAfterSeconds: 86_400, replace: false };
    nomad.registerJob({ id: "search", disk, disconnect });
    await world.clock.advance(60);
    const [{ nodeId }] = nomad.serving("search");
    const host = world.instances.find((each) => world.node(each).id === nodeId);
    world.stop(host, "nomad");
    await world.clock.until(() => nomad.node(nodeId).status === "disconnected", 60);
    aws.ec2.terminate(host);
    await world.clock.advance(300);
    expect(nomad.serving("search").filter((each) => each.nodeId !== nodeId)).toHaveLength(count);
    expect(Boolean(nomad.node(nodeId))).toBe(count === 0);
  },
);
