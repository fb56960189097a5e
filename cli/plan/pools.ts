import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { nodePoolOf, type Pool } from "../../core/contracts/config/pools.ts";
import { volumesWithLocalData, withoutStandby } from "../../core/contracts/config/volumes.ts";
import { property, resourcesOf, type StackTemplate } from "../deploy/assembly.ts";
import type { Comparison } from "./change.ts";

export function poolsOf({ cluster }: Config): readonly Pool[] {
  return cluster?.pools ?? [];
}

/** How many instances a deployed pool has, or its maximum if the sizes are unknown. */
export function sizeOf(pool: Pool, { before, facts: { sizes } }: Comparison): number {
  return sizes ? (sizes.get(groupName(before.name, pool.name)) ?? 0) : pool.maxSize;
}

export function removedPools({ before, after }: Comparison): Pool[] {
  return poolsOf(before).filter((pool) => !poolsOf(after).some(({ name }) => name === pool.name));
}

/**
 * The configuration with each pool's `maxSize` and `spotPercent` as the deployed templates have them.
 * The deployed configuration is read from the Lambda functions, which are updated before the groups. If a deployment failed
 * between the two, that configuration has values that the groups never got.
 */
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
          maxSize: withoutStandby(
            config,
            groupName(config.name, pool.name),
            Number(property(group, "MaxSize")),
          ),
          spotPercent: 100 - Number(onDemand),
        }
      : pool;
  });
  return config.cluster ? { ...config, cluster: { ...config.cluster, pools } } : config;
}

/** The pools of a configuration that share this pool's Nomad node pool, so that allocations can move between them. */
export function replacementsOf(removed: Pool, config: Config): Pool[] {
  return poolsOf(config).filter((pool) => nodePoolOf(pool) === nodePoolOf(removed));
}

export function poolNamed(config: Config, name: string): Pool | undefined {
  return poolsOf(config).find((pool) => pool.name === name);
}

/** A sentence to append that names the volumes lost with each instance; empty if there are none. */
export function lostVolumesWarning(pool: Pool): string {
  const deleted = volumesWithLocalData(pool).map(
    ({ name, gigabytes }) => `${name} (${gigabytes} GB)`,
  );
  return deleted.length > 0
    ? ` These volumes are deleted with each instance: ${deleted.join(", ")}.`
    : "";
}
