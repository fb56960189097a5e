import { nodePoolOf } from "../../../core/contracts/config/pools.ts";
import type { JobInput } from "../../../local/nomad/job.ts";
import { UNTIDY } from "../../helpers/untidy.ts";
import { DAY, HOUR, memoryOf, type SeasonCluster } from "./cluster.ts";
import { databaseJobs } from "./database.ts";

/**
 * Starts what the cluster's owner does. Four services run, two of them with one replica, and perhaps a database. On workdays `web` needs one
 * node more than the pool's minimum, at night a batch job runs, and on Tuesdays these services are deployed. Small untidy workloads run beside them.
 */
export function startOwner(world: SeasonCluster): void {
  const { nomad, clock } = world;
  const pool = servicePool(world);
  const eighth = Math.floor(memoryOf(pool) / 8);
  const usual = {
    check: true,
    warmUpSeconds: 10,
    stopTakesSeconds: 3,
    memoryMb: Math.floor(0.75 * eighth),
  };
  const nodes = Math.max(1, pool.minSize);
  const web = {
    night: nodes + 1,
    day: pool.capacity && pool.maxSize > nodes ? 8 * nodes - 1 : nodes + 2,
  };
  const services: JobInput[] = [
    { ...usual, id: "web", count: web.night, memoryMb: eighth, canaries: 1, signals: ["SIGQUIT"] },
    { ...usual, id: "api", count: 2 },
    { ...usual, id: "shop", count: 1, canaries: 1 },
    { ...usual, id: "wiki", count: 1 },
    ...databaseJobs(world),
  ];
  for (const service of services) nomad.registerJob({ ...service, image: "0" });
  for (const start of Object.values(UNTIDY)) start(world);

  const scale = (count: number) => () => {
    if (clock.now().getUTCDay() % 6 !== 0) nomad.scaleJob(nomad.job("web"), count);
  };
  world.repeat(8 * HOUR, DAY, scale(web.day));
  world.repeat(19 * HOUR, DAY, scale(web.night));

  const spot = spotPool(world);
  const batch = spot
    ? { count: 2, memoryMb: 5_000, nodePool: nodePoolOf(spot), runsSeconds: 2 * HOUR }
    : { count: 1, memoryMb: 2 * eighth, runsSeconds: 600 };
  world.repeat(2 * HOUR, DAY, () =>
    nomad.registerJob({
      ...batch,
      signals: ["SIGTERM"],
      id: `report/periodic-${world.minute}`,
      type: "batch",
    }),
  );

  world.repeat(DAY + 10.5 * HOUR, 7 * DAY, () => {
    for (const service of services) {
      const count = service.id === "web" ? nomad.job("web").count : service.count;
      nomad.registerJob({ ...service, count, image: `${world.minute}` });
      if (service.canaries) promote(world, service.id);
    }
  });
}

/** The pool of the jobs that name none. */
export function servicePool({ pools }: SeasonCluster) {
  const pool = pools.find((each) => nodePoolOf(each) === "default");
  if (!pool) throw new Error('a season needs a pool in the node pool "default"');
  return pool;
}

export function spotPool({ pools }: SeasonCluster) {
  return pools.find(({ spotPercent, capacity }) => spotPercent === 100 && capacity);
}

/** Nomad's `auto_promote`. */
function promote(world: SeasonCluster, id: string): void {
  const { nomad, clock } = world;
  clock.in(20, () => {
    const job = nomad.job(id);
    const canaries = nomad.state
      .ofGroup(job)
      .filter((each) => each.canary && each.job.version === job.version);
    if (canaries.some(({ health }) => health)) nomad.promote(job);
    else if (nomad.deploymentOf(job) === "running") promote(world, id);
  });
}
