import { beforeEach, describe, expect, it } from "vitest";
import type { ConfigInput } from "../../core/contracts/config/index.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { plusSeconds } from "../../local/clock.ts";
import { TRAEFIK } from "../../local/ingress.ts";
import { aroundPortCalls } from "../helpers/crash.ts";
import { expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { Launches } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const HOUR = 3_600;

describe("replacements and what stands in their way", () => {
  let scenario: Scenario;

  const SLOW = {
    id: "slow",
    type: "system",
    stopTakesSeconds: 200,
    killTimeoutSeconds: 300,
  } as const;
  const POLICIES = {
    events: { rebalance: "replace", patienceSeconds: HOUR },
    budget: { pool: 1, zone: 2 },
  } as const;
  const SPOTS = { instances: 6, template: { spot: true } };

  /** Six Spot instances of which the first is recommended to be replaced. */
  beforeEach(async () => {
    scenario = await Scenario.atWork({ group: SPOTS, policies: POLICIES });
  });

  const recommend = (id = scenario.first) => scenario.cluster.aws.ec2.recommendRebalance(id);
  const waitsFor = async (text: string, id = scenario.first) => {
    await scenario.clock.advance(20);
    const record = await scenario.record(id);
    expect(`${record?.waiting?.why}: ${record?.waiting?.detail}`).toContain(text);
  };
  const autoScaling = () => scenario.cluster.aws.autoScaling;

  it("takes an old answer of Nomad for no decision of an operator", async () => {
    let writtenAt = Number.POSITIVE_INFINITY;
    const stale = await Scenario.atWork({
      group: SPOTS,
      policies: POLICIES,
      ports: ({ nomad, ...ports }) => ({
        ...ports,
        nomad: {
          ...nomad,
          async node(id) {
            const node = await nomad.node(id);
            const isOld = ports.clock.now().getTime() - writtenAt < 10_000;
            return node && isOld ? { ...node, eligible: true } : node;
          },
          setEligibility(id, eligible) {
            writtenAt = Math.min(writtenAt, ports.clock.now().getTime());
            return nomad.setEligibility(id, eligible);
          },
        },
      }),
    });
    stale.cluster.aws.ec2.recommendRebalance(stale.first);
    expect(await stale.finished()).toBe("drained");
  });

  it("gives tasks their time that come when an operator makes an empty node eligible too late", async () => {
    const { nomad } = scenario.cluster;
    recommend();
    await scenario.until(() => scenario.lifecycleState() !== "InService", 600);
    nomad.registerJob({ id: "late", type: "system", stopTakesSeconds: 20, killTimeoutSeconds: 30 });
    const node = scenario.node();
    if (node) nomad.writes.setEligibility(node, true);
    await scenario.until(() => scenario.letGoAt() !== undefined);
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
  });

  describe("a replacement of Drover's own choice waits, and is made when nothing stands in its way", () => {
    it.each(["Launch", "Terminate", "ReplaceUnhealthy"])(
      "while %s is suspended",
      async (process) => {
        autoScaling().suspendProcesses(GROUP, [process]);
        recommend();
        await waitsFor(`has suspended Auto Scaling processes: ${process}`);
        expect(scenario.node()?.eligible).toBe(true);
        autoScaling().resumeProcesses(GROUP, [process]);
        expect(await scenario.finished()).toBe("drained");
        expect(scenario.cluster.killed).toEqual([]);
      },
    );

    it("while the group would have too few instances in service", async () => {
      scenario = await Launches.atWork({ group: SPOTS, policies: POLICIES });
      autoScaling().suspendProcesses(GROUP, ["Launch"]);
      const [, second = "", third = ""] = scenario.instances;
      scenario.cluster.aws.ec2.terminate(second);
      scenario.cluster.aws.ec2.terminate(third);
      await scenario.clock.advance(900);
      autoScaling().updateGroup(GROUP, { min: 6 });
      autoScaling().resumeProcesses(GROUP, ["Launch"]);
      recommend();
      await waitsFor("fewer instances in service than its minimum size: 3 others are in service");
      expect(scenario.node()).toMatchObject({ eligible: true, lastDrain: null });
      expect(await scenario.finished()).toBe("drained");
      expect(scenario.cluster.killed.map(({ instanceId }) => instanceId)).not.toContain(
        scenario.first,
      );
      expect(autoScaling().group(GROUP).members.size).toBe(6);
    });

    it("while an instance refresh is in progress", async () => {
      // The model's refresh has no warm-up, and would terminate the first instance at once.
      autoScaling().suspendProcesses(GROUP, ["InstanceRefresh"]);
      autoScaling().refreshes.start(GROUP);
      recommend();
      await waitsFor(`an instance refresh of group ${GROUP} is in progress`);
      expect(scenario.node()).toMatchObject({ eligible: true, lastDrain: null });
      autoScaling().refreshes.cancel(GROUP);
      expect(await scenario.finished()).toBe("drained");
    });

    it("while Auto Scaling does not list the group", async () => {
      let isListed = false;
      const unlisted = (carryOut, _args, name) =>
        name === "autoScaling.group" && !isListed ? Promise.resolve(undefined) : carryOut();
      const ports = (all) => aroundPortCalls(all, unlisted);
      scenario = await Scenario.atWork({ group: SPOTS, policies: POLICIES, ports });
      recommend();
      await waitsFor("Auto Scaling does not know the node's group");
      expect(scenario.node()).toMatchObject({ eligible: true, lastDrain: null });
      isListed = true;
      expect(await scenario.finished()).toBe("drained");
    });

    it("while Nomad has no leader", async () => {
      scenario.cluster.nomad.faults.set("no-leader");
      recommend();
      await waitsFor("no answer");
      scenario.cluster.nomad.faults.set(undefined);
      expect(await scenario.finished()).toBe("drained");
    });

    it("while the last healthy allocation of a service runs on the node", async () => {
      const { nomad } = scenario.cluster;
      nomad.registerJob({ id: "only", count: 1 });
      await scenario.clock.advance(20);
      const [host = ""] = scenario.hostsOf("only");
      recommend(host);
      await waitsFor("the last healthy allocation of a service runs here: only", host);
      expect(scenario.node(host)).toMatchObject({ eligible: true, drain: null });
      nomad.registerJob({ id: "only", count: 3 });
      expect(await scenario.finished(host)).toBe("drained");
      expect(scenario.cluster.killed).toEqual([]);
    });

    it("while the last running Traefik is on the node", async () => {
      const { nomad } = scenario.cluster;
      nomad.registerJob(TRAEFIK);
      await scenario.clock.advance(20);
      // As when the other nodes can't pull its image.
      const stuck = scenario.instances
        .slice(1)
        .flatMap((id) => scenario.cluster.running(id))
        .filter(({ job }) => job.id === TRAEFIK.id);
      for (const each of stuck) each.clientStatus = "pending";
      recommend();
      await waitsFor("the last healthy allocation of a service runs here: platform/traefik");
      for (const each of stuck) each.clientStatus = "running";
      expect(await scenario.finished()).toBe("drained");
    });

    it.each(["prometheus", "ebs-controller"])("but not for the platform's only %s", async (id) => {
      scenario.cluster.nomad.registerJob({ id, namespace: "platform" });
      await scenario.clock.advance(20);
      const [host = ""] = scenario.hostsOf(id);
      recommend(host);
      expect(await scenario.finished(host)).toBe("drained");
    });

    it("while another one drains, which counts although it did not wait itself", async () => {
      const [, second = ""] = scenario.instances;
      scenario.cluster.nomad.registerJob(SLOW);
      await scenario.clock.advance(20);
      scenario.scaleIn(second);
      await scenario.clock.advance(5);
      recommend();
      await waitsFor("the disruption budget of pool default is used up");
      expect(scenario.cluster.running(second).length).toBeGreaterThan(0);
      expect(await scenario.finished(second)).toBe("drained");
      expect(await scenario.finished()).toBe("drained");
      expectQueuesEmpty(scenario);
    });
  });

  it("does not count an instance against the budget that its group retains", async () => {
    const world = await Scenario.atWork({
      group: { ...SPOTS, retainOnAbandon: true },
      policies: POLICIES,
    });
    const { eventBridge, ec2, autoScaling } = world.cluster.aws;
    const { delivery } = eventBridge;
    // Drover hears of the hook only when it is over.
    eventBridge.delivery = () => [900];
    world.scaleIn();
    await world.until(() => world.lifecycleState() === "Terminating:Retained", 600);
    eventBridge.delivery = delivery;
    await world.clock.advance(HOUR);
    expect(world.node()).toMatchObject({ status: "ready", eligible: false });
    const other = autoScaling.members().find(({ instanceId }) => instanceId !== world.first);
    ec2.recommendRebalance(other.instanceId);
    expect(await world.finished(other.instanceId, HOUR / 2)).toBe("drained");
  });

  it("gives tasks their time, although Drover was paused between the cordon and the drain", async () => {
    const begin = Date.UTC(2026, 0, 1);
    let isCordoned = () => false;
    const paused = await Scenario.atWork(
      {
        group: SPOTS,
        policies: POLICIES,
        ports: ({ control, nomad, ...ports }) => ({
          ...ports,
          nomad,
          control: {
            ...control,
            async modes() {
              const isPaused = ports.clock.now().getTime() < begin + HOUR * 1_000;
              return isPaused && isCordoned() ? () => "pause" : control.modes();
            },
          },
        }),
      },
      { ...SLOW, stopTakesSeconds: 20, killTimeoutSeconds: 25 },
    );
    isCordoned = () => paused.node()?.eligible === false;
    paused.cluster.aws.ec2.recommendRebalance(paused.first);
    expect(await paused.finished()).toBe("drained");
    expect(paused.cluster.killed).toEqual([]);
  });

  it("is abandoned when the node disconnects from Nomad, and the node is eligible again after it reconnects", async () => {
    const { nomad } = scenario.cluster;
    nomad.registerJob({ ...SLOW, disconnect: { lostAfterSeconds: HOUR } });
    await scenario.clock.advance(10);
    recommend();
    await scenario.until(() => scenario.node()?.drain !== null, 60);
    nomad.stopAgent(scenario.node()?.id ?? "");
    expect(await scenario.finished()).toBe("held-off");
    nomad.startAgent(scenario.node()?.id ?? "");
    await scenario.clock.advance(60);
    expect(scenario.node()).toMatchObject({ status: "ready", eligible: true });
  });

  it("is forced when EC2 takes the instance while it waits", async () => {
    autoScaling().suspendProcesses(GROUP, ["Launch"]);
    recommend();
    await waitsFor("has suspended Auto Scaling processes: Launch");
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);
    await scenario.until(() => scenario.running().length === 0, 100);
    expect(scenario.cluster.killed).toEqual([]);
    expect((await scenario.record())?.intents.map(({ reason }) => reason)).toEqual([
      "rebalance",
      "spot-interruption",
    ]);
  });

  it("never takes two nodes that hold the last two allocations of a service at once", async () => {
    const { nomad } = scenario.cluster;
    nomad.registerJob({ id: "pair", count: 2, stopTakesSeconds: 5 });
    await scenario.clock.advance(20);
    const hosts = scenario.hostsOf("pair");
    for (const id of hosts) recommend(id);
    let fewest = Number.POSITIVE_INFINITY;
    await scenario.until(async () => {
      const alive = [...nomad.state.allocations.values()].filter(
        ({ job, clientStatus }) => job.id === "pair" && clientStatus === "running",
      );
      fewest = Math.min(fewest, alive.length);
      const records = await Promise.all(hosts.map((id) => scenario.record(id)));
      return records.every((record) => record?.finished);
    });
    expect(hosts).toHaveLength(2);
    expect(fewest).toBeGreaterThan(0);
  });
});

