// A node has many allocations of different jobs, and Nomad is slow, but answers every request.
import { describe, expect, it } from "vitest";
import { NodeId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { encodeMount, KEPT_MOUNTS_META } from "../../core/contracts/stored/local-data.ts";
import { type Cell, denseCluster, untilDrain } from "../helpers/dense.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import type { RealLimits } from "../helpers/real-limits.ts";

async function replacing(cell: Cell, options?: Parameters<typeof denseCluster>[1]) {
  const world = await denseCluster(cell, options);
  world.ask("Replace Nodes", { nodes: [world.first] });
  return world;
}

/** The replicas on other nodes of a service that has one on the first node, too. */
function replicasElsewhere(world: RealLimits, which: 0 | -1) {
  const { nomad } = world.cluster;
  const nodeId = world.cluster.nodeId(world.first);
  const { job } = nomad
    .runningOn(nodeId)
    .filter((each) => each.job.count === 3)
    .at(which);
  return nomad.serving(job.id).filter((each) => each.nodeId !== nodeId);
}

/** When drain-client has read the checks of each allocation, in milliseconds. */
function watchChecks(world: RealLimits): Map<string, number[]> {
  const reads = new Map<string, number[]>();
  world.onCall = ({ by, what }) => {
    const id = /allocation\/(.*)\/checks/.exec(what)?.[1];
    if (by === "drain-client" && id && world.witness.drainBegunAt.size === 0)
      reads.set(id, [...(reads.get(id) ?? []), world.clock.now().getTime()]);
  };
  return reads;
}

const storedChecks = async (world: RealLimits) =>
  (await world.ports.nodes.get(NodeId.parse(world.first)))?.progress.checksRead;

describe("a voluntary drain", () => {
  it.each(
    gateRow([
      { checks: "nomad", allocations: 100, ms: 500, within: 90 },
      { checks: "nomad", allocations: 10, ms: 1_500, within: 120 },
      { checks: "nomad", allocations: 300, ms: 1_500, within: 900 },
      { checks: "consul", allocations: 300, ms: 1_500, within: 60 },
    ] as const),
  )(
    "of $allocations allocations with checks in $checks begins within $within s if Nomad answers in $ms ms",
    async ({ within, ...cell }) => {
      const world = await replacing(cell);

      expect(await untilDrain(world, within)).toBeLessThan(within);
      expect(world.alarmStates("drain-client", "nomad-unavailable")).toEqual([]);
      await world.wait(() => world.run?.finished, 1_200);
      expect(world.run.finished?.outcome).toBe("done");
      expect(world.ports.counted.get(METRICS.checksUnread)).toBeUndefined();
      expect((await storedChecks(world))?.results ?? []).toEqual([]);
    },
  );

  it("waits if the node has the last working replica of the service whose checks are read last", async () => {
    const world = await replacing({ allocations: 70, ms: 500 });
    for (const each of replicasElsewhere(world, -1)) world.cluster.nomad.setFailing(each);

    expect(await untilDrain(world, 150)).toBe(150);
    expect(await world.history()).toContain("the last healthy allocation of a service runs here");
  });

  it("begins soon after failing replicas have recovered, although their results are not the oldest", async () => {
    const world = await replacing({ allocations: 100, ms: 500 });
    const { nomad } = world.cluster;
    const failing = replicasElsewhere(world, -1);
    for (const each of failing) nomad.setFailing(each);
    await world.clock.advance(70);
    expect(await world.history()).toContain("lacks healthy replicas");

    for (const each of failing) nomad.setFailing(each, false);
    expect(await untilDrain(world, 70)).toBeLessThan(70);
  });

  it("reads the oldest results again right before it begins", async () => {
    const world = await replacing({ allocations: 100, ms: 500 });
    const reads = watchChecks(world);
    await untilDrain(world, 90);

    const [oldest] = reads.values();
    expect(oldest.length).toBeGreaterThan(1);
    const latest = Math.max(...[...reads.values()].flat());
    expect(world.clock.now().getTime() - latest).toBeLessThan(5_000);
  });

  it("reads every check afresh, and stores none, if Nomad is fast", async () => {
    const world = await denseCluster({ allocations: 30, ms: 20 });
    const [failing] = replicasElsewhere(world, 0);
    world.cluster.nomad.setFailing(failing);
    world.ask("Replace Nodes", { nodes: [world.first] });
    await world.clock.advance(20);
    expect(await storedChecks(world)).toBeUndefined();

    const reads = watchChecks(world);
    world.cluster.nomad.setFailing(failing, false);
    expect(await untilDrain(world, 60)).toBeLessThan(60);
    expect(reads.size).toBe(66);
  });

  it("relies on no result that is older than 15 minutes", async () => {
    const world = await replacing({ allocations: 40, ms: 1_000 });
    await world.clock.advance(65);
    expect((await storedChecks(world))?.results).not.toEqual([]);
    world.cluster.aws.autoScaling.group(world.config.groups[0].name).suspended.add("Launch");
    await world.clock.advance(900);

    const reads = watchChecks(world);
    world.cluster.aws.autoScaling.group(world.config.groups[0].name).suspended.clear();
    expect(await untilDrain(world, 300)).toBeLessThan(300);
    expect(reads.size).toBe(88);
  });

  it("raises no alarm for the time in which it has waited for something else", async () => {
    const world = await replacing({ allocations: 100, ms: 500 });
    while (!(await storedChecks(world))?.unfinishedSince) await world.clock.advance(1);
    const { suspended } = world.cluster.aws.autoScaling.group(world.config.groups[0].name);
    suspended.add("Launch");
    await world.clock.advance(1_000);
    suspended.clear();

    expect(await untilDrain(world, 300)).toBeLessThan(300);
    expect(world.ports.counted.get(METRICS.nomadUnavailable)).toBeUndefined();
  });

  it("has a dry run with its moves, which names the checks that it has not read", async () => {
    const world = await denseCluster({ allocations: 100, ms: 500 });
    world.ask("Drain Nodes", { nodes: [world.first], dryRun: true });
    await world.wait(() => world.run?.finished, 120);

    expect(world.run.finished?.why).toBe("1 of 1 nodes would go ahead");
    const lines = world.runJournal;
    expect(lines.filter(({ move }) => move)).toHaveLength(100);
    expect(lines.find(({ code }) => code === "unverified").why).toContain(
      "still passes its checks",
    );
  });

  it("reads the replicas of many namespaces in one list", async () => {
    const job = (n: number) => ({ namespace: `team-${n}` });
    const world = await replacing({ allocations: 60, ms: 1_500, checks: "consul" }, { job });

    expect(await untilDrain(world, 60)).toBeLessThan(60);
  });

  it("asks Consul once about each node", async () => {
    async function bytesPerAllocation(allocations: number): Promise<number> {
      const world = await replacing({ allocations, ms: 20, checks: "consul" });
      let bytes = 0;
      world.onCall = ({ by, system, answer }) => {
        if (by === "drain-client" && system === "consul") bytes += answer?.body.length ?? 0;
      };
      expect(await untilDrain(world, 60)).toBeLessThan(60);
      return bytes / allocations;
    }
    const ofFew = await bytesPerAllocation(5);

    expect(ofFew).toBeLessThan(20_000);
    expect(await bytesPerAllocation(50)).toBeLessThan(2 * ofFew);
  });

  outsideGate(() => {
    it("sets off an alarm if results expire before all checks are read", async () => {
      const world = await replacing({ allocations: 300, ms: 1_900 });

      expect(await untilDrain(world, 1_500)).toBe(1_500);
      expect(world.alarmStates("drain-client", "nomad-unavailable").at(-1)).toBe("ALARM");
    });

    it("replaces a sick node with 100 allocations if Nomad answers in 500 ms", async () => {
      const policies = { heal: { toleranceSeconds: 120, softToleranceSeconds: 120 } };
      const world = await denseCluster(
        { allocations: 100, ms: 500 },
        { policies, isSettled: true },
      );
      await world.cluster.breakAgent(world.first, "consul");

      expect(await untilDrain(world, 450)).toBeLessThan(450);
      expect(world.alarmStates("heal-node", "nomad-unavailable")).toEqual([]);
    });
  });
});

describe("a forced drain", () => {
  it("after a scale-in begins within 20 s with 70 allocations if Nomad answers in 500 ms", async () => {
    const world = await denseCluster({ allocations: 70, ms: 500 });
    world.cluster.aws.autoScaling.terminateInstance(world.first, true);

    expect(await untilDrain(world, 20)).toBeLessThan(20);
  });

  it("of a node with a kept volume begins within five minutes if its preparation takes a whole pass", async () => {
    const keptMounts = [encodeMount("host-volume", "data")];
    // Only a created cluster may have kept volumes.
    const pools = [{ name: "default", instanceTypes: ["m7g.large"], minSize: 0, maxSize: 1 }];
    const config = { cluster: { network: {}, servers: { count: 1 }, pools } };
    const world = await denseCluster(
      { allocations: 4, ms: 2_000 },
      { policies: { keptMounts }, config },
    );
    const { cluster, clock, first } = world;
    const node = cluster.nomad.node(cluster.nodeId(first));
    node.hostVolumes = ["data"];
    node.meta = { ...node.meta, [KEPT_MOUNTS_META]: JSON.stringify(keptMounts) };
    cluster.nomad.registerJob({ id: "db", check: true, hostVolume: "data" });
    await clock.advance(60);
    cluster.aws.autoScaling.terminateInstance(first, false);

    expect(await untilDrain(world, 300)).toBeLessThan(300);
    expect(await world.history()).toContain("stopped service-0.g[0] ahead of the drain");
  });

  it.each([
    { ms: 1_500, kilobytes: 25, within: 25, alarms: [] },
    // More than 12 MB in all, so the jobs are read one by one.
    { ms: 1_500, kilobytes: 70, within: 45, alarms: expect.any(Array) },
  ])(
    "of a Spot node with 180 jobs of $kilobytes KB begins within $within s if Nomad answers in $ms ms",
    async ({ ms, kilobytes, within, alarms }) => {
      const meta = { template: "x".repeat(kilobytes * 1_000) };
      const options = { nodes: 2, slots: 400, spot: true, job: () => ({ count: 1, meta }) };
      const world = await denseCluster({ allocations: 180, ms }, options);
      world.cluster.aws.ec2.interruptSpot(world.first);
      const seconds = await untilDrain(world, 125);
      await world.clock.advance(125 - seconds);

      expect(world.killed).toBe(0);
      expect(seconds).toBeLessThanOrEqual(within);
      expect(world.alarmStates("drain-client", "ending-undrained")).toEqual(alarms);
    },
  );
});
