import type { AutoScalingGroup, Instance } from "@aws-sdk/client-auto-scaling";
import { countsTowardsSize } from "../../cluster/group-size.ts";
import type { GroupMember, ScalingGroup } from "../../cluster/ports/aws.ts";
import { GroupName, InstanceId } from "../../contracts/ids.ts";
import { readVersionsTag } from "../../contracts/versions.ts";

/** Converts the SDK's Auto Scaling group. No other code sees a size in weighted units. */
export function readScalingGroup(
  group: AutoScalingGroup,
): ScalingGroup & { readonly maxSize: number } {
  const { Instances = [], SuspendedProcesses = [] } = group;
  return {
    name: GroupName.parse(group.AutoScalingGroupName),
    minSize: inInstances(group, group.MinSize),
    maxSize: inInstances(group, group.MaxSize),
    desiredCapacity: inInstances(group, group.DesiredCapacity),
    suspendedProcesses: SuspendedProcesses.flatMap(({ ProcessName }) => ProcessName ?? []),
    versions: readVersionsTag(group.Tags),
    members: Instances.map(readMember),
    ...readLoadBalancer(group),
  };
}

/** Whether an instance can count as more than one unit of the group's sizes. Drover sets no size of such a group. */
export function hasWeights(group: AutoScalingGroup): boolean {
  const { DesiredCapacityType = "units", Instances = [] } = group;
  return (
    DesiredCapacityType !== "units" ||
    [...Instances, ...overridesOf(group)].some((each) => weightOf(each) !== 1)
  );
}

function readMember(instance: Instance): GroupMember {
  return {
    instanceId: InstanceId.parse(instance.InstanceId),
    lifecycleState: instance.LifecycleState ?? "unknown",
    zone: instance.AvailabilityZone ?? "unknown",
    healthy: instance.HealthStatus === "Healthy",
    protectedFromScaleIn: instance.ProtectedFromScaleIn === true,
  };
}

/**
 * How many instances a size stands for: the present instances, plus or minus the difference in instances of the largest weight.
 * Auto Scaling chooses the types, so at least that many are missing, or can be spared.
 */
function inInstances(group: AutoScalingGroup, units = 0): number {
  if (units === 0 || !hasWeights(group)) return units;
  const { Instances = [] } = group;
  const present = Instances.filter((each) => countsTowardsSize(readMember(each)));
  const missingUnits = present.reduce((left, each) => left - weightOf(each), units);
  const largest = Math.max(1, ...[...Instances, ...overridesOf(group)].map(weightOf));
  return present.length + Math.ceil(missingUnits / largest);
}

interface Weighted {
  readonly WeightedCapacity?: string | undefined;
}

function overridesOf({ MixedInstancesPolicy }: AutoScalingGroup): readonly Weighted[] {
  return MixedInstancesPolicy?.LaunchTemplate?.Overrides ?? [];
}

function weightOf({ WeightedCapacity = "1" }: Weighted): number {
  return Number(WeightedCapacity);
}

function readLoadBalancer(group: AutoScalingGroup): Pick<ScalingGroup, "loadBalancer"> {
  const { TrafficSources, TargetGroupARNs, LoadBalancerNames, HealthCheckType = "" } = group;
  if (![TrafficSources, TargetGroupARNs, LoadBalancerNames].some((each) => each?.length)) return {};
  // The type is a list, such as `ELB,EBS`.
  return { loadBalancer: { replacesFailingTargets: /ELB|VPC_LATTICE/.test(HealthCheckType) } };
}
