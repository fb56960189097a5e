// The manual says that a roll moves allocations to new nodes, so that they don't have to move a second time. That also
// has to hold when the nodes in progress share a service, and so wait for each other.

import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { NEW, Patched } from "../helpers/patching.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

it.each(gateRow([1, 3]))(
  "a roll with a budget of %i restarts each single replica once",
  async (pool) => {
    const policies = { capacity: {}, budget: { pool, zone: pool } };
    const world = new RealLimits({ nodes: 12, policies });
    const { nomad } = world.cluster;
    // One service runs on all nodes. Every other node has a job that surges, and so drains later than its neighbours.
    await world.startServices(4, (n) =>
      n === 0 ? { count: 12, warmUpSeconds: 60 } : { count: 1, canaries: n < 12 ? n % 2 : 0 },
    );
    const placed = new Map<string, string>();
    const known = new Set(nomad.state.allocations.keys());
    nomad.onAllocationChange(({ id, job }) => {
      if (job.type === "service" && job.count === 1 && !job.canaries && !known.has(id))
        placed.set(id, job.id);
    });
    world.roll({ settle: "1m" });
    await world.wait(() => world.run?.finished, 7_200);

    expect(world.oldInstances).toEqual([]);
    expect(new Set(placed.values()).size).toBe(30);
    expect(placed.size).toBe(30);
  },
);

outsideGate(() => {
  it.each([
    ["its job's replacements fail everywhere", true, false],
    ["they do, and an old replica has failed too", true, true],
    ["tasks fail on the new node", false, false],
  ])(
    "a roll that stops since %s keeps a moved single replica there: %s",
    async (_, isKept, failsOld) => {
      const world = await Runbooks.atWork(
        {
          group: { instances: 2, maxSize: 6, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
          policies: { capacity: {}, disruption: { singleReplica: "restart" } },
          config: WHOLE_CLUSTER,
        },
        { id: "wiki" },
      );
      const { nomad } = world.cluster;
      await world.startWork({ id: "web", count: 4, check: true });
      world.cluster.releaseImage(GROUP, {});
      const id = world.ask("Roll Group", { group: GROUP });
      await world.until(() => world.running().some(({ migrate }) => migrate));
      if (isKept) {
        nomad.setJobFault("web", { how: "driver" });
        if (failsOld) nomad.failAllocation(world.running(world.instances[1]).at(-1));
      } else {
        const { id: nodeId } = [...nomad.state.nodes.values()].at(-1);
        nomad.setFault(nodeId, { how: "driver", jobs: ["web"] });
      }
      expect((await world.ended(id))?.outcome).toBe("stopped");
      const moves = nomad.state.ofJob("default/wiki").filter(({ migrate }) => migrate);
      expect(moves).toHaveLength(isKept ? 1 : 2);
      expect(world.instances.includes(world.hostsOf("wiki")[0])).toBe(!isKept);
    },
  );

  // One patching run should restart a service with one replica once. Nomad packs it onto another outdated node when the
  // trial's node is drained, so it is restarted again after the trial.
  it("a single replica is restarted once in a patching run", async () => {
    const disruption = { singleReplica: "auto" };
    const world = new Patched({ pools: { default: { size: 3, disruption } } });
    const jobs = ["wiki", "notes", "git"];
    for (const id of jobs) world.nomad.registerJob({ id, count: 1 });
    const restarts: string[] = [];
    const seen = new Set<string>();
    world.nomad.onAllocationChange(({ id, job, migrate }) => {
      if (migrate && !seen.has(id)) restarts.push(job.id);
      if (migrate) seen.add(id);
    });
    world.publish(NEW);

    const run = await world.ended();
    expect(world.imagesOf()).toEqual([NEW, NEW, NEW]);
    expect(restarts.toSorted(), run.finished?.why).toEqual(jobs.toSorted());
  });
});
