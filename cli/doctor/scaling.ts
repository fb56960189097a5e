import { AutoScalingClient, paginateDescribeScheduledActions } from "@aws-sdk/client-auto-scaling";
import { hasWeights, listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { readScalingPolicies } from "../../core/clients/aws/group-sizes.ts";
import { sdkCall } from "../../core/clients/aws/sdk.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import { quoted } from "../../core/contracts/util/text.ts";
import { ok, type Result, wrong } from "./finding.ts";

/** Checks that nothing else sets the size of a group that has `capacity`. A scheduled action may set the minimum and maximum. */
export async function checkScaling({ name, capacity }: Group): Promise<Result[]> {
  if (!capacity) return [];
  const config = { client: new AutoScalingClient({}) };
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
