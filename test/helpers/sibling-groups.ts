import { parse, stringify } from "yaml";
import { startOn } from "./placement.ts";
import { SHIPPED, WholeCluster } from "./whole-cluster.ts";

export const SERVICE = {
  check: true,
  warmUpSeconds: 20,
  memoryMb: 9_000,
  restarts: { attempts: 2 },
};

/**
 * Two on-demand nodes in the pool `default`, and three Spot nodes in the same node pool. All have spare capacity.
 * @param perNode how many single replicas each node runs.
 * @param pool more settings of both pools.
 * @param job more for each service.
 */
export async function besideSpot({ perNode = 1, pool = {}, job = {} } = {}) {
  const file = parse(SHIPPED.init());
  const { servers, pools } = file.cluster;
  delete servers.patching;
  Object.assign(pools[0], { patching: undefined, minSize: 2, maxSize: 5 }, pool);
  const spotPool = { name: "spot", nodePool: "default", spotPercent: 100, capacity: undefined };
  pools.push({ ...pools[0], ...spotPool, minSize: 3 });
  const world = await WholeCluster.deployed(stringify(file));
  const [old, spot] = [world.serving(), world.serving("spot")];
  const all = [...old, ...spot];
  const jobs = Array.from({ length: perNode * all.length }, (_, index) => `app${index}`);
  for (const [index, id] of jobs.entries())
    await startOn(world, all[index % all.length], { id, ...SERVICE, ...job });
  await world.clock.advance(1_200);
  const oldNodes = all.map((id) => world.nodeId(id));
  return {
    ...{ world, old, spot, jobs },
    cordonedSiblings: () =>
      spot.filter((id) => world.nomad.node(world.nodeId(id))?.eligible === false),
    /** The registry fails for 20 s, when the first service is placed on a new node. */
    failFirstPull(): void {
      let hasFailed = false;
      world.nomad.onAllocationChange(({ job, nodeId }) => {
        if (hasFailed || !jobs.includes(job.id) || oldNodes.includes(nodeId)) return;
        hasFailed = true;
        world.nomad.setJobFault(job.id, { how: "pull" });
        world.clock.in(20, () => world.nomad.setJobFault(job.id, undefined));
      });
    },
  };
}
