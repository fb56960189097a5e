// Nomad is slow, but answers every request. docs/reference/drain-rules.md, "With a slow Nomad", has the rules.
import { expect, it } from "vitest";
import { denseCluster, restartsIn } from "../helpers/dense.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { GROUP } from "../helpers/scenario.ts";

// If the roll lifted its cordon, replicas would move to outdated nodes, and then again.
it.each(
  gateRow([
    { allocations: 100, ms: 500 },
    { allocations: 30, ms: 500 },
    // The admission outlasts the time limit of a trial's cordon.
    { allocations: 150, ms: 1_500 },
  ]),
)(
  "a roll of nodes with $allocations allocations restarts each single replica once if Nomad answers in $ms ms",
  async (cell) => {
    const world = await denseCluster(cell, { isSettled: true });
    world.roll();
    await world.wait(() => world.run?.finished, 2 * 3_600);

    expect(world.run.finished?.outcome).toBe("done");
    expect(Math.max(...restartsIn(world))).toBe(1);
  },
);

/** Rolls eight nodes at their group's maximum, until the run ends or the minutes have passed. */
async function roll(allocations, milliseconds, minutes) {
  const world = new RealLimits({ nodes: 8, slots: Math.max(20, 2 * allocations) });
  Object.assign(world.cluster.aws.autoScaling.group(GROUP), { minSize: 8, maxSize: 8 });
  await world.startServices(allocations);
  // Until the sweep trusts Nomad's leader.
  await world.clock.advance(480);
  world.milliseconds.nomad = milliseconds;
  world.roll();
  await world.wait(() => world.run?.finished, 60 * minutes);
  return world;
}

/** So slow that the answers which the disruption check needs together don't fit into one invocation. */
const STUCK_MILLISECONDS = 2_000;

it("a roll is stuck and sets off an alarm if Nomad is too slow for any disruption check", async () => {
  const world = await roll(4, STUCK_MILLISECONDS, 60);

  expect(world.run.waiting.detail).toContain("Drover ran out of time before nomad answered");
  expect(world.alarmStates("drain-client", "nomad-unavailable").at(-1)).toBe("ALARM");
  expect(world.killed).toBe(0);
});

outsideGate(() => {
  it.each([
    { allocations: 4, ms: 1_500 },
    { allocations: 10, ms: 1_000 },
    { allocations: 30, ms: 500 },
  ])(
    "a roll at the group's maximum with $allocations allocations on each node finishes if Nomad answers in $ms ms",
    async ({ allocations, ms }) => {
      const world = await roll(allocations, ms, 60);

      expect(world.run.finished?.outcome).toBe("done");
    },
  );

  it("a roll that a slow Nomad holds up ends, names the skipped nodes, and leaves them eligible", async () => {
    const world = await roll(4, STUCK_MILLISECONDS, 360);
    const { cluster, oldInstances, run } = world;

    expect(run.finished?.outcome).toBe("incomplete");
    expect(oldInstances).toHaveLength(8);
    expect(oldInstances.filter((id) => run.finished.why.includes(id))).toHaveLength(5);
    expect(run.finished.why).toContain("and 3 more");
    for (const id of oldInstances)
      expect(cluster.nomad.node(cluster.nodeId(id)).eligible).toBe(true);
  });
});
