import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { SweepPorts } from "../../lambdas/sweep/ports.ts";
import type { ModelCluster } from "../../local/cluster.ts";
import { modelConsulSurvey } from "../../local/in-process.ts";
import { expectDrained } from "../helpers/expect-drained.ts";
import { HealWorld, Launches, startSettledSweeping, startSweeping } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const SETTLED_SECONDS = 480;

describe("a healthy cluster", () => {
  it("is left alone", async () => {
    const scenario = await Launches.atWork({ group: { instances: 5 } });
    const sweeping = startSweeping(scenario);
    await scenario.clock.advance(3_600);

    expect(sweeping.metric(METRICS.sweepSeconds)).toBe(60);
    expect(sweeping.metric(METRICS.sweepBlind)).toBe(0);
    expect(sweeping.sent).toEqual([]);
    expect(scenario.ports.nodes.all()).toEqual([]);
    expect(scenario.ports.findings).toEqual([]);
  });

  it("gets no hint while instances launch and terminate with their events", async () => {
    const scenario = await Launches.atWork({ group: { instances: 3 } });
    const sweeping = await startSettledSweeping(scenario);
    const id = scenario.launchOne();
    expect(await scenario.finished(id)).toBe("joined");
    expect(await scenario.left(scenario.first)).toBe("drained");
    await scenario.clock.advance(SETTLED_SECONDS);

    expect(sweeping.sent).toEqual([]);
  });
});

describe("a leader that has just changed", () => {
  it("makes the sweep wait before acting on a node that Nomad reports as down", async () => {
    const world = await HealWorld.atWork();
    const sweeping = await startSettledSweeping(world);
    world.stop(world.first, "nomad");
    await world.until(() => world.node()?.status === "down");
    world.cluster.nomad.changeLeader();
    await world.clock.advance(300);
    expect(sweeping.sent).toEqual([]);

    await world.until(async () => (await world.record()) !== undefined, 300);
    expect(await world.record()).toMatchObject({ flow: "heal-node" });
  });

  it("is what the first sweep takes for granted", async () => {
    const world = await HealWorld.atWork();
    await world.kill(world.first, "nomad");
    const sweeping = startSweeping(world);
    await world.clock.advance(300);
    expect(sweeping.sent).toEqual([]);
  });
});

it("loses nothing by a crash between two steps: an overdue tick is sent again", async () => {
  const scenario = await Scenario.atWork();
  const sweeping = startSweeping(scenario);
  await scenario.scaleInAndBegin();
  scenario.queues.queue.purge();
  await scenario.until(async () => (await scenario.record())?.finished !== undefined, 900);

  await expectDrained(scenario);
  expect(sweeping.metric(METRICS.tickOverdue)).toBe(1);
});

describe("a source that can't be read", () => {
  it.each<[string, (cluster: ModelCluster) => void]>([
    ...[
      "ec2:DescribeInstances",
      "ec2:DescribeInstanceStatus",
      "ec2:DescribeSpotInstanceRequests",
      "ssm:DescribeInstanceInformation",
    ].map((action): [string, (cluster: ModelCluster) => void] => [
      `allow ${action}`,
      ({ aws }) => aws.faults.deny(action),
    ]),
    ["Nomad", ({ nomad }) => nomad.faults.set("away")],
    ["Consul", ({ consul }) => consul.faults.set("away")],
  ])("%s: a wait at a hook is found all the same", async (said, fail) => {
    const scenario = await Launches.atWork();
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    fail(scenario.cluster);
    scenario.scaleIn();
    await scenario.clock.advance(70);

    expect(await scenario.record()).toMatchObject({ flow: "drain-client" });
    expect(sweeping.metric(METRICS.sweepBlind)).toBeGreaterThan(0);
    expect(sweeping.log.join()).toContain(said);
  });

  it("never makes the sweep treat that source's instances or nodes as gone", async () => {
    const scenario = await Launches.atWork({ group: { instances: 3 } });
    const sweeping = await startSettledSweeping(scenario);
    const { aws, nomad, consul } = scenario.cluster;
    const faults: (() => void)[] = [
      () => aws.faults.breakDown("autoscaling:DescribeAutoScalingGroups"),
      () => aws.faults.breakDown("ec2:DescribeInstances"),
      () => nomad.faults.set("away"),
      () => consul.faults.set("away"),
    ];
    for (const fault of faults) {
      fault();
      await scenario.clock.advance(900);
      aws.faults.heal();
      nomad.faults.clear();
      consul.faults.clear();
    }

    expect(sweeping.metric(METRICS.sweepBlind)).toBeGreaterThan(40);
    expect(sweeping.sent).toEqual([]);
  });

  it("stops all hints if the source is the node records, which may already hold the findings", async () => {
    const scenario = await Scenario.atWork();
    const broken = async () => {
      throw new PortError("dynamodb", "unavailable", "dynamodb:BatchGetItem got no answer");
    };
    const sweeping = startSweeping(scenario, (ports) => ({
      ...ports,
      records: { ...ports.records, records: broken },
    }));
    scenario.loseEvents();
    scenario.scaleIn();
    await scenario.clock.advance(70);

    expect(sweeping.sent).toEqual([]);
    expect(sweeping.metric(METRICS.sweepBlind)).toBeGreaterThan(0);
  });
});

