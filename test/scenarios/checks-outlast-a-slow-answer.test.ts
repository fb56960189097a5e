// Nomad answers in 30 ms, but now and then a request takes ten seconds. Every replica is healthy throughout.
import { expect, it } from "vitest";
import { denseCluster, restartsIn, untilDrain } from "../helpers/dense.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";

const CHECKS = ["nomad", "consul"] as const;

it.each(gateRow(CHECKS))(
  "Replace Nodes begins within three minutes if one answer in 20 is slow, with the checks of %s",
  async (checks) => {
    const world = await denseCluster({ allocations: 30, ms: 30, slowEvery: 20, checks });
    world.ask("Replace Nodes", { nodes: [world.first] });
    expect(await untilDrain(world, 600)).toBeLessThan(180);
  },
);

outsideGate(() =>
  it.each(CHECKS)(
    "a roll restarts each single replica once if one answer in 70 is slow, with the checks of %s",
    async (checks) => {
      const cell = { allocations: 30, ms: 30, slowEvery: 70, checks };
      const world = await denseCluster(cell, { isSettled: true });
      world.roll({ settle: "1m" });
      await world.wait(() => world.run?.finished, 1_800);
      expect([world.run.finished?.outcome, Math.max(...restartsIn(world))]).toEqual(["done", 1]);
    },
  ),
);

/** While `isCutOff` holds, the servers reach no client for its checks. */
async function withUnreadableChecks(isCutOff: () => boolean) {
  const world = await denseCluster({ allocations: 4, ms: 30 }, { isSettled: true });
  world.onCall = ({ by, what, answer }) => {
    if (by === "drain-client" && what.includes("/checks") && isCutOff())
      Object.assign(answer, { status: 500, body: "no path to node" });
  };
  return world;
}

it("a roll keeps its cordon while the checks can't be read for a minute", async () => {
  let isCutOff = true;
  const world = await withUnreadableChecks(() => isCutOff);
  world.roll({ settle: "1m" });
  await world.wait(() => world.run?.nodes?.some(({ phase }) => phase === "blocked"), 600);
  await world.clock.advance(60);
  isCutOff = false;
  await untilDrain(world, 120);
  const { nomad } = world.cluster;
  const eligible = world.instances.filter((id) => nomad.node(world.cluster.nodeId(id)).eligible);
  expect([world.witness.drainBegunAt.size, eligible]).toEqual([1, []]);
});

it.each(gateRow(["Replace Nodes", "Roll Group"]))(
  "checks that stay unreadable block %s, and are reported within 15 minutes, once for a node",
  async (runbook) => {
    const world = await withUnreadableChecks(() => true);
    const reports = [];
    world.cluster.aws.eventBridge.onEvent(({ detail }) => {
      if (detail.outcome === "reported") reports.push(detail);
    });
    if (runbook === "Roll Group") world.roll();
    else world.ask(runbook, { nodes: [world.first] });
    await world.wait(() => world.run?.nodes?.some(({ phase }) => phase === "blocked"), 600);
    await world.clock.advance(15 * 60);
    expect(world.witness.drainBegunAt.size).toBe(0);
    expect(reports[0]?.why).toMatch(/health checks of service-.* can't be read .*no path to node/);
    expect(new Set(reports.map(({ nodeId }) => nodeId)).size).toBe(reports.length);
  },
);