// The scenario begins on a Thursday, at midnight.
const windows = [{ days: ["thu" as const], from: "08:00", to: "10:00" }];
type EventsInput = ConfigInput["groups"][number]["events"];

async function running(events: EventsInput) {
  const scenario = await Scenario.atWork({
    group: { instances: 6, template: { spot: true } },
    aws: { nomadServers: 3 },
    policies: { events },
  });
  const { ec2 } = scenario.cluster.aws;
  const schedule = (afterSeconds: number) => {
    const notBefore = plusSeconds(scenario.clock.now(), afterSeconds);
    ec2.schedule(scenario.first, { code: "system-reboot", notBefore });
    return notBefore;
  };
  const recommend = () => ec2.recommendRebalance(scenario.first);
  const expectAtWork = () => {
    expect(scenario.node()).toMatchObject({ eligible: true, drain: null });
    expect(scenario.running().length).toBeGreaterThan(0);
    expect(scenario.lifecycleState()).toBe("InService");
  };
  return { scenario, schedule, recommend, expectAtWork };
}

describe("a recommendation and a scheduled change of one node", () => {
  it("are not forced when the one's patience is over and the other is days ahead", async () => {
    const { scenario, schedule, recommend, expectAtWork } = await running({
      rebalance: "replace",
      patienceSeconds: HOUR,
      health: { windows },
    });
    const { autoScaling } = scenario.cluster.aws;
    autoScaling.suspendProcesses(GROUP, ["Launch"]);
    schedule(72 * HOUR);
    await scenario.clock.advance(30);
    recommend();
    await scenario.clock.advance(2 * HOUR);
    expectAtWork();
    expect(scenario.metric(METRICS.heldOff)).toBe(1);
    expect(await scenario.history()).toContainEqual(
      expect.stringMatching(
        /^rebalance is over, held-off: .*suspended Auto Scaling processes: Launch/,
      ),
    );

    autoScaling.resumeProcesses(GROUP, ["Launch"]);
    await scenario.clock.advance(HOUR);
    expectAtWork();
    expect(await scenario.finished(scenario.first, 8 * HOUR)).toBe("drained");
    const began = scenario.witness.ineligibleAt.get(scenario.cluster.nodeId(scenario.first));
    expect(began?.toISOString()).toMatch(/^2026-01-01T08:0/);
    expect(scenario.cluster.killed).toEqual([]);
  });

  it.each(["before", "after"])("wait for the window, if the one %s is ignored", async (order) => {
    const { scenario, schedule, recommend, expectAtWork } = await running({
      rebalance: "ignore",
      patienceSeconds: HOUR,
      health: { windows },
    });
    if (order === "before") recommend();
    schedule(240 * HOUR);
    await scenario.clock.advance(30);
    if (order === "after") recommend();
    await scenario.clock.advance(7 * HOUR);
    expectAtWork();
    expect(await scenario.history()).toContainEqual(
      expect.stringContaining("the drain begins at 2026-01-01 08:00:00 UTC"),
    );
    expect(await scenario.finished(scenario.first, 2 * HOUR)).toBe("drained");
    const began = scenario.witness.ineligibleAt.get(scenario.cluster.nodeId(scenario.first));
    expect(began?.toISOString()).toMatch(/^2026-01-01T08:0/);
    expectQueuesEmpty(scenario);
  });
});

