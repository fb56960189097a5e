import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Pool } from "../../core/contracts/config/pools.ts";
import type { Comparison } from "./change.ts";
import { asWritten } from "./fields.ts";
import { poolsOf, removedPools, replacementsOf, sizeOf } from "./pools.ts";

/** A configuration that is deployed on the way: it has all additions, and still what the removals need. */
export interface Transition {
  /** As a file would have it. */
  readonly written: object;
  /** The Auto Scaling groups to empty while it is deployed. */
  readonly groups: readonly string[];
  /** Whether the platform's jobs leave Nomad while it is deployed. */
  readonly removesJobs: boolean;
}

/** @returns undefined if the wanted configuration can be deployed at once. */
export function planTransition(comparison: Comparison): Transition | undefined {
  const { before, after } = comparison;
  const kept = poolsOf(after);
  // An empty group needs no drain, unless it can grow at any moment.
  const removed = removedPools(comparison).filter(
    (pool) => hasGroup(pool, comparison) && (sizeOf(pool, comparison) > 0 || pool.capacity),
  );
  const removesJobs = Boolean(before.platform && !after.platform);
  if (removed.length === 0 && !removesJobs) return undefined;
  const pools = [
    ...kept.map((pool) => withCapacityFor(removed, pool, comparison)),
    ...removed.map((pool) => withoutGrowth(pool, comparison)),
  ];
  // The function that removes the jobs exists only with this section.
  const { nomadTokenSecret, clientSecurityGroupIds } = before.platform ?? {};
  const written = {
    ...asWritten(after),
    ...(after.cluster && { cluster: { ...after.cluster, pools } }),
    ...(removesJobs && { platform: { nomadTokenSecret, clientSecurityGroupIds } }),
  };
  return { written, groups: removed.map(({ name }) => groupName(after.name, name)), removesJobs };
}

/** After a failed deployment, the functions may know a pool whose group does not exist. */
function hasGroup({ name }: Pool, { before, facts: { sizes } }: Comparison): boolean {
  return (
    sizes?.has(groupName(before.name, name)) ?? poolsOf(before).some((pool) => pool.name === name)
  );
}

/** New pools start with as many instances as they replace. Their own `minSize` returns afterwards, which terminates none. */
function withCapacityFor(removed: readonly Pool[], pool: Pool, comparison: Comparison): Pool {
  if (hasGroup(pool, comparison) || !comparison.facts.sizes) return pool;
  let instances = 0;
  for (const old of removed) {
    const added = replacementsOf(old, comparison.after).filter(
      (each) => !hasGroup(each, comparison),
    );
    if (added.includes(pool)) instances += sizeOf(old, comparison) / added.length;
  }
  return { ...pool, minSize: Math.max(pool.minSize, Math.min(pool.maxSize, Math.ceil(instances))) };
}

/** The group keeps a maximum that has been raised, since the file's would end instances before their voluntary drains. */
function withoutGrowth(old: Pool, comparison: Comparison): Pool {
  const { capacity, scaling, patching, ...pool } = old;
  const group = comparison.facts.groups?.get(groupName(comparison.before.name, pool.name));
  const maxSize = Math.max(group?.maxSize ?? pool.maxSize, sizeOf(old, comparison), 1);
  return { ...pool, minSize: 0, maxSize, warmPool: 0 };
}
