import { expect, it, vi } from "vitest";
import { hasWeights, readScalingGroup } from "../../../core/clients/aws/scaling-group.ts";
import { lowerSize } from "../../../core/cluster/group-size.ts";
import { lowerMaximumTo } from "../../../core/rolls/maximum.ts";

/** @param weights of the instances in service; a negative weight belongs to a terminating instance. */
const described = (weights: number[], more = {}) => ({
  AutoScalingGroupName: "clients",
  Instances: weights.map((weight, n) => ({
    InstanceId: `i-0000000000000000${n}`,
    LifecycleState: weight > 0 ? "InService" : "Terminating",
    WeightedCapacity: String(Math.abs(weight)),
  })),
  ...more,
});

it.each([
  ["no weights", [1, 1], 3, 3],
  ["a full group", [4, 4, 4], 12, 3],
  ["a group above its desired capacity by less than an instance", [4, 4, 4], 9, 3],
  ["a missing instance", [4, 4, -4], 12, 3],
  ["a missing unit", [4, 4], 9, 3],
  ["a surplus", [4, 4, 4], 4, 1],
  ["mixed weights", [8, 2, 2], 12, 3],
  ["zero", [8, 1], 0, 0],
])("sizes count instances with %s", (_, weights, units, instances) => {
  const sizes = { MinSize: units, MaxSize: units, DesiredCapacity: units };
  expect(readScalingGroup(described(weights, sizes))).toMatchObject({
    ...{ minSize: instances, maxSize: instances, desiredCapacity: instances },
  });
});

it("an empty group's sizes are converted with the weights of its instance types", () => {
  const MixedInstancesPolicy = { LaunchTemplate: { Overrides: [{ WeightedCapacity: "4" }] } };
  const group = described([], { DesiredCapacity: 12, MixedInstancesPolicy });
  expect([readScalingGroup(group).desiredCapacity, hasWeights(group)]).toEqual([3, true]);
});

it.each([
  [{ TargetGroupARNs: [], LoadBalancerNames: [], HealthCheckType: "ELB" }, undefined],
  [{ TargetGroupARNs: ["arn"], HealthCheckType: "EC2" }, false],
  [{ LoadBalancerNames: ["classic"], HealthCheckType: "ELB,EBS" }, true],
  [{ TrafficSources: [{ Type: "vpc-lattice" }], HealthCheckType: "VPC_LATTICE" }, true],
])("the load balancer of %j", (settings, replacesFailingTargets) => {
  const { loadBalancer } = readScalingGroup(described([], settings));
  expect(loadBalancer?.replacesFailingTargets).toBe(replacesFailingTargets);
});

// A team can add weights while Drover has a size or a maximum to restore.
const WEIGHTED = {
  ...readScalingGroup(described([4, 4, 4], { DesiredCapacity: 8, MaxSize: 16 })),
  hasWeights: true,
};

it.each([
  ["lowered", { ids: WEIGHTED.members.map(({ instanceId }) => instanceId) }],
  ["raised to keep a surplus", { ids: [], loweredAt: new Date(0) }],
])("the size of a group with weights is not %s", async (_, protection) => {
  const sizes = { setSize: vi.fn(), protect: vi.fn() };
  await lowerSize(sizes, WEIGHTED, 1, protection, new Date(86_400_000));
  expect(sizes.setSize).not.toHaveBeenCalled();
});

it("the maximum of a group with weights is not lowered", () => {
  const raised = { from: 3, to: 4 };
  expect(lowerMaximumTo(raised, { ...WEIGHTED, hasWeights: false })).toBe(3);
  expect(lowerMaximumTo(raised, WEIGHTED)).toBeUndefined();
});
