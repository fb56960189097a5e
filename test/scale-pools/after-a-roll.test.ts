// Shrinking does not undo what a roll or another drain has done.
import { expect, it } from "vitest";
import { RUNS_PARTITION } from "../../core/contracts/stored/table.ts";
import { outdatedLines } from "../../views/outdated.ts";
import { ask, runOf, startRunbooks } from "../helpers/runbooks.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };
const policies = { disruption: { singleReplica: "restart" } } as const;
const DB = { id: "db", distinctHosts: true, disk: { sticky: true }, memoryMb: 500 };

it("a service stays on its new node while nodes with data are left outdated", async () => {
  const world = new Scaling({ instances: 5, policies, config: { runbooks } });
  startRunbooks(world);
  world.run({ ...DB, count: 3 });
  world.run({ id: "web", memoryMb: 500 });
  await world.clock.advance(30);
  const nodesOf = (job) => world.cluster.nomad.serving(job).map(({ nodeName }) => nodeName);
  expect(nodesOf("db")).not.toContain(nodesOf("web")[0]);
  world.cluster.releaseImage(GROUP, { resources: NODE });
  ask(world, "Roll Group", { group: GROUP });
  await world.until(() => world.size() === 4, 14 * 3_600);
  await world.clock.advance(1_800);
  expect(world.members().toSorted()).toEqual([...nodesOf("db"), ...nodesOf("web")].toSorted());
  expect(world.instances).not.toContain(nodesOf("web")[0]);
  expect(world.count("web", "complete")).toBe(1);

  const outdated = { group: GROUP, ids: nodesOf("db") };
  const runs = world.ports.table.partition(RUNS_PARTITION).map(runOf);
  expect(outdatedLines(outdated, runs)).toEqual([
    expect.stringContaining("3 nodes of nomad-clients: db (group g) would leave its data behind"),
  ]);
});

it("a service that a forced drain has restarted is not restarted again to save a node", async () => {
  const world = new Scaling({ instances: 3, policies });
  world.run({ ...DB, count: 1 });
  world.run({ id: "web", memoryMb: 500 });
  await world.clock.advance(30);
  await world.left(world.cluster.nomad.serving("web")[0].nodeName);
  await world.clock.advance(1_800);
  expect([world.size(), world.count("web", "complete")]).toEqual([2, 1]);
  expect(world.decisions().join()).toContain("Drover has restarted job web");
});
