// What a breaker's trial costs, and what it proves.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";
import { poolFromInit, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

it.each(gateRow([4, 2]))(
  "a pool of %i that is only cut off loses one node, whose replacement stays the probe",
  async (count) => {
    const world = new HealWorld({
      instances: count,
      restartHelps: false,
      heal: { pollSeconds: 60 },
      join: { timeoutSeconds: 120, pollSeconds: 60 },
    });
    const disconnect = { lostAfterSeconds: 259_200 };
    world.cluster.nomad.registerJob({ id: "web", count, distinctHosts: true, disconnect });
    await startSettledSweeping(world);
    world.cluster.machines.setImage(GROUP, { failure: { kind: "no-nomad" } });
    for (const id of world.instances) world.stop(id, "nomad");
    for (const hours of [1.25, 5.25]) {
      await world.clock.advance(hours * 3_600);
      expect(world.instances.filter((id) => world.letGoAt(id))).toHaveLength(1);
    }
    expect(world.outcomes("join-client")).not.toContain("joined");
  },
);

outsideGate(() => {
  // As in hashicorp/nomad#27763.
  it("a pool whose clients are all down is repaired once a new instance works, in any zone", async () => {
    const world = new Scaling({
      instances: 6,
      ...poolFromInit(9),
      image: { bootSeconds: 75 },
    });
    const counts = { web: 8, api: 8, shop: 6 };
    for (const [id, count] of Object.entries(counts)) world.run({ id, count });
    await startSettledSweeping(world);

    for (const id of world.instances) await world.cluster.breakAgent(id, "nomad");
    await world.clock.advance(120 * 60);

    const running = Object.fromEntries(Object.keys(counts).map((id) => [id, world.count(id)]));
    const dead = world.members().filter((id) => world.instances.includes(id)).length;
    expect({ running, dead }).toEqual({ running: counts, dead: 0 });
  });
});
