import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

async function start(nodePool = "shop", actual = nodePool, config = {}) {
  const world = new HealWorld({ instances: 3, join: { nodePool }, config });
  const nodes = world.members().map((id) => world.node(id));
  for (const node of nodes) node.nodePool = actual;
  const sweep = await startSettledSweeping(world);
  return {
    world,
    nodes,
    /** What is cordoned and counted in the next minutes. */
    async after(minutes: number) {
      const before = sweep.metric(METRICS.nodeLeftPool);
      await world.clock.advance(60 * minutes);
      const cordoned = nodes.flatMap(({ eligible }, index) => (eligible ? [] : index));
      return { cordoned, alarms: sweep.metric(METRICS.nodeLeftPool) > before };
    },
    history: () =>
      world.ports.table
        .partition("capacity")
        .flatMap(({ step, text }) => (step === "watch node pools" ? text : [])),
  };
}

const QUIET = { cordoned: [], alarms: false };

it("a node that has left its pool is cordoned, raises the alarm until it is back, and is named once", async () => {
  const { world, nodes, after, history } = await start();
  expect(await after(2)).toEqual(QUIET);
  nodes[1].nodePool = "default";
  expect(await after(1)).toEqual({ cordoned: [1], alarms: true });
  nodes[1].eligible = true;
  expect(await after(5)).toEqual({ cordoned: [1], alarms: true });
  expect(history()).toEqual([
    expect.stringContaining(
      `${world.members()[1]} of ${GROUP} is in node pool default instead of shop`,
    ),
  ]);
  nodes[1].nodePool = "shop";
  expect(await after(2)).toEqual({ cordoned: [1], alarms: false });
});

it("in the mode observe it only raises the alarm", async () => {
  const { nodes, after } = await start("shop", "shop", { mode: "observe" });
  nodes[1].nodePool = "default";
  expect(await after(2)).toEqual({ cordoned: [], alarms: true });
});

it("an attached group that names no pool is not judged", async () => {
  const { nodes, after } = await start("default", "default", { introduction: undefined });
  nodes[1].nodePool = "gpu";
  expect(await after(2)).toEqual(QUIET);
});

it("nodes from before an edit of the setting keep their pool, until the last one has left it", async () => {
  const { world, nodes, after } = await start();
  world.config.groups[0].join.nodePool = "web";
  expect(await after(3)).toEqual(QUIET);
  for (const node of nodes) node.nodePool = "web";
  expect(await after(2)).toEqual(QUIET);
  nodes[0].nodePool = "shop";
  expect(await after(1)).toEqual({ cordoned: [0], alarms: true });
});

it("an edit of the setting does not excuse a node that had moved before", async () => {
  const { world, nodes, after } = await start();
  nodes[1].nodePool = "default";
  await after(1);
  world.config.groups[0].join.nodePool = "web";
  expect(await after(3)).toEqual({ cordoned: [1], alarms: true });
});

it("the first sweep cordons no group whose nodes differ already, and says so", async () => {
  const { after, history } = await start("shop", "older");
  expect(await after(2)).toEqual(QUIET);
  expect(history()).toEqual([expect.stringContaining("its existing nodes may stay in older")]);
});

it("a sweep that sees no member of a group forgets nothing about it", async () => {
  const { world, after } = await start("shop", "older");
  const members = [...world.cluster.aws.autoScaling.group(GROUP).members.values()];
  for (const member of members) member.lifecycleState = "Standby";
  await after(2);
  for (const member of members) member.lifecycleState = "InService";
  expect(await after(2)).toEqual(QUIET);
});