/** Longer than a leader has to lead, and an instance to be without a node. */
const LONG_SECONDS = 1_200;

/** What a source says that knows nothing, although all is there. */
const EMPTY: Record<string, (ports: SweepPorts) => Partial<SweepPorts>> = {
  "Auto Scaling knows no group": ({ groups }) => ({
    groups: { ...groups, groups: async () => [] },
  }),
  "a group has no instances": ({ groups }) => ({
    groups: {
      ...groups,
      groups: async (names) =>
        (await groups.groups(names)).map((group) => ({ ...group, members: [] })),
    },
  }),
  "EC2 knows no instance": ({ instances }) => ({
    instances: { ...instances, notRunning: async () => [], byId: async () => [] },
  }),
  "Nomad has no node": ({ nomad }) => ({
    nomad: { ...nomad, nodes: async () => [], hasNodeOn: async () => false },
  }),
  "Consul's catalog is empty": ({ consul }) => ({
    consul: consul && { ...consul, entries: async () => [] },
  }),
};

describe("an empty answer never means that everything is gone", () => {
  it.each(Object.entries(EMPTY))("%s", async (empty, change) => {
    const world = await HealWorld.atWork({ instances: 3, heal: { enabled: false } });
    world.stop(world.first, "nomad", "consul");
    startSweeping(world, (ports) => ({ ...ports, ...change(ports) }));
    await world.clock.advance(LONG_SECONDS);

    const { nomad, consul } = world.cluster;
    expect(nomad.state.nodes.size).toBe(3);
    expect(consul.nodes()).toHaveLength(3);
    expect(world.running(world.instances[1])).not.toEqual([]);
    // heal-node looks for itself, and finds only the one that is not well.
    const unwell = world.ports.told.filter(
      ({ flow, outcome }) => flow === "heal-node" && outcome !== "recovered",
    );
    for (const { nodeId } of unwell) expect(nodeId).toBe(world.first);
    // Whoever may never have joined is looked at, and has.
    expect(new Set(world.outcomes("join-client"))).toEqual(
      new Set(empty === "Nomad has no node" ? ["not-pending"] : []),
    );
    expect(world.outcomes("drain-client")).toEqual([]);
  });

  it("is said when Auto Scaling knows no group", async () => {
    const scenario = new Scenario();
    const change = EMPTY["Auto Scaling knows no group"];
    const sweeping = startSweeping(scenario, (ports) => ({ ...ports, ...change?.(ports) }));
    await scenario.clock.advance(70);
    expect(sweeping.log.join()).toContain(`no group ${GROUP}: check groups[].name`);
    await scenario.clock.advance(900);
    expect(sweeping.metric(METRICS.groupUnmanaged)).toBeGreaterThan(0);
  });

  it("nor does a list of which Consul leaves out what the token may not read", async () => {
    const scenario = await Launches.atWork({ group: { instances: 3 } });
    const { consul } = scenario.cluster;
    const sweeping = startSweeping(scenario, (ports) => ({
      ...ports,
      consul: modelConsulSurvey(consul, consul.createToken({ nodePrefix: { none: "read" } })),
    }));
    await scenario.clock.advance(LONG_SECONDS);

    expect(sweeping.sent).toEqual([]);
    expect(sweeping.metric(METRICS.sweepBlind)).toBeGreaterThan(0);
  });

  it("one of two configured groups is not there: it is said, and the other is looked after", async () => {
    const scenario = await Scenario.atWork({
      config: { groups: [{ name: GROUP }, { name: "renamed" }] },
    });
    const sweeping = startSweeping(scenario);
    scenario.loseEvents();
    scenario.scaleIn();
    await scenario.clock.advance(70);

    expect(await scenario.record()).toMatchObject({ flow: "drain-client" });
    expect(sweeping.log.join()).toContain("no group renamed");
    expect(sweeping.metric(METRICS.sweepBlind)).toBe(0);
  });
});

