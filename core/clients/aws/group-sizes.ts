import { hash } from "node:crypto";
import {
  type AutoScalingClient,
  paginateDescribePolicies,
  SetDesiredCapacityCommand,
  SetInstanceProtectionCommand,
} from "@aws-sdk/client-auto-scaling";
import type { GroupSizes } from "../../cluster/group-size.ts";
import { MAX_SIZE_TAG } from "../../contracts/names.ts";
import { listGroups } from "./auto-scaling.ts";
import { hasWeights, readScalingGroup } from "./scaling-group.ts";
import { chunksOf, sdkCall } from "./sdk.ts";

/** The most ids that SetInstanceProtection takes. */
const MAX_INSTANCES_PER_CALL = 50;

/** Reads and sets the sizes of Auto Scaling groups. */
export function createGroupSizes(client: AutoScalingClient): GroupSizes {
  return {
    read: async (names) =>
      (await listGroups(client, names)).map((group) => {
        const { LaunchTemplate, LaunchConfigurationName, MixedInstancesPolicy } = group;
        const launch = [LaunchTemplate, LaunchConfigurationName, MixedInstancesPolicy];
        return {
          ...readScalingGroup(group),
          deployedMaxSize:
            Number(group.Tags?.find(({ Key }) => Key === MAX_SIZE_TAG)?.Value) || undefined,
          zones: group.AvailabilityZones ?? [],
          launch: hash("sha1", JSON.stringify(launch)),
          hasWeights: hasWeights(group),
          ...(group.Tags?.some(({ Key }) => Key?.startsWith("nomad_autoscaler")) && {
            hasNomadAutoscaler: true,
          }),
        };
      }),
    async setSize(AutoScalingGroupName, DesiredCapacity) {
      const command = new SetDesiredCapacityCommand({ AutoScalingGroupName, DesiredCapacity });
      await sdkCall("auto-scaling", "autoscaling:SetDesiredCapacity", () => client.send(command));
    },
    async protect(AutoScalingGroupName, ids, ProtectedFromScaleIn) {
      for (const InstanceIds of chunksOf(ids, MAX_INSTANCES_PER_CALL)) {
        const input = { AutoScalingGroupName, InstanceIds, ProtectedFromScaleIn };
        await sdkCall("auto-scaling", "autoscaling:SetInstanceProtection", () =>
          client.send(new SetInstanceProtectionCommand(input)),
        );
      }
    },
  };
}

/** The names of the scaling policies that set a group's size. */
export async function readScalingPolicies(
  client: AutoScalingClient,
  name: string,
): Promise<string[]> {
  const pages = await sdkCall("auto-scaling", "autoscaling:DescribePolicies", () =>
    Array.fromAsync(paginateDescribePolicies({ client }, { AutoScalingGroupName: name })),
  );
  return pages
    .flatMap(({ ScalingPolicies = [] }) => ScalingPolicies)
    .filter(({ Enabled }) => Enabled !== false)
    .filter(
      ({ PredictiveScalingConfiguration: forecast }) =>
        !forecast || forecast.Mode === "ForecastAndScale",
    )
    .map(({ PolicyName = "" }) => PolicyName);
}
