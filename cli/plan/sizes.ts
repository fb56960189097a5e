import { groupName, serversGroup } from "../../core/contracts/config/cluster.ts";
import type { Pool } from "../../core/contracts/config/pools.ts";
import { counted, listed } from "../../core/contracts/util/text.ts";
import { type Change, type Comparison, confirm, type Effect, warning } from "./change.ts";
import { lostVolumesWarning, poolNamed, poolsOf, sizeOf } from "./pools.ts";

/**
 * Reports group sizes that an operator or a roll has changed, and what is lost when a deployment resets them. Any update of a
 * group restores the template's sizes, and a new AMI is enough to cause an update.
 */
export function compareSizes(comparison: Comparison): Change[] {
  const { before, after, facts } = comparison;
  const poolChanges = poolsOf(after).flatMap((pool) => {
    const old = poolNamed(before, pool.name);
    if (!old) return [];
    const group = facts.groups?.get(groupName(after.name, pool.name));
    const path = `cluster.pools.${pool.name}`;
    const scaleIn =
      old.maxSize === pool.maxSize && judgeLowerMaximum(old, pool.maxSize, comparison);
    const { maxSize = sizeOf(old, comparison), minSize = old.minSize } = group ?? {};
    const hasDrifted = (field: "minSize" | "maxSize"): boolean =>
      group !== undefined && group[field] !== old[field] && group[field] !== pool[field];
    const maxSizeEffect =
      scaleIn || (hasDrifted("maxSize") && warning(`The pool grows to at most ${pool.maxSize}.`));
    const minSizeEffect =
      hasDrifted("minSize") &&
      (pool.scaling && minSize > pool.minSize
        ? judgeScaleIn(old)
        : warning(`The pool keeps at least ${counted(pool.minSize, "instance")}.`));
    return [
      ...(maxSizeEffect ? [reset(`${path}.maxSize`, maxSize, pool.maxSize, maxSizeEffect)] : []),
      ...(minSizeEffect ? [reset(`${path}.minSize`, minSize, pool.minSize, minSizeEffect)] : []),
    ];
  });
  const count = after.cluster?.servers.count ?? 0;
  const servers = facts.groups?.get(serversGroup(after))?.desired ?? 0;
  if (servers <= Math.max(count, before.cluster?.servers.count ?? 0)) return poolChanges;
  const serversLeave = warning(
    `Auto Scaling terminates ${counted(servers - count, "server")}, one at a time.`,
  );
  const terminates = servers - count;
  return [
    ...poolChanges,
    reset("cluster.servers.count", servers, count, { ...serversLeave, terminates }),
  ];
}

/** Warns if the groups' sizes could not be read. Don't call it for a plan that only compares two files, which reads no sizes. */
export function warnOfUnreadSizes({ before, facts }: Comparison): Change[] {
  if (!before.cluster || facts.groups) return [];
  const effect = warning(
    "These credentials are not allowed to describe the Auto Scaling groups. If a group's size has been raised, the deployment sets it back.",
  );
  return [{ path: "sizes", edit: "unknown", ...effect }];
}

function reset(path: string, from: number, to: number, effect: Effect): Change {
  const cause = `The group's size has been ${from > to ? "raised" : "lowered"} to ${from}, and a deployment sets it back. To keep that size, put it into the configuration.`;
  return {
    path,
    edit: `${from} → ${to}`,
    from,
    to,
    ...effect,
    effect: `${cause} ${effect.effect}`,
  };
}

/** The effect of setting a pool's maximum below its current size. @returns undefined if no instance has to be terminated. */
export function judgeLowerMaximum(
  pool: Pool,
  maxSize: number,
  comparison: Comparison,
): Effect | undefined {
  const { sizes, groups } = comparison.facts;
  const group = groups?.get(groupName(comparison.before.name, pool.name));
  // A lower maximum reduces only the desired capacity, which excludes instances in standby and instances that are being replaced.
  const terminates = (group?.desired ?? sizeOf(pool, comparison)) - maxSize;
  if (terminates <= 0) return undefined;
  const ids = listed(group?.instances.map(({ id }) => id) ?? []);
  const effect = confirm(
    `Auto Scaling terminates ${sizes ? "" : "up to "}${counted(terminates, "instance")} of its choice${ids && ` among ${ids}`}, with forced drains.${lostVolumesWarning(pool)}`,
  );
  return { ...effect, terminates };
}

export function judgeScaleIn(pool: Pool): Effect {
  const loss = lostVolumesWarning(pool);
  return (loss ? confirm : warning)(
    `Target tracking may terminate instances, with forced drains.${loss}`,
  );
}
