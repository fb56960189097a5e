import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { type HealOptions, HealWorld } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

const HOUR = 3_600;

const untilTrial = (count) =>
  expect.stringMatching(`^${count}; the breaker lets one node through at `);

/** Drover's limits show only while Auto Scaling does not replace an impaired instance itself. */
const SLOW_HEALTH_CHECK = { aws: { autoScaling: { impairedSeconds: HOUR } } };

/** Nothing was restarted or replaced, whatever is known of nodes. */
function expectUntouched(world: HealWorld): void {
  expect(world.members().toSorted()).toEqual(world.instances.toSorted());
  for (const id of world.instances) expect(world.lifecycleState(id)).toBe("InService");
  expect(world.restarts()).toHaveLength(0);
  expect(world.metric(METRICS.healReplaced)).toBe(0);
}

describe("too many are unhealthy at once: it is not the nodes", () => {
  it("nothing is restarted or replaced in a zone's outage, and all goes on when it is over", async () => {
    const world = await HealWorld.atWork({ instances: 9, group: { zones: ["a", "b", "c"] } });
    const { ec2 } = world.cluster.aws;
    const zone = world.instances.filter((id) => ec2.get(id).zone === "a");
    for (const id of zone) world.stop(id, "nomad", "consul");
    await world.clock.advance(60);
    for (const id of zone) world.hint(id);
    await world.clock.advance(1_200);
    expect(zone).toHaveLength(3);
    expectUntouched(world);
    expect(world.metric(METRICS.healBreakerOpen)).toBeGreaterThan(0);
    expect((await world.record(zone[0]))?.waiting).toMatchObject({
      why: "too many nodes of pool default are unhealthy at once: the network or the servers are the likely cause",
      detail: untilTrial("3 of 9 nodes; the limit is 1"),
    });
    for (const id of zone) world.start(id, "nomad", "consul");
    await world.clock.advance(300);
    expect(world.outcomes("heal-node")).toEqual(["recovered", "recovered", "recovered"]);
    expectUntouched(world);
  });

  it.each<[string, HealOptions]>([
    ["instances", {}],
    [
      "hosts",
      {
        config: { nodeNames: "host-name" },
        group: {
          client: ({ id, privateDnsName }) => ({
            instanceId: id,
            name: privateDnsName.split(".")[0] ?? "",
          }),
        },
      },
    ],
  ])(
    "counts nodes that Nomad knows no more, where they are called like their %s",
    async (_, options) => {
      const world = new HealWorld({ restartHelps: false, ...options });
      const missing = world.instances.slice(0, 3);
      for (const id of missing) world.loseNode(id);
      for (const id of missing) world.hint(id);
      await world.clock.advance(1_200);
      expectUntouched(world);
      expect(world.metric(METRICS.healBreakerOpen)).toBeGreaterThan(0);
      expect((await world.record())?.waiting?.detail).toEqual(
        untilTrial("3 of 10 nodes; the limit is 2"),
      );
    },
  );

  it("does not count the nodes of instances that have ended", async () => {
    const aws = { clientIntroduction: { enforcement: "none" } } as const;
    const world = await HealWorld.atWork({ restartHelps: false, aws });
    const { nomad } = world.cluster;
    const ended = ["i-0aaaaaaa", "i-0bbbbbbb", "i-0ccccccc"];
    const nodes = ended.map((id) => nomad.addNode({ instanceId: id, name: id }));
    await world.clock.advance(30);
    for (const { id } of nodes) nomad.stopAgent(id);
    await world.fallIll(world.first, "nomad");
    await world.replaced(world.first, HOUR);
  });

  it("counts machines whose status checks fail, once each", async () => {
    const world = await HealWorld.atWork(SLOW_HEALTH_CHECK);
    const [first = "", second = "", third = ""] = world.instances;
    for (const id of [first, second, third]) world.cluster.aws.ec2.impair(id, "system");
    await world.kill(third, "nomad");
    world.hint(first);
    await world.clock.advance(900);
    expectUntouched(world);
    expect((await world.record(first))?.waiting?.detail).toEqual(
      untilTrial("3 of 10 nodes; the limit is 2"),
    );
    world.start(third, "nomad");
    world.cluster.aws.ec2.recover(third);
    await world.replaced(first);
    expect(world.members()).toContain(second);
  });

  it("nothing is restarted or replaced while Consul is partitioned", async () => {
    const world = new HealWorld({ heal: { softToleranceSeconds: 600 } });
    const cutOff = world.instances.slice(0, 4);
    for (const id of cutOff) await world.kill(id, "consul");
    for (const id of cutOff) world.hint(id);
    await world.clock.advance(900);
    expectUntouched(world);
    expect(world.metric(METRICS.healBreakerOpen)).toBeGreaterThan(0);
    for (const id of cutOff) world.start(id, "consul");
    await world.clock.advance(300);
    expect(world.outcomes("heal-node")).toEqual(Array(4).fill("recovered"));
  });

  it("counts nodes whose Docker daemon is dead, and holds their replacement", async () => {
    const world = new HealWorld({ heal: { softToleranceSeconds: 600 } });
    for (const id of world.instances.slice(0, 4)) {
      world.cluster.nomad.setDocker(world.node(id)?.id ?? "", false);
    }
    await world.clock.advance(60);
    world.cluster.aws.runCommand.execute = () => ({ exitStatus: 1, output: "" });
    world.hint(world.first);
    await world.clock.advance(400);
    expect(world.metric(METRICS.healBreakerOpen)).toBeGreaterThan(0);
    await world.clock.advance(1_390);
    expect(world.restarts()).toMatchObject([{ parameters: { Units: ["docker consul nomad"] } }]);
    expect([world.lifecycleState(world.first), world.metric(METRICS.healReplaced)]).toEqual([
      "InService",
      0,
    ]);
    expect((await world.record())?.waiting?.detail).toEqual(
      untilTrial("4 of 10 nodes; the limit is 2"),
    );
  });

  it("does not remember it against the nodes", async () => {
    const world = new HealWorld({ instances: 2 });
    const { nomad } = world.cluster;
    for (let times = 0; times < 7; times++) {
      for (const id of world.instances) nomad.stopAgent(world.cluster.nodeId(id));
      await world.clock.advance(60);
      for (const id of world.instances) world.hint(id);
      await world.clock.advance(300);
      for (const id of world.instances) nomad.startAgent(world.cluster.nodeId(id));
      await world.clock.advance(600);
    }
    expect(world.outcomes("heal-node")).toEqual(Array(14).fill("recovered"));
    expectUntouched(world);
  });

  it("counts those of the pool that the nodes are in", async () => {
    const world = new HealWorld({ group: { image: { nodePool: "gpu" } } });
    const ill = world.instances.slice(0, 4);
    for (const id of ill) await world.kill(id, "nomad");
    expect(world.node()?.nodePool).toBe("gpu");
    for (const id of ill) world.hint(id);
    await world.clock.advance(900);
    expectUntouched(world);
  });
});

