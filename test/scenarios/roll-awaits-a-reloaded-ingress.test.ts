// Nomad keeps ten events for each task. A template with `change_mode = "signal"` adds one at each reload, so a proxy soon has no
// event "Started". A roll still has to wait for that proxy on each new node.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { INGRESS } from "../helpers/load-balancer.ts";
import { CLIENTS, teamCluster } from "../helpers/team-cluster.ts";

it.each(gateRow([10, 0]))(
  "after %i reloads of the ingress, a roll stops at an image on which Nomad can't place it",
  async (reloads) => {
    const { world, nomad, clock, group, run } = await teamCluster();
    const constraints = [{ attribute: "meta.role", operator: "!=", value: "batch" }] as const;
    nomad.registerJob({ ...INGRESS, constraints });
    nomad.registerJob({ id: "web", count: 3, check: true });
    await clock.advance(600);
    for (const each of nomad.serving(INGRESS.id))
      for (let count = 0; count < reloads; count++) nomad.signalTasks(each);

    world.machines.setImage(CLIENTS, { ...world.image, offers: { meta: { role: "batch" } } });
    group.launchTemplate.latest += 1;
    const { outcome } = await run("Roll Group", { group: CLIENTS }, 45 * 60);
    expect([outcome, nomad.serving(INGRESS.id).length]).toEqual(["stopped", 3]);
  },
);