describe("a scheduled change whose event arrives at the last moment", () => {
  it.each([
    ["ignore", "ignored", true],
    ["cordon", "cordoned", false],
  ] as const)("ends no task if the policy is to %s it", async (action, outcome, eligible) => {
    const { scenario, schedule } = await running({ health: { action } });
    schedule(600);
    expect(await scenario.finished()).toBe(outcome);
    await scenario.clock.advance(120);
    expect(scenario.node()).toMatchObject({ eligible, drain: null });
    expect(scenario.running().length).toBeGreaterThan(0);
  });

  it("has its time and keeps to nothing else, if the node is to be replaced", async () => {
    const { scenario, schedule } = await running({ health: { windows } });
    scenario.cluster.aws.autoScaling.protectInstances(GROUP, [scenario.first]);
    const notBefore = schedule(600);
    await scenario.until(() => scenario.running().length === 0, 600);
    expect(scenario.clock.now().getTime()).toBeLessThan(notBefore.getTime());
    expect(scenario.cluster.killed).toEqual([]);
  });
});

it("an outage that blocks a node's voluntary replacement raises an alarm", async () => {
  const { scenario, recommend, expectAtWork } = await running({ rebalance: "replace" });
  const { servers } = scenario.cluster.nomad;
  for (const { name } of servers.all.slice(1)) servers.setHealthy(name, false);
  recommend();
  await scenario.clock.advance(300);
  expectAtWork();
  expect(scenario.metric(METRICS.healBreakerOpen)).toBeGreaterThanOrEqual(5);
});