it("replaces no more nodes within the window once too many were replaced", async () => {
  const window = { replacements: 2, windowSeconds: HOUR };
  const world = new HealWorld({ restartHelps: false, heal: { breaker: window } });
  const [first = "", second = "", third = ""] = world.instances;
  for (const id of [first, second]) {
    await world.fallIll(id, "nomad");
    await world.until(() => !world.members().includes(id), 1_500);
  }
  await world.fallIll(third, "nomad");
  await world.clock.advance(900);
  expect(world.lifecycleState(third)).toBe("InService");
  expect((await world.record(third))?.waiting?.why).toContain(
    "the breaker of group nomad-clients is open: 2 nodes",
  );
  expect(world.metric(METRICS.healBreakerOpen)).toBeGreaterThan(0);
  expect(world.metric(METRICS.healReplaced)).toBe(2);
  await world.until(() => !world.members().includes(third), HOUR);
  await world.until(() => world.serving().length === 10, 600);
});

describe("Nomad's servers", () => {
  // One that leads again may have forgotten who is silent.
  it.each([3, 1])(
    "conclude nothing from silence just after an election among %i",
    async (nomadServers) => {
      const world = new HealWorld({ aws: { nomadServers }, restartHelps: false });
      await world.fallIll(world.first, "nomad");
      await world.clock.advance(590);
      world.cluster.nomad.changeLeader();
      await world.clock.advance(290);
      expect(world.lifecycleState()).toBe("InService");
      expect(world.metric(METRICS.healReplaced)).toBe(0);
      expect((await world.record())?.waiting?.why).toContain("Nomad has a new leader");
      await world.replaced();
    },
  );

  it("are reported by healing itself, which requests no drain, if they are clients too", async () => {
    const world = new HealWorld({ restartHelps: false, heal: { toleranceSeconds: 60 } });
    const { nomad, aws } = world.cluster;
    const address = `${aws.ec2.get(world.first).privateIpAddress}:4647`;
    Object.assign(nomad.servers.all[0], { address });
    await world.fallIll(world.first, "nomad");
    await world.until(() => world.outcomes("heal-node").length > 0, 900);
    expect(world.outcomes("heal-node")).toEqual(["reported"]);
    expect((await world.record()).finished.why).toContain("is also a Nomad server");
    expect(world.metric(METRICS.healReplaced)).toBe(0);
  });

  it("block a node's replacement while they have no leader", async () => {
    const world = new HealWorld(SLOW_HEALTH_CHECK);
    const { nomad, aws } = world.cluster;
    aws.ec2.impair(world.first, "system");
    world.hint(world.first);
    await world.clock.advance(300);
    nomad.faults.set("no-leader");
    await world.clock.advance(900);
    expectUntouched(world);
    nomad.faults.clear();
    await world.replaced();
  });

  it("block a node's replacement while too few of them are healthy", async () => {
    const world = new HealWorld({ aws: { nomadServers: 3 }, restartHelps: false });
    const { servers } = world.cluster.nomad;
    await world.kill(world.first, "nomad");
    const [, second, third] = servers.all;
    for (const server of [second, third]) servers.setHealthy(server?.name ?? "", false);
    world.hint(world.first);
    await world.clock.advance(900);
    expectUntouched(world);
    expect((await world.record())?.waiting?.why).toContain("have no quorum");
    for (const server of [second, third]) servers.setHealthy(server?.name ?? "", true);
    await world.replaced();
  });
});

