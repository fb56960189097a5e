// A stateless service mounts a log folder that it has given up, and so looks like a store with a quorum. It must still be rolled and healed.
import { describe, expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const LOGS = { id: "app", check: true, dockerVolumes: ["/var/log/app:/logs"] };
const GIVEN_UP = { ...LOGS, meta: { drover_leave_data: "true" } };

async function pool(instances: number) {
  const world = await observedCluster({ group: { instances }, edit: withHealing });
  world.nomad.stopJob("web");
  return {
    ...world,
    /** Hosts hang for good. @returns how many replicas serve after that time. */
    async hang(hosts: number, minutes: number): Promise<number> {
      await world.clock.advance(120);
      for (const id of world.instances.slice(0, hosts)) await world.cluster.hang(id, "lasting");
      await world.clock.advance(minutes * 60);
      return world.nomad.serving("app").length;
    },
  };
}

it.each([
  [3, 3],
  [4, 2],
])("a roll replaces every node under %i healthy replicas on %i nodes", async (count, nodes) => {
  const { aws, nomad, clock, instances, run } = await pool(nodes);
  nomad.registerJob({ ...GIVEN_UP, count, distinctHosts: count === nodes });
  await clock.advance(120);
  const group = aws.autoScaling.group("clients");
  group.launchTemplate.latest += 1;
  const { finished } = await run("Roll Group", { group: "clients", settle: "1m" }, 16 * 60);
  expect(instances.filter((id) => group.members.has(id))).toEqual([]);
  expect(finished).toMatchObject({ outcome: "done" });
});

describe("in a full pool, a host that no source hears is replaced", () => {
  it("with four replicas on two nodes", async () => {
    const { nomad, cluster, instances, hang } = await pool(2);
    const { memoryMb } = nomad.node(cluster.nodeId(instances[0])).resources;
    nomad.registerJob({ ...GIVEN_UP, count: 4, memoryMb: Math.floor(0.4 * memoryMb) });
    expect(await hang(1, 22)).toBe(4);
  });

  outsideGate(() => {
    it("as one of three", async () => {
      const { nomad, hang } = await pool(3);
      nomad.registerJob({ ...GIVEN_UP, count: 3, distinctHosts: true });
      expect(await hang(1, 22)).toBe(3);
    });

    it("as two of three", async () => {
      const { nomad, hang } = await pool(3);
      nomad.registerJob({ ...GIVEN_UP, count: 3, distinctHosts: true });
      expect(await hang(2, 48)).toBe(3);
    });
  });
});