describe("what is no drift", () => {
  it("an instance in standby or in the warm pool whose agent is down", async () => {
    const world = await HealWorld.atWork();
    const [standby = "", warmed = ""] = world.instances;
    const states = new Map([
      [standby, "Standby"],
      [warmed, "Warmed:Stopped"],
    ]);
    const sweeping = startSweeping(world, (ports) => ({
      ...ports,
      groups: {
        ...ports.groups,
        async groups(names) {
          const groups = await ports.groups.groups(names);
          return groups.map((group) => ({
            ...group,
            members: group.members.map((member) => ({
              ...member,
              lifecycleState: states.get(member.instanceId) ?? member.lifecycleState,
            })),
          }));
        },
      },
    }));
    world.stop(standby, "nomad", "consul");
    world.stop(warmed, "nomad", "consul");
    await world.clock.advance(LONG_SECONDS);

    expect(sweeping.sent).toEqual([]);
  });

  it("a working node with a name of its own, whether or not it says which instance it is on", async () => {
    const [named = "", ...others] = ["i-0c0c0c0c", "i-0d0d0d0d", "i-0e0e0e0e"];
    const scenario = await Scenario.atWork({
      group: {
        instances: [named, ...others],
        client: ({ id, privateIpAddress: address }) =>
          id === named
            ? { name: "client-7", address }
            : { name: `client-${id}`, meta: { instance_id: id } },
      },
    });
    const sweeping = startSweeping(scenario);
    await scenario.clock.advance(LONG_SECONDS);

    expect(sweeping.sent).toEqual([]);
  });

  it("a node that is down and of another account, region or provider", async () => {
    const scenario = await Scenario.atWork();
    const { nomad, aws } = scenario.cluster;
    const address = aws.ec2.get(scenario.first).privateIpAddress;
    const foreign = [
      nomad.addNode({ name: "printer", address, attributes: {} }),
      nomad.addNode({ name: "i-0e0e0e0e0e0e0e0e0", nodePool: "theirs" }),
      nomad.addNode({
        instanceId: "i-0a0a0a0a0a0a0a0a0",
        attributes: { "platform.aws.placement.availability-zone": "us-east-1a" },
      }),
    ];
    for (const { id } of foreign) nomad.stopAgent(id);
    const sweeping = startSweeping(scenario);
    await scenario.clock.advance(LONG_SECONDS);

    expect(foreign.map(({ id }) => nomad.node(id)?.status)).toEqual(["down", "down", "down"]);
    expect(sweeping.sent).toEqual([]);
  });

  it("a foreign node that is down and has the address of an instance, by host names", async () => {
    const scenario = new Scenario({
      config: { nodeNames: "host-name" },
      group: { withoutNode: ["i-0c0c0c0c"], instances: ["i-0c0c0c0c", "i-0d0d0d0d"] },
    });
    const { nomad, aws } = scenario.cluster;
    const address = aws.ec2.get("i-0c0c0c0c").privateIpAddress;
    const printer = nomad.addNode({ name: "printer", address, attributes: {} });
    nomad.stopAgent(printer.id);
    const sweeping = startSweeping(scenario);
    await scenario.clock.advance(590);

    expect(sweeping.sent).toEqual([]);
  });

  it("what an agent left in Consul that was given another name", async () => {
    const world = await HealWorld.atWork();
    const { consul } = world.cluster;
    const failed = { name: "former-name", address: "10.1.1.1", meta: { instance_id: world.first } };
    const sweeping = startSweeping(world, (ports) => ({
      ...ports,
      consul: ports.consul && {
        ...ports.consul,
        entries: async () => [
          ...((await ports.consul?.entries()) ?? []),
          { ...failed, hasAgent: true },
        ],
        failed: async () => new Set(["former-name"]),
      },
    }));
    expect(consul.nodes().map(({ name }) => name)).toContain(world.first);
    await world.clock.advance(LONG_SECONDS);

    expect(sweeping.sent).toEqual([]);
  });
});

it("of two simultaneous sweeps only the first runs: the second finds a sweep in progress", async () => {
  const scenario = await Scenario.atWork();
  const sweeping = startSweeping(scenario);
  scenario.loseEvents();
  scenario.scaleIn();
  await scenario.clock.advance(50);
  const { clock } = scenario.cluster.aws;
  await sweeping.runs.begin("another", new Date(clock.now().getTime() + 40_000));
  await scenario.clock.advance(15);
  expect(sweeping.log.join()).toContain("another sweep is running");
  expect(sweeping.sent).toEqual([]);

  await scenario.clock.advance(60);
  expect(sweeping.sent).toHaveLength(1);
});