describe("what ends a node ends its healing", () => {
  it("a Spot warning, which has two minutes and waits for no budget", async () => {
    const world = await HealWorld.atWork({ group: { template: { spot: true } } });
    const { aws } = world.cluster;
    aws.ec2.impair(world.first, "attachedEbs");
    world.hint(world.first);
    await world.clock.advance(300);
    aws.ec2.interruptSpot(world.first);
    await world.until(() => world.running().length === 0, 110);
    expect(await world.record()).toMatchObject({ flow: "drain-client" });
    expect(world.cluster.killed).toEqual([]);
    expect(await world.finished(world.first)).toBe("drained");
    expect(world.traces(world.first)).toEqual([]);
    expect(world.outcomes("heal-node")).toEqual([]);
  });

  it("a Spot warning, which takes over what was handed over, with its slot", async () => {
    const world = new HealWorld({ ...SLOW_HEALTH_CHECK, group: { template: { spot: true } } });
    world.cluster.nomad.registerJob({ id: "slow", type: "system", stopTakesSeconds: 90 });
    await world.clock.advance(20);
    const { aws } = world.cluster;
    aws.ec2.impair(world.first, "system");
    world.hint(world.first);
    await world.until(() => world.node()?.drain !== null, 900);
    expect(world.ports.budget.holders("default")).toHaveLength(1);
    aws.ec2.interruptSpot(world.first);
    expect(await world.finished(world.first, 600)).toBe("drained");
    const reasons = (await world.record())?.intents.map(({ reason }) => reason);
    expect(reasons?.slice(0, 2)).toEqual(["replace", "spot-interruption"]);
    expect(world.ports.budget.holders("default")).toEqual([]);
    expect(world.cluster.killed).toEqual([]);
  });
});

describe("an operator", () => {
  it("pauses it: nothing is done, and then it goes on", async () => {
    const world = new HealWorld();
    await world.fallIll(world.first, "nomad");
    await world.clock.advance(10);
    world.control.turn("pause");
    await world.clock.advance(3_600);
    expect(world.restarts()).toEqual([]);
    expect(world.lifecycleState()).toBe("InService");
    world.control.turn("act");
    expect(await world.finished(world.first, 300)).toBe("recovered");
    expect(world.restarts()).toHaveLength(1);
  });

  it("takes the instance out of service: others look after it", async () => {
    const world = new HealWorld({ restartHelps: false });
    const { autoScaling } = world.cluster.aws;
    autoScaling.putWarmPool(GROUP, { maxPreparedCapacity: world.instances.length });
    await world.fallIll(world.first, "nomad");
    await world.clock.advance(300);
    autoScaling.moveToWarmPool(world.first);
    // Consul has not failed the agent yet, so the clean-up watches its catalog for 75 s.
    expect(await world.finished(world.first, 120)).toBe("warmed");
  });

  it("is notified that a node was not replaced, when the replacement has been blocked for too long", async () => {
    const world = new HealWorld({
      restartHelps: false,
      policies: { events: { patienceSeconds: 900 } },
    });
    world.cluster.aws.autoScaling.suspendProcesses(GROUP, ["Launch"]);
    await world.kill(world.first, "nomad");
    expect(await world.healed(world.first, 3_600)).toBe("held-off");
    expect((await world.record())?.finished?.why).toMatch(
      /nomad-down since .*a restart of its agents has not helped; it was not replaced in time; last wait: .*Launch/,
    );
    expect(world.metric(METRICS.heldOff)).toBe(1);
    expect(world.ports.budget.holders("default")).toEqual([]);
  });
});

it("Auto Scaling replaces an impaired instance in spite of its protection and the policy, and Drover drains it", async () => {
  const world = await HealWorld.atWork(
    { instances: 3, heal: { replace: false } },
    { id: "web", count: 3 },
  );
  const { ec2, autoScaling } = world.cluster.aws;
  autoScaling.findMember(world.first).protectedFromScaleIn = true;
  ec2.impair(world.first, "instance");
  world.hint(world.first);
  await world.until(() => world.letGoAt() !== undefined, 900);
  expect(await world.finished()).toBe("drained");
});
