// The figures of docs/reference/drain-rules.md, "Limits": a drain's admission has to fit into one invocation.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { GROUP } from "../helpers/scenario.ts";

const LIMITS = [
  { allocations: 4, finishesAt: 1_250, isStuckAt: 1_500 },
  { allocations: 10, finishesAt: 750, isStuckAt: 1_000 },
  { allocations: 30, finishesAt: 250, isStuckAt: 500 },
];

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

it.each(gateRow(LIMITS))(
  "a roll of nodes with $allocations allocations is stuck and sets off an alarm if Nomad answers in $isStuckAt ms",
  async ({ allocations, isStuckAt }) => {
    const world = await roll(allocations, isStuckAt, 60);

    expect(world.run.waiting.detail).toContain("Drover ran out of time before nomad answered");
    expect(world.alarmStates("drain-client", "nomad-unavailable").at(-1)).toBe("ALARM");
    expect(world.killed).toBe(0);
  },
);

outsideGate(() => {
  it.each(LIMITS)(
    "a roll of nodes with $allocations allocations finishes if Nomad answers in $finishesAt ms",
    async ({ allocations, finishesAt }) => {
      const world = await roll(allocations, finishesAt, 60);

      expect(world.run.finished?.outcome).toBe("done");
    },
  );

  it("a roll that a slow Nomad holds up ends, names the skipped nodes, and leaves them eligible", async () => {
    const [{ allocations, isStuckAt }] = LIMITS;
    const world = await roll(allocations, isStuckAt, 360);
    const { cluster, oldInstances, run } = world;

    expect(run.finished?.outcome).toBe("incomplete");
    expect(oldInstances).not.toEqual([]);
    for (const id of oldInstances) {
      expect(run.finished.why).toContain(id);
      expect(cluster.nomad.node(cluster.nodeId(id)).eligible).toBe(true);
    }
  });
});
