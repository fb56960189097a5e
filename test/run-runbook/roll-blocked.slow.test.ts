import { expect, it } from "vitest";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

it.each([0, 1, 3])(
  "a roll of five nodes, %i of them with local data, ends within an hour",
  async (count) => {
    const world = await Runbooks.atWork(
      {
        group: { instances: 5, maxSize: 20, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
        policies: { capacity: { shrink: "never" }, disruption: { singleReplica: "auto" } },
        config: WHOLE_CLUSTER,
      },
      { id: "web", count: 5 },
      { id: "db", count, distinctHosts: true, dockerVolumes: ["/srv/db:/data"] },
    );
    world.cluster.releaseImage(GROUP, {});
    const id = world.ask("Roll Group", { group: GROUP });
    const states = new Map<string, number>();
    let minutes = 0;
    for (; !world.run(id)?.finished && minutes < 1_600; minutes += 1) {
      await world.clock.advance(60);
      const { members, desiredCapacity } = world.cluster.aws.autoScaling.group(GROUP);
      const old = [...members.values()].filter(({ instanceId }) =>
        world.instances.includes(instanceId),
      );
      states.set(`size ${desiredCapacity}, old ${old.length}`, minutes + 1);
    }
    expect([...states.keys()].at(-1)).toMatch(/^size 5,/);
    expect(world.run(id).stayed).toHaveLength(count);
    expect(
      minutes,
      `until minute: ${[...states].join("; ")}; ${world.run(id)?.finished?.outcome}`,
    ).toBeLessThan(60);
  },
);

// Local data blocks every node, as the dry run knows within seconds.
// Right: the roll launches no instance and cordons no node.
it("a roll that can replace nothing changes nothing", async () => {
  const world = await Runbooks.atWork(
    {
      group: { instances: 5, maxSize: 8, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: { capacity: { shrink: "never" }, disruption: { singleReplica: "auto" } },
      config: WHOLE_CLUSTER,
    },
    { id: "db", count: 5, distinctHosts: true, dockerVolumes: ["/srv/db:/data"] },
  );
  world.cluster.releaseImage(GROUP, {});
  const id = world.ask("Roll Group", { group: GROUP });
  await world.ended(id);

  const count = (text: string) => world.said(id).filter((line) => line.includes(text)).length;
  expect({
    launches: count("raised the desired capacity"),
    cordons: count("nodes ineligible"),
  }).toEqual({
    launches: 0,
    cordons: 0,
  });
});
