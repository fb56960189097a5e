import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { selectNewHints } from "../../lambdas/sweep/hints.ts";
import { expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { HealWorld, Launches, startSettledSweeping, startSweeping } from "../helpers/launches.ts";
import { GROUP, Scenario, type ScenarioOptions } from "../helpers/scenario.ts";

describe("an instance that is gone", () => {
  it("has its node purged from Nomad after a second look", async () => {
    // While Auto Scaling lists the instance as terminating, that is the second source.
    const aws = { autoScaling: { listsTerminatedSeconds: 0 } };
    const scenario = await Scenario.atWork({ group: { hooks: [] }, aws });
    await startSettledSweeping(scenario);
    scenario.loseEvents();
    scenario.scaleIn();
    await scenario.until(() => scenario.node() === undefined, 300);

    expect(await scenario.finished()).toBe("instance-gone");
    expect(await scenario.history()).toContainEqual(expect.stringContaining("Drover asks again"));
    expectQueuesEmpty(scenario);
  });

  it("is found, too, when EC2 has forgotten it and only Consul knows its group", async () => {
    const scenario = new Launches({ hooks: [] });
    const id = scenario.first;
    await scenario.startWork();
    const { consul, aws } = scenario.cluster;
    consul.stopAgent(id);
    consul.catalog.register({
      name: `of-${id}`,
      address: "10.9.9.9",
      meta: { instance_id: id, group: GROUP },
    });
    scenario.loseEvents();
    scenario.scaleIn(id);
    await scenario.clock.advance(2 * 3_600);
    expect(aws.ec2.find(id)).toBeUndefined();
    startSweeping(scenario);
    await scenario.until(() => !scenario.traces(id).includes("a Nomad node"), 900);

    expect(await scenario.finished(id)).toBe("instance-gone");
  });

  it("is only logged when EC2 does not know the instance, which may belong to another account", async () => {
    const scenario = new Scenario();
    const { nomad } = scenario.cluster;
    const instanceId = "i-0e0e0e0e0e0e0e0e0";
    const sameZone = { "platform.aws.placement.availability-zone": "eu-central-1a" };
    const node = nomad.addNode({ instanceId, name: instanceId, attributes: sameZone });
    await scenario.clock.advance(30);
    const sweeping = await startSettledSweeping(scenario);
    nomad.stopAgent(node.id);
    await scenario.clock.advance(600);

    expect(nomad.node(node.id)?.status).toBe("down");
    expect(sweeping.sent).toEqual([]);
    expect(await scenario.record(instanceId)).toBeUndefined();
    expect(sweeping.log).toContainEqual(expect.stringContaining(instanceId));
  });

  it("is left in Consul's catalog when somebody has announced it from elsewhere", async () => {
    const scenario = new Launches();
    const { consul } = scenario.cluster;
    const external = { "external-node": "true", instance_id: "i-0b0b0b0b0b0b0b0b0" };
    consul.catalog.register({ name: "printer", address: "10.9.9.9", meta: external });
    const sweeping = await startSettledSweeping(scenario);

    expect(consul.nodes().map(({ name }) => name)).toContain("printer");
    expect(sweeping.sent).toEqual([]);
  });
});

describe("an instance that serves and is not well", () => {
  it.each(["nomad", "consul"] as const)(
    "goes to heal-node when its %s agent is down",
    async (agent) => {
      const world = await HealWorld.atWork();
      const sweeping = await startSettledSweeping(world);
      world.stop(world.first, agent);
      await world.until(async () => (await world.record()) !== undefined, 120);

      const found = expect.stringMatching(new RegExp(agent, "i"));
      expect(await world.record()).toMatchObject({ flow: "heal-node", intents: [{ found }] });
      expect(await world.finished()).toBe("recovered");
      await world.clock.advance(300);
      expect(sweeping.sent).toHaveLength(1);
    },
  );

  it.each([
    ["of it", ["i-0c0c0c0c", "i-0d0d0d0d"]],
    ["at all", ["i-0c0c0c0c"]],
  ])("goes to heal-node when Nomad has had no node %s for ten minutes", async (_, instances) => {
    const scenario = new Scenario({ group: { instances, withoutNode: ["i-0c0c0c0c"] } });
    startSweeping(scenario);
    await scenario.clock.advance(600);
    expect(await scenario.record()).toBeUndefined();
    await scenario.clock.advance(120);

    expect(await scenario.record()).toMatchObject({ flow: "heal-node" });
    expect(await scenario.record("i-0d0d0d0d")).toBeUndefined();
  });

  it("is found by its host's name where agents join under that", async () => {
    const world = new Scenario({
      config: { nodeNames: "host-name" },
      group: { client: ({ privateDnsName }) => ({ name: privateDnsName.split(".")[0] ?? "" }) },
    });
    const sweeping = await startSettledSweeping(world);
    world.cluster.nomad.stopAgent(world.cluster.nodeId(world.first));
    await world.until(async () => (await world.record()) !== undefined, 120);

    expect(sweeping.sent).toHaveLength(1);
    expect(await world.record()).toMatchObject({ flow: "heal-node" });
  });
});

describe("work that nobody has ended", () => {
  it("an instance that is retained is reported once", async () => {
    const scenario = await Scenario.atWork({ group: { retainOnAbandon: true } });
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    const { autoScaling } = scenario.cluster.aws;
    scenario.scaleIn();
    await scenario.clock.advance(5);
    autoScaling.complete(
      { group: GROUP, hook: "drover-terminate", instanceId: scenario.first, token: undefined },
      "ABANDON",
    );
    await scenario.clock.advance(5);
    expect(scenario.lifecycleState()).toBe("Terminating:Retained");
    await scenario.clock.advance(600);

    expect((await scenario.record())?.finished?.outcome).toBe("reported");
    expect(scenario.running()).toEqual([]);
    expect(scenario.metric(METRICS.retained)).toBe(1);
    expect(sweeping.sent).toHaveLength(1);
  });

  it("a node that an operator has cordoned long after Drover's drain is the operator's", async () => {
    const scenario = await Scenario.atWork({
      policies: { events: { rebalance: "drain", leftOver: "replace" } },
      group: { template: { spot: true } },
    });
    scenario.cluster.aws.ec2.recommendRebalance(scenario.first);
    expect(await scenario.finished()).toBe("drained");
    const { writes } = scenario.cluster.nomad;
    const setEligibility = (eligible: boolean) => {
      const node = scenario.node();
      if (node) writes.setEligibility(node, eligible);
    };
    setEligibility(true);
    await scenario.clock.advance(24 * 3_600);
    setEligibility(false);
    const sweeping = startSweeping(scenario);
    await scenario.clock.advance(3_600);

    expect(scenario.lifecycleState()).toBe("InService");
    expect(scenario.node()?.eligible).toBe(false);
    expect(sweeping.sent).toEqual([]);
  });

  it("a raft voter without an instance is reported once", async () => {
    const scenario = new Scenario();
    const { ec2 } = scenario.cluster.aws;
    const machines = [ec2.run(), ec2.run(), ec2.run()];
    const servers = machines.map(({ privateIpAddress }, n) => ({
      name: `server-${n}.global`,
      address: `${privateIpAddress}:4647`,
      healthy: true,
      voter: true,
      leader: n === 0,
      term: 2,
    }));
    const sweeping = startSweeping(scenario, (ports) => ({
      ...ports,
      nomad: { ...ports.nomad, servers: async () => servers },
    }));
    await scenario.clock.advance(120);
    ec2.terminate(machines[2]?.id ?? "");
    // News of an instance refresh start a sweep at once.
    for (const stage of ["Started", "Succeeded"]) {
      scenario.cluster.aws.eventBridge.emit({
        source: "aws.autoscaling",
        detailType: `EC2 Auto Scaling Instance Refresh ${stage}`,
        detail: { InstanceRefreshId: "refresh-1", AutoScalingGroupName: GROUP },
      });
      await scenario.clock.advance(5);
    }
    await scenario.clock.advance(45);
    // Autopilot may be about to take it out.
    expect(scenario.ports.findings).toEqual([]);
    await scenario.clock.advance(300);

    expect(scenario.ports.findings).toMatchObject([
      { finding: "raft-voter-without-instance", why: expect.stringContaining("server-2") },
    ]);
    expect(sweeping.metric(METRICS.voterWithoutInstance)).toBeGreaterThan(1);
  });
});

const SPOT: ScenarioOptions = { group: { template: { spot: true }, hooks: [] } };

/** Lets time pass until Drover works on the first instance. @returns after how many seconds. */
async function untilNoticed(scenario: Scenario): Promise<number> {
  const from = scenario.clock.now().getTime();
  await scenario.until(async () => (await scenario.record()) !== undefined, 600);
  return (scenario.clock.now().getTime() - from) / 1_000;
}

describe("a change whose event got lost is found within a minute", () => {
  it("EC2 takes a Spot instance back: it is empty before the two minutes are over", async () => {
    const scenario = await Scenario.atWork(SPOT);
    startSweeping(scenario);
    scenario.loseEvents();
    const warnedAt = scenario.clock.now().getTime();
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);

    expect(await untilNoticed(scenario)).toBeLessThanOrEqual(60);
    expect((await scenario.record())?.deadlineAt.getTime()).toBe(warnedAt + 120_000);
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.node()).toBeUndefined();
    expectQueuesEmpty(scenario);
  });

  it.each(["terminate", "stop"] as const)("somebody has an instance in service %s", async (end) => {
    const scenario = await Scenario.atWork({ aws: { autoScaling: { healthCheckSeconds: 600 } } });
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    scenario.cluster.aws.ec2[end](scenario.first);

    expect(await untilNoticed(scenario)).toBeLessThanOrEqual(60);
    if (end === "stop") {
      await scenario.clock.advance(300);
      expect(sweeping.sent).toHaveLength(1);
      return;
    }
    await scenario.finished();
    expect(scenario.node()).toBeUndefined();
    expectQueuesEmpty(scenario);
  });

  it("EC2 has scheduled a retirement: the instance is replaced in time, once", async () => {
    const scenario = await Scenario.atWork({ aws: { autoScaling: { healthCheckSeconds: 60 } } });
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    const notBefore = new Date(scenario.clock.now().getTime() + 3 * 86_400_000);
    scenario.cluster.aws.ec2.schedule(scenario.first, { code: "instance-retirement", notBefore });

    expect(await untilNoticed(scenario)).toBeLessThanOrEqual(60);
    expect((await scenario.record())?.intents).toMatchObject([{ deadlineAt: notBefore }]);
    await scenario.until(async () => (await scenario.record())?.finished !== undefined, 7_200);
    expect((await scenario.record())?.finished?.outcome).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
    expect(sweeping.sent.filter(({ flow }) => flow === "drain-client")).not.toEqual([]);
  });

  it("EC2 has scheduled what the group ignores: it is looked into once", async () => {
    const scenario = new Scenario({ policies: { events: { health: { action: "ignore" } } } });
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    const { ec2 } = scenario.cluster.aws;
    const inDays = (days: number) => new Date(scenario.clock.now().getTime() + days * 86_400_000);
    ec2.schedule(scenario.first, { code: "system-reboot", notBefore: inDays(4) });
    ec2.schedule(scenario.first, { code: "system-reboot", notBefore: inDays(3) });
    await scenario.clock.advance(600);

    expect((await scenario.record())?.finished?.outcome).toBe("ignored");
    expect(sweeping.sent).toHaveLength(1);
  });

  it("a status check fails: heal-node looks into it", async () => {
    const world = await HealWorld.atWork();
    const sweeping = startSweeping(world);
    world.cluster.aws.ec2.impair(world.first, "system");

    expect(await untilNoticed(world)).toBeLessThanOrEqual(60);
    expect(await world.record()).toMatchObject({ flow: "heal-node" });
    world.cluster.aws.ec2.recover(world.first);
    expect(await world.finished()).toBe("recovered");
    expect(sweeping.sent).toHaveLength(1);
  });

  it("an SSM agent disconnects: heal-node checks the node", async () => {
    const world = await HealWorld.atWork();
    const sweeping = startSweeping(world);
    world.stop(world.first, "ssm");
    await world.until(async () => (await world.record()) !== undefined, 1_200);

    expect(await world.record()).toMatchObject({ flow: "heal-node" });
    expect(sweeping.metric(METRICS.found)).toBe(1);
  });
});

it("sends a finding again after the work on it has ended, even at the same moment as the work before", async () => {
  const world = await Scenario.atWork({});
  world.scaleIn();
  await world.finished();
  const before = await world.record();
  const finding = {
    instanceId: world.first,
    flow: "drain-client",
    reason: "gone",
    dedupKey: "gone/consul/a",
    why: "",
    group: GROUP,
  };
  const keyAfter = async (record) => {
    const records = { records: async () => new Map([[world.first, record]]) };
    const ports = {
      records,
      log: console,
      clock: world.clock,
      control: { modes: async () => () => "act" },
    };
    const [news] = await selectNewHints(
      [finding],
      { has: () => false },
      ports,
      world.config,
      (_what, read) => read(),
    );
    return news?.hint.hint.key;
  };
  const key = await keyAfter(before);

  expect(await keyAfter({ ...before, heard: [key] })).toBeUndefined();
  expect(await keyAfter({ ...before, heard: [key], drainId: "the next work" })).toBeDefined();
});
