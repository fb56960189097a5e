import { patchedGroups } from "../../../core/contracts/config/patching.ts";
import { RunEvent } from "../../../core/contracts/events/outcomes.ts";
import { secondsBetween } from "../../../core/contracts/util/time.ts";
import { DAY, HOUR, type SeasonCluster } from "./cluster.ts";
import { DEVELOPMENT } from "./developers.ts";

// What only weeks show: machines that age, services that are restarted again and again, and things that pile up.

export type Broken = (invariant: string, how: string) => void;

/** The limit of a group that is not patched. */
const UNPATCHED_DAYS = 30;

/** No machine of a created cluster has an excuse: the database has to be patched, too. A team patches its own machines. */
export function watchAges(world: SeasonCluster, broken: Broken): { days: number } {
  const limits = new Map(patchedGroups(world.config).map((each) => [each.name, each.maxAgeDays]));
  const oldest = { days: 0 };
  const reported = new Set<string>();
  world.repeat(0, HOUR, () => {
    for (const { instanceId, group, launchedAt } of world.aws.autoScaling.members()) {
      const days = Math.floor(secondsBetween(launchedAt, world.clock.now()) / DAY);
      oldest.days = Math.max(oldest.days, days);
      const limit = limits.get(group) ?? (world.config.cluster ? UNPATCHED_DAYS : days);
      if (days <= limit || reported.has(instanceId)) continue;
      reported.add(instanceId);
      broken("no machine is older than its limit", `${instanceId} of ${group}`);
    }
  });
  return oldest;
}

/**
 * Counts how often a service with one replica lost it, other than by its owner's deployment. Each restart needs a cause of
 * its own: a fault of the replica's machine, a roll, the team's replacement of its group, or the replacement of a node whose image breaks a service. A scale-in replaces no node, so it is none.
 */
export function watchRestarts(
  world: SeasonCluster,
  faultOf: (id: string) => string | undefined,
  broken: Broken,
): { count: number } {
  const { nomad, aws } = world;
  const rolls = new Set<string>();
  aws.eventBridge.onEvent((event) => {
    const { run, outcome } = RunEvent.safeParse(event).data?.detail ?? {};
    if (outcome === "started") rolls.add(run);
    else rolls.delete(run);
  });
  const restarts = { count: 0 };
  const seen = new WeakSet<object>();
  const used = new Set<string>();
  nomad.onAllocationChange((allocation) => {
    const { job, nodeId, migrate, clientStatus } = allocation;
    const hasLeft = (migrate && clientStatus === "complete") || clientStatus === "lost";
    if (!hasLeft || job.type !== "service" || seen.has(allocation)) return;
    // The developers' replicas never serve, and healing rightly tries another node for those that fail their checks.
    if (job.namespace === DEVELOPMENT) return;
    seen.add(allocation);
    if (nomad.job(job.id, job.namespace).count > 1) return;
    if (nomad.serving(job.id, job.namespace).some((each) => each !== allocation)) return;
    restarts.count += 1;
    const id = world.instanceOf(nodeId);
    const { group } = aws.autoScaling.findMember(id) ?? {};
    const roll = [...rolls].find((run) => run.includes(`:${group}:`));
    const isWayBack = roll && world.breakingImages.has(aws.ec2.find(id)?.imageId);
    const replacement = world.replaced?.has(group) ? `the replacement of ${group}` : undefined;
    const cause =
      faultOf(id) ?? replacement ?? (isWayBack ? `the rejected image of ${roll}` : roll);
    world.tell(`restart of ${job.id} from ${id}, because of ${cause ?? "no replacement"}`);
    if (!cause || used.has(`${job.id} ${cause}`))
      broken(
        "a single replica restarts at most once for each replacement of its node",
        `${job.id} on ${id}`,
      );
    used.add(`${job.id} ${cause}`);
  });
  return restarts;
}

interface Stock {
  readonly count: (world: SeasonCluster) => number;
  /** It may grow for so long, since that is how long its items are kept. @default 0 */
  readonly fillsDays?: number;
  /** By so much it varies with what has happened lately. @default 0 */
  readonly variesPercent?: number;
}

const STOCKS: Readonly<Record<string, Stock>> = {
  items: { count: ({ table }) => table.items().length, fillsDays: 31, variesPercent: 25 },
  "items that never expire": {
    count: ({ table }) => table.items().filter(({ expiresAt }) => !expiresAt).length,
  },
  "bytes of items that never expire": {
    count: ({ table }) =>
      JSON.stringify(table.items().filter(({ expiresAt }) => !expiresAt)).length,
    variesPercent: 25,
  },
  "Consul tokens": { count: ({ consul }) => consul.tokens().length },
  "Nomad tokens": { count: ({ nomad }) => nomad.access.tokens.size },
  "Vault tokens": { count: ({ vault }) => vault.liveTokens().length },
  "Nomad nodes": { count: ({ nomad }) => nomad.state.nodes.size },
  "Consul nodes": { count: ({ consul }) => consul.nodes().length },
  parameters: { count: ({ aws }) => aws.parameters.list().length },
  // Each lost cluster of one server leaves its disk, which only its owner deletes.
  "final snapshots": {
    count: ({ aws, servers }) =>
      aws.ec2.snapshots.all.size - ((servers?.rafts.consul.foundings ?? 1) - 1),
    fillsDays: 45,
  },
};

/** Counts everything each night, when the cluster is at its smallest. @returns the counts by what they count. */
export function watchStocks(world: SeasonCluster): Map<string, number[]> {
  const counts = new Map(Object.keys(STOCKS).map((name) => [name, []]));
  world.repeat(HOUR, DAY, () => {
    for (const [name, { count }] of Object.entries(STOCKS)) counts.get(name).push(count(world));
  });
  return counts;
}

/** Something grows if it is higher in all of the last third of the days than ever in the first. */
export function growing(counts: ReadonlyMap<string, readonly number[]>): string[] {
  return [...counts].flatMap(([name, all]) => {
    const { fillsDays = 0, variesPercent = 0 } = STOCKS[name] ?? {};
    const days = all.slice(fillsDays);
    const third = Math.floor(days.length / 3);
    if (third < 3) return [];
    const [early, late] = [Math.max(...days.slice(0, third)), Math.min(...days.slice(-third))];
    return late > early * (1 + variesPercent / 100) ? `${name}: from ${early} to ${late}` : [];
  });
}
