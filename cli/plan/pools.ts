import { matchesGlob } from "node:path";
import { jobName } from "../../core/cluster/job-names.ts";
import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { architectureOf, nodePoolOf, type Pool } from "../../core/contracts/config/pools.ts";
import { counted, listed } from "../../core/contracts/util/text.ts";
import { property, resourcesOf, type StackTemplate } from "../deploy/assembly.ts";
import {
  type Comparison,
  confirm,
  type Edit,
  type Effect,
  type Rule,
  safe,
  warning,
} from "./change.ts";

export const AFTER_ROLL = safe("New machines get it. Running machines need a roll.");
const NO_TERMINATION = safe("Auto Scaling terminates no instance for it.");

export function poolsOf({ cluster }: Config): readonly Pool[] {
  return cluster?.pools ?? [];
}

/** How many instances a deployed pool has, or without that fact, can have. */
export function sizeOf(pool: Pool, { before, facts: { sizes } }: Comparison): number {
  return sizes ? (sizes.get(groupName(before.name, pool.name)) ?? 0) : pool.maxSize;
}

export function removedPools({ before, after }: Comparison): Pool[] {
  return poolsOf(before).filter((pool) => !poolsOf(after).some(({ name }) => name === pool.name));
}

/** The functions are deployed before the groups. After a failure between them, only the templates know the groups' limits. */
export function withDeployedLimits(config: Config, stacks: readonly StackTemplate[]): Config {
  const groups = resourcesOf(stacks, "AutoScaling::AutoScalingGroup");
  const pools = poolsOf(config).map((pool) => {
    const group = groups.find(
      (each) => property(each, "AutoScalingGroupName") === groupName(config.name, pool.name),
    );
    const onDemand =
      property(
        group,
        "MixedInstancesPolicy.InstancesDistribution.OnDemandPercentageAboveBaseCapacity",
      ) ?? 100;
    return group
      ? {
          ...pool,
          maxSize: Number(property(group, "MaxSize")),
          spotPercent: 100 - Number(onDemand),
        }
      : pool;
  });
  return config.cluster ? { ...config, cluster: { ...config.cluster, pools } } : config;
}

/** The pools of a configuration that can take the allocations of a removed pool. */
export function replacementsOf(removed: Pool, config: Config): Pool[] {
  return poolsOf(config).filter((pool) => nodePoolOf(pool) === nodePoolOf(removed));
}

export const addedOrRemoved: Rule = (edit) => {
  const pool = find(edit.before, edit);
  if (!pool) return safe("Its Auto Scaling group is created.");
  if (sizeOf(pool, edit) === 0) return warning("Its Auto Scaling group is empty, and is deleted.");
  const targets = listed(replacementsOf(pool, edit.after).map(({ name }) => name));
  const drain = targets
    ? `Its nodes are drained to ${targets}, and then its group is deleted. Local data blocks the drain.`
    : `Its nodes are drained, and then its group is deleted. No other pool has the node pool ${nodePoolOf(pool)}, so its jobs block the drain until you stop or move them.`;
  const loss = lostVolumes(pool);
  return (loss || !targets ? confirm : warning)(drain + loss);
};

export const nodePool = ofPool((old, pool) =>
  nodePoolOf(old) === nodePoolOf(pool)
    ? undefined
    : confirm(
        `Jobs of the node pool ${nodePoolOf(old)} lose capacity with each replaced machine. It is safer to add a pool, move the jobs, and remove this pool.`,
      ),
);

export const maxSize = ofPool((old, pool, edit) => {
  const surplus = sizeOf(old, edit) - pool.maxSize;
  if (surplus <= 0) return NO_TERMINATION;
  const instances = `${edit.facts.sizes ? "" : "up to "}${counted(surplus, "instance")}`;
  return confirm(
    `Auto Scaling terminates ${instances} of its choice, with forced drains.${lostVolumes(old)}`,
  );
});

export const spotPercent = ofPool((old, _pool, edit) =>
  sizeOf(old, edit) === 0
    ? NO_TERMINATION
    : confirm(
        `Auto Scaling replaces instances by itself to reach that share, with forced drains.${lostVolumes(old)} Rename the pool as well to have voluntary drains.`,
      ),
);

export const scaling = ofPool((old, pool) => {
  if (!pool.scaling) return NO_TERMINATION;
  const { metric, targetPercent = 0 } = old.scaling ?? {};
  return metric === pool.scaling.metric && pool.scaling.targetPercent < targetPercent
    ? NO_TERMINATION
    : mayScaleIn(old);
});

export const minSize = ofPool((old, pool) =>
  pool.scaling && pool.minSize < old.minSize ? mayScaleIn(old) : NO_TERMINATION,
);

function mayScaleIn(pool: Pool): Effect {
  const loss = lostVolumes(pool);
  return (loss ? confirm : warning)(
    `Target tracking may terminate instances, with forced drains.${loss}`,
  );
}

export const instanceTypes = ofPool((old, pool) =>
  architectureOf(old) === architectureOf(pool)
    ? AFTER_ROLL
    : warning(
        `From the next launch on, machines are ${architectureOf(pool)}. Images that exist only for ${architectureOf(old)} fail on them.`,
      ),
);

/** For what a node offers to jobs. To offer more harms none. */
export const offered: Rule = ({ from, to }) => {
  const isKept =
    typeof from !== "string" &&
    Object.entries(from ?? {}).every(
      ([key, value]) => JSON.stringify(Object(to)[key]) === JSON.stringify(value),
    );
  return isKept
    ? AFTER_ROLL
    : warning("New machines get it, and take no job that depends on the old value.");
};

export const datacenter: Rule = ({ before, after, facts, entry }) => {
  const moves = before.groups.flatMap(({ name, join }) => {
    const to = after.groups.find((group) => group.name === name)?.join.datacenter;
    const isMeant = !entry || name === groupName(before.name, entry);
    return isMeant && to && join.datacenter && to !== join.datacenter ? { ...join, to } : [];
  });
  if (!moves[0]) return AFTER_ROLL;
  const stranded = (facts.services ?? []).filter(({ nodePool, datacenters = ["*"] }) =>
    moves.some(
      (move) =>
        [move.nodePool, "all"].includes(nodePool) &&
        datacenters.some((pattern) => matchesGlob(move.datacenter ?? "", pattern)) &&
        !datacenters.some((pattern) => matchesGlob(move.to, pattern)),
    ),
  );
  const jobs = listed([...new Set(stranded.map(jobName))]);
  return warning(
    `New machines take no job that names only ${moves[0].datacenter}${jobs && `: ${jobs}`}. Add ${moves[0].to} to such jobs first.`,
  );
};

/** A rule for a field of a pool that both configurations have. */
function ofPool(judge: (old: Pool, pool: Pool, edit: Edit) => Effect | undefined): Rule {
  return (edit) => {
    const [old, pool] = [find(edit.before, edit), find(edit.after, edit)];
    return old && pool && judge(old, pool, edit);
  };
}

function find(config: Config, { entry }: Edit): Pool | undefined {
  return poolsOf(config).find(({ name }) => name === entry);
}

/** A sentence to append, or nothing. */
function lostVolumes({ volumes }: Pool): string {
  const lasting = volumes.flatMap(({ name, gigabytes, ephemeral }) =>
    ephemeral ? [] : `${name} (${gigabytes} GB)`,
  );
  return lasting.length > 0
    ? ` Each instance takes its volumes with it: ${lasting.join(", ")}.`
    : "";
}
