import {
  AutoScalingClient,
  type AutoScalingGroup,
  paginateDescribeScheduledActions,
} from "@aws-sdk/client-auto-scaling";
import { listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { readScalingPolicies } from "../../core/clients/aws/group-sizes.ts";
import { hasWeights, readScalingGroup } from "../../core/clients/aws/scaling-group.ts";
import { sdkCall } from "../../core/clients/aws/sdk.ts";
import { countsTowardsSize } from "../../core/cluster/group-size.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { ZONE_REBALANCING } from "../../core/contracts/config/zone-rebalancing.ts";
import { quoted } from "../../core/contracts/util/text.ts";
import { openClient } from "../../views/sources/aws.ts";
import { ok, type Result, wrong } from "./finding.ts";

/** Checks that nothing else sets the size of a group that has `capacity`. A scheduled action may set the minimum and maximum. */
export async function checkScaling({ name, capacity }: Group): Promise<Result[]> {
  if (!capacity) return [];
  const config = { client: openClient(AutoScalingClient) };
  const [group] = await listGroups(config.client, [name]);
  if (!group) return [];
  if (hasWeights(group)) {
    const text = "its size counts weighted units, not instances, so Drover can't scale the group";
    return [
      wrong(
        text,
        "remove its instance weights and its DesiredCapacityType, or remove the group's capacity setting from Drover's configuration",
      ),
    ];
  }
  const input = { AutoScalingGroupName: name };
  const policies = await readScalingPolicies(config.client, name);
  const actions = await sdkCall("auto-scaling", "autoscaling:DescribeScheduledActions", () =>
    Array.fromAsync(paginateDescribeScheduledActions(config, input)),
  );
  const conflict = (what: "policy" | "scheduled-action", id = ""): Result =>
    wrong(
      `its ${what.replace("-", " ")} ${id} sets the size, and so does Drover's capacity setting: each undoes what the other does`,
      `aws autoscaling delete-${what} --auto-scaling-group-name ${quoted(name)} --${what}-name ${quoted(id)}`,
    );
  const results = [
    ...policies.map((id) => conflict("policy", id)),
    ...actions
      .flatMap(({ ScheduledUpdateGroupActions = [] }) => ScheduledUpdateGroupActions)
      .filter(({ DesiredCapacity }) => DesiredCapacity !== undefined)
      .map(({ ScheduledActionName }) => conflict("scheduled-action", ScheduledActionName)),
  ];
  return results.length > 0
    ? results
    : [ok("no scaling policy competes with Drover's capacity setting")];
}

/** Notes uneven zones that Auto Scaling will not even out, and an attached group in which it would terminate nodes for that. */
export function checkZones(
  found: AutoScalingGroup,
  { cluster }: Pick<Config, "cluster">,
): Result[] {
  const { AvailabilityZones: zones = [] } = found;
  if (zones.length < 2) return [];
  const group = readScalingGroup(found);
  if (!group.suspendedProcesses.includes(ZONE_REBALANCING)) {
    if (cluster) return [];
    return [
      ok(
        `when its zones are uneven, ${ZONE_REBALANCING} terminates nodes, also those with batch jobs or local data. To prevent that:`,
        `aws autoscaling suspend-processes --auto-scaling-group-name ${quoted(group.name)} --scaling-processes ${ZONE_REBALANCING}`,
      ),
    ];
  }
  const members = group.members.filter(countsTowardsSize);
  const sizeOf = (zone: string | undefined): number =>
    members.filter((each) => each.zone === zone).length;
  const sizes = zones.map(sizeOf);
  const [fewest, most] = [Math.min(...sizes), Math.max(...sizes)];
  const surplus = members.find(({ zone }) => sizeOf(zone) === most);
  // With instance weights, Auto Scaling balances units and not instances.
  if (!surplus || most - fewest < 2 || hasWeights(found)) return [];
  const counts = zones.map((zone) => `${sizeOf(zone)} in ${zone}`).join(", ");
  return [
    ok(
      `its zones are uneven (${counts}), and ${ZONE_REBALANCING} is suspended. Replace Nodes moves a node to the emptiest zone:`,
      `drover run replace-nodes ${surplus.instanceId} --reason "uneven zones"`,
    ),
  ];
}
