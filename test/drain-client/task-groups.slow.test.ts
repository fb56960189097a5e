import { expect, it } from "vitest";
import { groupsOf } from "../../local/nomad/job.ts";
import { Services } from "../helpers/services.ts";

it("a drain moves two single replicas of one job without a gap, and restores both counts", async () => {
  const single = { check: true, warmUpSeconds: 5, meta: { drover_surge: "true" } };
  const shop = {
    id: "shop",
    group: "api",
    ...single,
    moreGroups: [{ group: "worker", ...single }],
  };
  const world = await Services.atWork({ group: { instances: 2 }, aws: { binPacking: true } }, shop);
  const nodes = world.hostsOf("shop");
  expect(nodes).toHaveLength(1);

  const run = world.ask("Drain Nodes", { nodes });
  await world.until(() => {
    expect(new Set(world.nomad.serving("shop").map(({ job }) => job.group)).size).toBe(2);
    return world.run(run)?.finished !== undefined;
  }, 3_600);

  expect(world.run(run)?.finished?.outcome, (await world.history(nodes[0])).join("\n")).toBe(
    "done",
  );
  expect(groupsOf(world.nomad.job("shop")).map(({ count }) => count)).toEqual([1, 1]);
  expect(world.running(nodes[0])).toEqual([]);
});
