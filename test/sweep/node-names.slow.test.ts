// The clients of an existing cluster have any name. The configuration has no `nodeNames`.
import { describe, expect, it } from "vitest";
import type { JobInput } from "../../local/nomad/state.ts";
import { AS_FOUND, attachedWorld, coverageOf } from "../helpers/attached.ts";
import { startSweeping } from "../helpers/launches.ts";
import { ask } from "../helpers/runbooks.ts";

const hostName = (address: string) => `ip-${address.replaceAll(".", "-")}`;

/** What a client registers with. Without EC2's fingerprint it has no `instanceId`. */
const CLIENTS = {
  "named after its instance": (instanceId, address) => ({ name: instanceId, instanceId, address }),
  "named after its host": (instanceId, address) => ({
    name: hostName(address),
    instanceId,
    address,
  }),
  "named after its host, without the fingerprint": (_, address) => ({
    name: hostName(address),
    address,
  }),
  "known only by its address": (_, address) => ({
    name: `worker-${address.split(".")[3]}`,
    address,
  }),
  "known only by its fingerprint": (instanceId) => ({
    name: "worker",
    instanceId,
    address: "172.17.0.1",
  }),
};

const groupOf = (client) => ({
  client: ({ id, privateIpAddress }) => ({
    ...client(id, privateIpAddress),
    hostVolumes: ["data"],
  }),
});

describe.each(Object.entries(CLIENTS))("a node that is %s", (_, client) => {
  const attached = (job: JobInput) => attachedWorld({ group: groupOf(client) }, job);

  it("is watched, and its Docker is restarted", async () => {
    const world = await attached({ id: "web", count: 3 });
    expect(coverageOf(world)).toEqual({ inService: 3, watched: 3, awaited: 0, gaps: [] });
    world.cluster.nomad.setDocker(world.node().id, false);
    await world.clock.advance(600);
    expect(world.restarts(world.first)).toHaveLength(1);
  });

  it("is kept for a stopped job's data", async () => {
    const world = await attached({ id: "db", hostVolume: "data" });
    const [host] = world.hostsOf("db");
    world.cluster.nomad.stopJob("db");
    await world.clock.advance(120);
    world.cluster.nomad.collectGarbage();
    await world.clock.advance(60);
    ask(world, "Replace Nodes", { nodes: [host] });
    await world.clock.advance(300);
    expect(world.cluster.aws.ec2.get(host).state).toBe("running");
  });

  it("uses up the disruption budget while its terminate hook drains it", async () => {
    const world = await attached({ id: "pack", type: "batch" });
    const { aws, nomad } = world.cluster;
    const [leaving] = world.hostsOf("pack");
    const other = aws.ec2.list().find(({ id }) => id !== leaving).id;
    nomad.addNode({ name: "rack" });
    aws.autoScaling.terminateInstance(leaving, true);
    await world.clock.advance(30);
    ask(world, "Drain Nodes", { nodes: [other] });
    await world.clock.advance(90);
    expect((await world.history(other)).join("\n")).toContain("budget of pool default is used up");
  });

  it.each([0, 20])(
    "does not look absent beside nodes that are named after their instances, and %i foreign ones",
    async (foreign) => {
      const world = await attachedWorld({
        others: [{ name: "more", instances: 4, ...groupOf(client) }],
      });
      for (let n = 0; n < foreign; n++) world.cluster.nomad.addNode({ name: `rack-${n}` });
      const [host] = world.hostsOf("web");
      ask(world, "Drain Nodes", { nodes: [host] });
      await world.clock.advance(300);
      expect([world.running(host).length, world.metric("HealBreakerOpen")]).toEqual([0, 0]);
    },
  );
});

it("the data of a node that is dead when Drover first sees it is recorded before healing may replace the node", async () => {
  const world = await attachedWorld(
    { group: groupOf(CLIENTS["named after its host"]), restartHelps: false, sweeps: false },
    { id: "db", hostVolume: "data" },
  );
  const [host] = world.hostsOf("db");
  world.cluster.nomad.stopJob("db");
  await world.clock.advance(60);
  world.stop(host, "nomad");
  await world.clock.advance(60);
  startSweeping(world);
  await world.clock.advance(150);
  world.cluster.nomad.collectGarbage();
  await world.clock.advance(3_600);
  expect(world.restarts(host).length).toBeGreaterThan(0);
  expect(world.ports.told.filter(({ nodeId }) => nodeId === host).at(-1)).toMatchObject({
    outcome: "reported",
    why: expect.stringContaining("it may return with the data of db in host volume data"),
  });
  expect(world.lifecycleState(host)).toBe("InService");
});

it("another network's node with the name and address of an instance does not stand in for it", async () => {
  const world = await attachedWorld({ image: { isNamedAfterHost: true } });
  const { name, address } = world.node();
  world.cluster.nomad.addNode({ name, address, instanceId: "i-0f0f0f0f0f0f0f0f0" });
  world.stop(world.first, "nomad");
  await world.clock.advance(600);
  expect(world.restarts(world.first)).toHaveLength(1);
});

describe("Consul's agents that are named after their hosts", () => {
  const start = () =>
    attachedWorld({
      image: { isNamedAfterHost: true, consul: true },
      config: { consul: AS_FOUND.consul },
      hooks: AS_FOUND.bothHooks,
    });

  it("are restarted when they fail", async () => {
    const world = await start();
    await world.cluster.killAgent(world.first, "consul");
    await world.clock.advance(600);
    expect(world.restarts(world.first)).toHaveLength(1);
  });

  it("join, and are removed with their instance", async () => {
    const world = await start();
    const id = world.launchOne();
    expect(await world.finished(id)).toBe("joined");
    for (const each of [id, world.first]) {
      const { name } = world.node(each);
      const names = () => world.cluster.consul.nodes().map((node) => node.name);
      expect(names()).toContain(name);
      await world.left(each);
      expect(names()).not.toContain(name);
    }
  });
});
