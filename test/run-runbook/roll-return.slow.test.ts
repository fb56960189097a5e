// A roll that a failing service has stopped removes its new nodes in turn. A replica that moved to another new node could restart again.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const JOBS = ["wiki", "api", "blog", "mail", "search", "shop", "forum", "chat", "queue"];

/** The image breaks only services of the second old node. So the trial passes, and the roll adds more new nodes. */
async function failedRoll({
  broken = ["api"],
  jobs = 6,
  settings = (_id) => ({}),
  growsLate = false,
  atStop = async (_world) => {},
}) {
  const world = await Runbooks.atWork(
    {
      group: { instances: 3, maxSize: 8, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: { disruption: { singleReplica: "auto" } },
      config: WHOLE_CLUSTER,
    },
    ...JOBS.slice(0, jobs).map((id) => ({ id, check: true, ...settings(id) })),
  );
  const { nomad, aws } = world.cluster;
  const size = () => aws.autoScaling.group(GROUP).desiredCapacity;
  const failure = { kind: "tasks-fail", how: "crash", jobs: broken };
  world.cluster.releaseImage(GROUP, { bootSeconds: 60, failure });
  const id = world.ask("Roll Group", { group: GROUP });
  if (growsLate) {
    await world.until(() => world.run(id)?.nodes?.length === 3, 3_600);
    aws.autoScaling.setDesiredCapacity(GROUP, size() + 1);
  }
  await world.until(() => world.run(id)?.stopped !== undefined, 3_600);
  await atStop(world);
  await world.until(() => world.run(id).surge.surplus?.length > 0, 3_600);
  const earlier = new Set(nomad.state.allocations.values());
  expect((await world.ended(id)).why).toMatch(/has crashed .*, but it works on the old nodes/);

  // Nomad reschedules a failed replica after a delay of its own, which may end between two removals.
  const moved = [...nomad.state.allocations.values()].filter(
    (each) => !earlier.has(each) && !broken.includes(each.job.id),
  );
  const onNewNodes = moved.filter(({ nodeName }) => !world.instances.includes(nodeName));
  return { moved, onNewNodes, size: size(), journal: world.said(id).join("\n") };
}

it.each(
  gateRow([
    { when: "the failing replica has left" },
    {
      when: "a drain and a boot outlast the verdict",
      broken: ["api", "search"],
      jobs: 9,
      settings: (id) => ({ shutdownDelaySeconds: { api: 30, queue: 90 }[id] ?? 0 }),
      growsLate: true,
    },
  ]),
)("the healthy services return to the old nodes if $when", async (story) => {
  const { moved, onNewNodes, journal } = await failedRoll(story);
  expect(moved).not.toEqual([]);
  expect(
    onNewNodes.map(({ job }) => job.id),
    journal,
  ).toEqual([]);
  expect(journal).toContain("new nodes ineligible, so that allocations move to old ones");
});

async function fillOldNodes({ cluster: { nomad }, clock, instances }) {
  const added = [...nomad.state.nodes.values()].filter(({ name }) => !instances.includes(name));
  for (const node of added) nomad.writes.setEligibility(node, false);
  nomad.registerJob({ id: "large", count: 2, memoryMb: 59_400 });
  nomad.registerJob({ id: "small", count: 2, memoryMb: 300 });
  await clock.advance(0.5);
  for (const node of added) nomad.writes.setEligibility(node, true);
}

it.each([
  ["the old nodes are full", () => {}],
  ["a corrected image also outdates the new nodes", (cluster) => cluster.releaseImage(GROUP, {})],
])("the group gets its original size although %s", async (_when, change) => {
  const { size, onNewNodes, journal } = await failedRoll({
    async atStop(world) {
      change(world.cluster);
      await fillOldNodes(world);
    },
  });
  expect(size, journal).toBe(3);
  expect(onNewNodes).not.toEqual([]);
});
