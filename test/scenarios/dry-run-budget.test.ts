import { expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const WAITS = ", and 1 would wait for the disruption budget";

// The nodes take turns in three zones, so 0 and 3 share one.
it.each([
  { budget: "{}", named: [0, 1], ahead: 1, rest: WAITS },
  { budget: "{ pool: 3, zone: 1 }", named: [0, 3, 1], ahead: 2, rest: WAITS },
  { budget: "{ pool: 2, zone: 2 }", named: [0, 3], ahead: 2, rest: "" },
  { budget: "{ pool: 2, zone: 2 }", named: [0, 3], ahead: 2, rest: "", cordoned: 0 },
])(
  "with the budget $budget, a dry run foretells how many of the nodes $named drain",
  async (row) => {
    const file = SHIPPED.init()
      .replace("minSize: 1", "minSize: 4")
      .replace("maxSize: 3", `maxSize: 4\n      budget: ${row.budget}`);
    const world = await WholeCluster.deployed(file);
    const all = world.serving();
    const nodes = row.named.map((index) => all[index]);
    if ("cordoned" in row)
      world.nomad.writes.setEligibility(world.nomad.node(world.nodeId(all[row.cordoned])), false);

    world.ask("Drain Nodes", { nodes, dryRun: true });
    await world.clock.until(() => world.runs.length > 0, 120);
    expect(world.runs[0].why).toBe(
      `${row.ahead} of ${nodes.length} nodes would go ahead${row.rest}`,
    );

    world.ask("Drain Nodes", { nodes, for: "1h" });
    await world.clock.advance(180);
    expect(world.serving()).toHaveLength(all.length - row.ahead);
  },
);