const GRACE_SECONDS = 600;

async function launched() {
  const scenario = await Launches.atWork({
    group: {
      instances: 3,
      template: { spot: true },
      healthCheckGraceSeconds: GRACE_SECONDS,
    },
    policies: { events: { rebalance: "replace" } },
  });
  const id = scenario.launchOne();
  await scenario.finished(id);
  await scenario.until(() => scenario.lifecycleState(id) === "InService");
  scenario.cluster.aws.ec2.recommendRebalance(id);
  return { scenario, id };
}

it("replaces an instance that is drained within its health check grace period when that is over", async () => {
  const { scenario, id } = await launched();
  await scenario.until(() => scenario.node(id)?.lastDrain?.status === "complete", 300);
  expect(scenario.lifecycleState(id)).toBe("InService");
  await scenario.until(() => scenario.lifecycleState(id) === undefined, GRACE_SECONDS + 900);

  expect(await scenario.finished(id)).toBe("drained");
  expect(scenario.node(id)).toBeUndefined();
  expect(scenario.members()).toHaveLength(4);
  expect(scenario.metric(METRICS.leftOver)).toBe(0);
  expect(scenario.metric(METRICS.awsRefused)).toBe(0);
  const told = (await scenario.history(id)).filter((text) => text.startsWith("told Auto Scaling"));
  expect(told).toHaveLength(1);
});

it("does not repeat a request to Auto Scaling that would terminate an instance without a replacement", async () => {
  const { scenario, id } = await launched();
  await scenario.until(() => scenario.node(id)?.lastDrain?.status === "complete", 300);
  await scenario.clock.advance(60);
  scenario.cluster.aws.autoScaling.suspendProcesses(GROUP, ["Launch"]);
  await scenario.clock.advance(GRACE_SECONDS + 600);
  expect(scenario.lifecycleState(id)).toBe("InService");

  scenario.cluster.aws.autoScaling.resumeProcesses(GROUP, ["Launch"]);
  await scenario.until(() => scenario.lifecycleState(id) === undefined, 900);
  expect(scenario.members()).toHaveLength(4);
});
