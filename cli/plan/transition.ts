import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Pool } from "../../core/contracts/config/pools.ts";
import type { Comparison } from "./change.ts";
import { asWritten } from "./fields.ts";
import { poolsOf, removedPools, replacementsOf, sizeOf } from "./pools.ts";

/**
 * An intermediate configuration, deployed before the wanted one. It has all additions, but keeps the removed pools so that
 * they can be drained, and the function that removes the platform's jobs.
 */
export interface Transition {
  /** The configuration as a user would write it. */
  readonly written: object;
  /** The Auto Scaling groups to empty during the transition. */
  readonly groups: readonly string[];
  /** Whether the platform's jobs are removed from Nomad during the transition. */
  readonly removesJobs: boolean;
}

/** @returns undefined if the wanted configuration can be deployed at once. */
export function planTransition(comparison: Comparison): Transition | undefined {
  const { before, after } = comparison;
  const kept = poolsOf(after);
  // An empty group needs no drain, unless `capacity` can make it grow at any moment.
  const removed = removedPools(comparison).filter(
    (pool) => hasGroup(pool, comparison) && (sizeOf(pool, comparison) > 0 || pool.capacity),
  );
  const removesJobs = Boolean(before.platform && !after.platform);
  if (removed.length === 0 && !removesJobs) return undefined;
  const pools = [
    ...kept.map((pool) => withCapacityFor(removed, pool, comparison)),
    ...removed.map((pool) => withoutGrowth(pool, comparison)),
  ];
  // Keep a minimal section `platform`, since the function that removes the jobs exists only with that section.
  const { nomadTokenSecret, clientSecurityGroupIds } = before.platform ?? {};
  const written = {
    ...asWritten(after),
    ...(after.cluster && { cluster: { ...after.cluster, pools } }),
    ...(removesJobs && { platform: { nomadTokenSecret, clientSecurityGroupIds } }),
  };
  return { written, groups: removed.map(({ name }) => groupName(after.name, name)), removesJobs };
}

/**
 * Whether the pool's Auto Scaling group exists. After a failed deployment, the deployed configuration can have a pool
 * without one.
 */
function hasGroup({ name }: Pool, { before, facts: { sizes } }: Comparison): boolean {
  return (
    sizes?.has(groupName(before.name, name)) ?? poolsOf(before).some((pool) => pool.name === name)
  );
}

/**
 * Raises a new pool's `minSize` to the number of instances that it replaces. The configured `minSize` is restored after the
 * transition. Lowering a minimum terminates no instance.
 */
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

/**
 * A removed pool as it is deployed during the transition: without scaling, patching or a warm pool. If its group's maximum
 * has been raised, that maximum stays. Resetting it would make Auto Scaling terminate instances before their voluntary drains.
 */
function withoutGrowth(old: Pool, comparison: Comparison): Pool {
  const { capacity, scaling, patching, ...pool } = old;
  const group = comparison.facts.groups?.get(groupName(comparison.before.name, pool.name));
  const maxSize = Math.max(group?.maxSize ?? pool.maxSize, sizeOf(old, comparison), 1);
  return { ...pool, minSize: 0, maxSize, warmPool: 0 };
}
