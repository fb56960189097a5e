// Besides CPU and memory, a replica may need a port in its task's `resources`, whole cores, or a GPU.
import { expect, it } from "vitest";
import { AS_FOUND, attachedWorld, runToEnd } from "../helpers/attached.ts";
import { gateRow } from "../helpers/gate.ts";
import { startScaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

/** Three nodes with two cores and a GPU, and a replica on each. */
async function attach(job, policies = {}) {
  const config = { groups: [{ name: GROUP, ...AS_FOUND.policies, ...policies }] };
  const options = {
    group: { maxSize: 6 },
    image: { resources: { gpus: 1 } },
    sweeps: false,
    config,
  };
  const world = await attachedWorld(options, { id: "app", count: 3, ...job });
  startScaling(world, { storesServices: true });
  const { nomad } = world.cluster;
  const stopped = () =>
    [...nomad.state.allocations.values()].filter((each) => each.desiredStatus !== "run");
  return { world, nomad, stopped };
}

const NEEDS = [
  ["port 80 is taken", { staticPort: 80, isPortInTask: true }],
  ["not enough cores", { cores: 2, cpu: 0 }],
  ["no free device nvidia/gpu", { gpus: 1 }],
];

it.each(NEEDS)("a drain stops no replica while %s", async (why, job) => {
  const { world, stopped } = await attach(job, { events: { patienceSeconds: 600 } });
  const { outcome } = await runToEnd(world, "Drain Nodes", { nodes: [world.first] });
  expect([outcome, stopped()]).toEqual(["incomplete", []]);
  expect((await world.history()).join()).toContain(why);
});

it.each(gateRow(NEEDS))("shrinking stops no replica while %s", async (_, job) => {
  const { world, nomad, stopped } = await attach(job, { capacity: {} });
  await world.clock.advance(2 * 3_600);
  expect([stopped(), nomad.serving("app").length]).toEqual([[], 3]);
});

it.each([
  ["at once", 0],
  ["after seven minutes", 420],
])("a full pool rolls whose new nodes find their GPU %s", async (_, seconds) => {
  const { world, nomad } = await attach({ gpus: 1 }, { capacity: {} });
  const { aws } = world.cluster;
  const known = new Set(nomad.state.nodes.values());
  let [fewest, mostNodes] = [3, 3];
  nomad.onChange(({ kind, node }) => {
    fewest = Math.min(fewest, nomad.serving("app").length);
    mostNodes = Math.max(mostNodes, aws.autoScaling.group(GROUP).desiredCapacity);
    expect(nomad.blockedBy(nomad.job("app"))).toBeUndefined();
    if (kind !== "node" || known.has(node)) return;
    known.add(node);
    node.resources.gpus = 0;
    world.clock.in(seconds, () => nomad.findGpus(node, 1));
  });
  aws.autoScaling.group(GROUP).launchTemplate.latest += 1;
  const { outcome } = await runToEnd(world, "Roll Group", { group: GROUP, settle: "1m" });
  expect({ outcome, fewest }).toEqual({ outcome: "done", fewest: 2 });
  // A roll takes up to twice its disruption budget.
  expect(mostNodes).toBeLessThanOrEqual(5);
});
