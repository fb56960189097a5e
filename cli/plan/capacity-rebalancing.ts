import { groupName } from "../../core/contracts/config/cluster.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { GroupName } from "../../core/contracts/ids.ts";
import { property, resourcesOf, type StackTemplate } from "../deploy/assembly.ts";
import { type Change, warning } from "./change.ts";
import { poolsOf } from "./pools.ts";

/** Warns of each Spot pool whose instances at risk Auto Scaling stops replacing, unless Drover replaces them instead. */
export function compareCapacityRebalancing(
  deployed: readonly StackTemplate[],
  wanted: readonly StackTemplate[],
  config: Config,
): Change[] {
  const [before, after] = [rebalancedGroups(deployed), rebalancedGroups(wanted)];
  return poolsOf(config).flatMap(({ name, spotPercent }) => {
    const group = groupName(config.name, name);
    const { rebalance } = policiesOf(config, GroupName.parse(group)).events;
    const ends = spotPercent > 0 && before.includes(group) && !after.includes(group);
    if (!ends || rebalance === "replace") return [];
    return {
      path: `cluster.pools.${name}.events.rebalance`,
      edit: `${rebalance}, without capacity rebalancing`,
      ...warning(
        "Auto Scaling no longer replaces the pool's Spot instances at a rebalance recommendation. If services run there, set `events.rebalance: replace`.",
      ),
    };
  });
}

function rebalancedGroups(stacks: readonly StackTemplate[]): unknown[] {
  return resourcesOf(stacks, "AutoScaling::AutoScalingGroup")
    .filter((group) => property(group, "CapacityRebalance") === true)
    .map((group) => property(group, "AutoScalingGroupName"));
}
