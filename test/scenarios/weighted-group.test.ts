// A group whose sizes count units of capacity, and not instances.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { CLIENTS, teamCluster } from "../helpers/team-cluster.ts";

async function weighted(weight: number, units: number) {
  const sizes = { minSize: units, desiredCapacity: units, maxSize: 2 * units };
  const team = await teamCluster({ weight, ...sizes });
  team.nomad.registerJob({ id: "web", count: 2, check: true });
  await team.clock.advance(60);
  return { ...team, sizes };
}

it("with four units for each instance, a frozen host is replaced within 20 minutes", async () => {
  const { world, nomad, clock, group, old, sizes } = await weighted(4, 12);
  nomad.powerOff(world.nodeId(old[0]));
  await world.machines.find(old[0]).goDown();
  await clock.advance(20 * 60);

  expect([...group.members.keys()]).not.toContain(old[0]);
  expect(group.members.size).toBe(3);
  expect(group).toMatchObject(sizes);
});

it.each(
  gateRow([
    [8, 4, 6],
    [4, 8, 3],
  ]),
)(
  "a roll from %i to %i units for each instance finishes, and sets no size",
  async (from, to, instances) => {
    const { world, aws, nomad, clock, group, run, sizes } = await weighted(from, 24);
    group.weight = to;
    group.launchTemplate.latest += 1;
    expect(await run("Roll Group", { group: CLIENTS, settle: "1m" }, 7_200)).toMatchObject({
      outcome: "done",
    });
    await clock.advance(300);

    expect([...group.members.values()].map(({ weight }) => weight)).toEqual(
      Array(instances).fill(to),
    );
    expect(group).toMatchObject(sizes);
    expect([nomad.serving("web").length, world.killed, aws.mails]).toEqual([2, [], []]);
  },
);
