// The downtime of a job on a kept volume holds only its stop, the handover of the disk, and its start.
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { DB, HANDOVER_SECONDS, KeptCluster } from "../helpers/kept-cluster.ts";

const WEB = { id: "web", count: 4, check: true, warmUpSeconds: 120 };
const DUMP = { id: "dump", type: "batch", runsSeconds: 4_000 };

const terminate = ({ world, first }: KeptCluster) =>
  world.aws.autoScaling.terminateInstance(first, false);
const replace = (cluster: KeptCluster) => cluster.replace();

describe("neighbours leave first", () => {
  it.each(
    gateRow([
      ["four slow replicas", WEB, 3, replace],
      ["those, when Auto Scaling ends the node", WEB, 3, terminate],
      [
        "a replica that surges",
        { ...WEB, count: 1, meta: { drover_single_replica: "surge" } },
        1,
        replace,
      ],
      [
        "an ingress",
        { id: "web", type: "system", staticPort: 80, shutdownDelaySeconds: 60 },
        1,
        replace,
      ],
    ]),
  )("%s", async (_, web, fewest, begin) => {
    const cluster = await KeptCluster.started({ neighbours: [web] });
    const { nomad } = cluster.world;
    const counts = new Set<number>();
    const before = nomad.serving("web").length;
    begin(cluster);
    await cluster.until(() => counts.add(nomad.serving("web").length) && cluster.gaps.length > 0);
    await cluster.ended(0);
    expect(cluster.downSeconds).toBeLessThanOrEqual(HANDOVER_SECONDS);
    expect([Math.min(...counts), nomad.serving("web").length]).toEqual([fewest, before]);
  });

  outsideGate(() => {
    it("and the database stays if one of them fails elsewhere", async () => {
      const cluster = await KeptCluster.started({ neighbours: [WEB] });
      cluster.world.nomad.setJobFault("web", { how: "crash" });
      cluster.replace();
      expect((await cluster.ended()).why).toContain("cancelled the drain");
      expect([cluster.gaps, cluster.world.nomad.serving("web").length]).toEqual([[], 3]);
    });
  });
});

outsideGate(() => {
  it.each([
    ["Auto Scaling ends the node", {}, terminate],
    ["drains may also take longer than joins", { timeoutSeconds: 1_800 }, terminate],
    ["its loss is accepted", {}, (cluster) => cluster.replace({ acceptDowntime: ["dump"] })],
  ])("a long batch job does not hold the disk if %s", async (_, drain, begin) => {
    const cluster = await KeptCluster.started({ pool: { drain }, neighbours: [DUMP] });
    begin(cluster);
    await cluster.until(() => cluster.gaps.length > 0, 1_800);
    await cluster.ended(0);
    expect(cluster.downSeconds).toBeLessThanOrEqual(HANDOVER_SECONDS);
    for (const name of [METRICS.joinAbandoned, METRICS.keptVolumeFailed])
      expect([...cluster.world.counted]).not.toContain(name);
  });

  it("a waiting job that would take the database's place holds the drain, and one that fits nowhere does not", async () => {
    const cluster = await KeptCluster.started();
    const { world, first } = cluster;
    const { nomad, clock } = world;
    const memoryMb = Math.floor(nomad.node(world.nodeId(first)).resources.memoryMb * 0.6);
    nomad.registerJob({ id: "report", memoryMb, onlyNodeId: world.nodeId(world.serving()[0]) });
    nomad.registerJob({ ...DB, memoryMb, image: "2" });
    await clock.advance(130);
    nomad.registerJob({ id: "late", memoryMb });
    cluster.replace();
    await clock.advance(600);
    expect(cluster.host).toBe(first);
    expect(world.record(first).waiting.why).toMatch(/late.* could take the place of .*db/);
    nomad.registerJob({ id: "late", memoryMb: 2 * memoryMb });
    expect(await cluster.ended()).toMatchObject({ outcome: "done" });
  });

  it("a job that waits out its reschedule delay is named with its command, in the run and in one mail", async () => {
    const cluster = await KeptCluster.started();
    const { world, first } = cluster;
    world.nomad.setJobFault("db", { how: "crash", hitsRunning: true });
    await world.clock.advance(45 * 60);
    world.nomad.setJobFault("db", undefined);
    const before = world.mails.length;
    cluster.replace();
    await world.clock.advance(420);
    const command = "nomad job eval -force-reschedule";
    expect(world.serving("db")).toEqual([expect.not.stringContaining(first)]);
    expect(JSON.stringify(world.table.items().filter(({ runbook }) => runbook))).toContain(command);
    expect(
      world.mails.slice(before).filter((each) => JSON.stringify(each).includes(command)),
    ).toHaveLength(1);
  });

  it.each([
    ["gets the three minutes that it asks for", {}, false],
    ["is named if it is killed", { maxKillTimeoutSeconds: 30 }, true],
  ])("a database %s", async (_, drain, isKilled) => {
    const job = { killTimeoutSeconds: 180, stopTakesSeconds: 170 };
    const cluster = await KeptCluster.started({ pool: { drain }, job });
    cluster.replace();
    const { outcome, why } = await cluster.ended();
    expect([outcome, /was killed.*: db;/.test(why)]).toEqual(["done", isKilled]);
  });
});
