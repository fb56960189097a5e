import {
  CancelInstanceRefreshCommand,
  CompleteLifecycleActionCommand,
  DeleteLifecycleHookCommand,
  DescribeAutoScalingGroupsCommand,
  DescribeAutoScalingInstancesCommand,
  DescribeInstanceRefreshesCommand,
  DescribeLifecycleHooksCommand,
  DescribePoliciesCommand,
  DescribeScalingActivitiesCommand,
  DescribeScheduledActionsCommand,
  DescribeWarmPoolCommand,
  PutLifecycleHookCommand,
  RecordLifecycleActionHeartbeatCommand,
  SetDesiredCapacityCommand,
  SetInstanceHealthCommand,
  SetInstanceProtectionCommand,
  StartInstanceRefreshCommand,
  SuspendProcessesCommand,
  TerminateInstanceInAutoScalingGroupCommand,
  UpdateAutoScalingGroupCommand,
} from "@aws-sdk/client-auto-scaling";
import { arn, type Place, validationError } from "../context.ts";
import { subnetsIn } from "../ec2/network.ts";
import type { AwsModel } from "../model.ts";
import { type Api, type Operation, operation, pageOf } from "../operations.ts";
import {
  capacity,
  type Group,
  type HookResult,
  type Member,
  outsidePool,
  pooled,
  type Transition,
  unitsOf,
} from "./group.ts";
import { groupArn, transitionName } from "./lifecycle-hooks.ts";

/** Auto Scaling, as far as Drover and its operators use it. */
export function autoScalingApi(model: AwsModel): Api {
  return {
    name: "autoscaling",
    operations: [...hookOperations(model), ...groupOperations(model), ...changes(model)],
  };
}

/** The calls that make hooks and end the waiting at them. */
function hookOperations({ autoScaling }: AwsModel): readonly Operation[] {
  return [
    operation(RecordLifecycleActionHeartbeatCommand, (input) => {
      autoScaling.heartbeat(reference(input));
    }),
    operation(CompleteLifecycleActionCommand, (input) => {
      autoScaling.complete(reference(input), result(input.LifecycleActionResult));
    }),
    operation(PutLifecycleHookCommand, (input) => {
      const { AutoScalingGroupName: group, LifecycleHookName: name } = input;
      const before = autoScaling.group(group).hooks.get(name);
      const { LifecycleTransition: named, HeartbeatTimeout, NotificationMetadata } = input;
      const { NotificationTargetARN: notificationTargetArn } = input;
      autoScaling.putHook(group, {
        name,
        transition: named || !before ? transition(named) : before.transition,
        ...(HeartbeatTimeout !== undefined && { heartbeatTimeoutSeconds: HeartbeatTimeout }),
        ...(input.DefaultResult && { defaultResult: result(input.DefaultResult) }),
        ...(NotificationMetadata && { notificationMetadata: NotificationMetadata }),
        ...(notificationTargetArn && { notificationTargetArn }),
      });
    }),
    operation(DeleteLifecycleHookCommand, ({ AutoScalingGroupName, LifecycleHookName }) => {
      autoScaling.deleteHook(AutoScalingGroupName, LifecycleHookName);
    }),
    operation(
      DescribeLifecycleHooksCommand,
      ({ AutoScalingGroupName, LifecycleHookNames: names }) => {
        const hooks = [...autoScaling.group(AutoScalingGroupName).hooks.values()].filter(
          ({ name }) => !names || names.includes(name),
        );
        const LifecycleHooks = hooks.map((hook) => ({
          LifecycleHookName: hook.name,
          AutoScalingGroupName,
          LifecycleTransition: transitionName(hook.transition),
          HeartbeatTimeout: hook.heartbeatTimeoutSeconds,
          GlobalTimeout: hook.globalTimeoutSeconds,
          DefaultResult: hook.defaultResult,
          NotificationMetadata: hook.notificationMetadata,
          NotificationTargetARN: hook.notificationTargetArn,
        }));
        return { LifecycleHooks };
      },
    ),
  ];
}

interface ActionReference {
  readonly AutoScalingGroupName: string;
  readonly LifecycleHookName: string;
  readonly LifecycleActionToken?: string | undefined;
  readonly InstanceId?: string | undefined;
}

function reference(input: ActionReference) {
  return {
    group: input.AutoScalingGroupName,
    hook: input.LifecycleHookName,
    token: input.LifecycleActionToken,
    instanceId: input.InstanceId,
  };
}

function result(text: string): HookResult {
  if (text === "CONTINUE" || text === "ABANDON") return text;
  throw validationError(`Lifecycle action result must be CONTINUE or ABANDON, not ${text}`);
}

function transition(text: string | undefined): Transition {
  for (const each of ["launching", "terminating"] as const) {
    if (transitionName(each) === text) return each;
  }
  throw validationError(`LifecycleTransition: unknown value ${text}`);
}

/** DescribeAutoScalingInstances takes no more ids, and gives no more instances, at once. */
const INSTANCES_AT_ONCE = 50;
const GROUPS_AT_ONCE = 100;

/** The calls that list groups and their instances. */
function groupOperations(model: AwsModel): readonly Operation[] {
  const { autoScaling } = model;
  return [
    // Instances of warm pools are among them.
    operation(DescribeAutoScalingInstancesCommand, ({ InstanceIds: ids, ...input }) => {
      if (ids && ids.length > INSTANCES_AT_ONCE) {
        throw validationError("The number of instance ids that may be passed in is limited to 50");
      }
      const terminated = new Map(autoScaling.groups().flatMap((group) => [...group.terminated]));
      const found = ids
        ? ids.flatMap((id) => autoScaling.findMember(id) ?? terminated.get(id) ?? [])
        : [...autoScaling.members(), ...terminated.values()];
      const { page, ...next } = pageOf(found, pageSize(input, INSTANCES_AT_ONCE), input.NextToken);
      const AutoScalingInstances = page.map((member) => ({
        AutoScalingGroupName: member.group,
        ...describeMember(autoScaling.group(member.group))(member),
        // In capitals here, and not where groups are described.
        HealthStatus: member.healthy ? "HEALTHY" : "UNHEALTHY",
        LaunchConfigurationName: undefined,
      }));
      return { AutoScalingInstances, ...next };
    }),
    // All instances of a group stand in its page; those of its warm pool do not.
    operation(DescribeAutoScalingGroupsCommand, ({ AutoScalingGroupNames: names, ...input }) => {
      const found = autoScaling.groups().filter(({ name }) => names?.includes(name) ?? true);
      const { page, ...next } = pageOf(found, pageSize(input, GROUPS_AT_ONCE, 50), input.NextToken);
      return { AutoScalingGroups: page.map((group) => describeGroup(model, group)), ...next };
    }),
    operation(DescribePoliciesCommand, ({ AutoScalingGroupName = "" }) => ({
      ScalingPolicies: autoScaling.group(AutoScalingGroupName).policies,
    })),
    // Only the latest of the launches that fail for lack of capacity: the group keeps trying.
    operation(DescribeScalingActivitiesCommand, ({ AutoScalingGroupName = "" }) => {
      const group = autoScaling.group(AutoScalingGroupName);
      const isFailing = group.lacksCapacity && unitsOf(capacity(group)) < group.desiredCapacity;
      const failed = {
        ...{ ActivityId: crypto.randomUUID(), AutoScalingGroupName, StartTime: model.clock.now() },
        Cause:
          "An instance was started in response to a difference between desired and actual capacity.",
        StatusCode: "Failed",
        StatusMessage:
          group.launchError ??
          `We currently do not have sufficient capacity in the Availability Zone you requested (${group.zones[0]}). Launching EC2 instance failed.`,
      } as const;
      return { Activities: isFailing ? [failed] : [] };
    }),
    operation(DescribeScheduledActionsCommand, ({ AutoScalingGroupName = "" }) => ({
      ScheduledUpdateGroupActions: autoScaling.group(AutoScalingGroupName).scheduledActions,
    })),
    operation(DescribeWarmPoolCommand, ({ AutoScalingGroupName, ...input }) => {
      const group = autoScaling.group(AutoScalingGroupName);
      const { page, ...next } = pageOf(pooled(group), pageSize(input, 50), input.NextToken);
      return {
        Instances: page.map(describeMember(group)),
        WarmPoolConfiguration: describePool(group),
        ...next,
      };
    }),
    operation(DescribeInstanceRefreshesCommand, ({ AutoScalingGroupName }) => {
      autoScaling.group(AutoScalingGroupName);
      const InstanceRefreshes = autoScaling.refreshes.of(AutoScalingGroupName).map((each) => ({
        InstanceRefreshId: each.id,
        AutoScalingGroupName,
        Status: each.status,
        StartTime: each.startedAt,
      }));
      return { InstanceRefreshes };
    }),
  ];
}

/** `MaxRecords`. @throws {AwsError} ValidationError when it is out of bounds. */
function pageSize(
  { MaxRecords }: { readonly MaxRecords?: number | undefined },
  most: number,
  usual = most,
): number {
  const size = MaxRecords ?? usual;
  if (size >= 1 && size <= most) return size;
  throw validationError(`MaxRecords must be between 1 and ${most}`);
}

function describeGroup(place: Place, group: Group) {
  return {
    AutoScalingGroupName: group.name,
    AutoScalingGroupARN: groupArn(place, group.name),
    VPCZoneIdentifier: subnetsIn(group.zones).join(","),
    HealthCheckGracePeriod: group.healthCheckGraceSeconds,
    MinSize: group.minSize,
    MaxSize: group.maxSize,
    DesiredCapacity: group.desiredCapacity,
    DesiredCapacityType: group.desiredCapacityType,
    DefaultCooldown: 300,
    AvailabilityZones: [...group.zones],
    HealthCheckType: group.targetGroup?.passesCheck ? "ELB" : "EC2",
    TargetGroupARNs: group.targetGroup
      ? [arn(place, "elasticloadbalancing", `targetgroup/${group.name}/0000000000000000`)]
      : [],
    NewInstancesProtectedFromScaleIn: group.protectsNewInstances,
    CreatedTime: undefined,
    ...describeLaunch(group),
    Tags: Object.entries({ ...group.template.tags, ...group.tags }).map(([Key, Value]) => ({
      Key,
      Value,
      PropagateAtLaunch: true,
    })),
    Instances: outsidePool(group).map(describeMember(group)),
    SuspendedProcesses: [...group.suspended].map((ProcessName) => ({ ProcessName })),
    WarmPoolConfiguration: describePool(group),
  };
}

/** Only a mixed instances policy can have weights. */
function describeLaunch({ launchTemplate: { specification }, weight }: Group) {
  if (!weight) return { LaunchTemplate: specification };
  const LaunchTemplate = {
    LaunchTemplateSpecification: specification,
    Overrides: [typeOf(weight)],
  };
  return { MixedInstancesPolicy: { LaunchTemplate } };
}

function typeOf(weight: number) {
  return { InstanceType: `m6i.${weight}xlarge`, WeightedCapacity: String(weight) };
}

function describePool({ warmPool }: Group) {
  if (!warmPool) return undefined;
  return { InstanceReusePolicy: { ReuseOnScaleIn: warmPool.reuseOnScaleIn ?? false } };
}

const describeMember =
  ({ launchTemplate: { id }, weight }: Group) =>
  (member: Member) => ({
    // Its number, also where the group says `$Latest`.
    LaunchTemplate: { LaunchTemplateId: id, Version: String(member.templateVersion) },
    InstanceId: member.instanceId,
    AvailabilityZone: member.zone,
    LifecycleState: member.lifecycleState as "InService",
    HealthStatus: member.healthy ? "Healthy" : "Unhealthy",
    ProtectedFromScaleIn: member.protectedFromScaleIn,
    ...(weight && typeOf(member.weight)),
  });

/** The calls that change groups and end their instances. */
function changes({ autoScaling, ec2, clock }: AwsModel): readonly Operation[] {
  return [
    // Only the version of the launch template. Auto Scaling checks its image.
    operation(
      UpdateAutoScalingGroupCommand,
      ({ AutoScalingGroupName, LaunchTemplate, MaxSize }) => {
        if (MaxSize !== undefined) autoScaling.updateGroup(AutoScalingGroupName, { max: MaxSize });
        if (!LaunchTemplate) return;
        const template = autoScaling.group(AutoScalingGroupName).launchTemplate;
        const { LaunchTemplateId, Version } = LaunchTemplate;
        const number = LaunchTemplateId === template.id ? template.find(Version) : undefined;
        const image = number ? ec2.images.get(template.imageOf(number)) : undefined;
        if (!image || image.state === "pending") {
          throw validationError("You must use a valid fully-formed launch template.");
        }
        template.pinned = Version === "$Latest" ? undefined : number;
      },
    ),
    operation(SetDesiredCapacityCommand, ({ AutoScalingGroupName, DesiredCapacity }) => {
      autoScaling.setDesiredCapacity(AutoScalingGroupName, DesiredCapacity);
    }),
    operation(SetInstanceProtectionCommand, ({ AutoScalingGroupName: name, ...input }) => {
      const { InstanceIds, ProtectedFromScaleIn } = input;
      if (InstanceIds.length > INSTANCES_AT_ONCE) {
        throw validationError(`At most ${INSTANCES_AT_ONCE} instance ids may be named.`);
      }
      const { members } = autoScaling.group(name);
      const wrong = InstanceIds.find((id) => members.get(id)?.lifecycleState !== "InService");
      if (wrong) throw validationError(`The instance ${wrong} is not in InService.`);
      autoScaling.protectInstances(name, InstanceIds, ProtectedFromScaleIn);
    }),
    operation(SuspendProcessesCommand, ({ AutoScalingGroupName, ScalingProcesses }) => {
      autoScaling.suspendProcesses(AutoScalingGroupName, ScalingProcesses);
    }),
    operation(SetInstanceHealthCommand, ({ InstanceId, HealthStatus, ...input }) => {
      const { ShouldRespectGracePeriod = true } = input;
      const isHealthy = HealthStatus === "Healthy";
      autoScaling.setInstanceHealth(InstanceId, isHealthy, ShouldRespectGracePeriod);
    }),
    operation(StartInstanceRefreshCommand, ({ AutoScalingGroupName }) => ({
      InstanceRefreshId: autoScaling.refreshes.start(AutoScalingGroupName).id,
    })),
    operation(CancelInstanceRefreshCommand, ({ AutoScalingGroupName }) => ({
      InstanceRefreshId: autoScaling.refreshes.cancel(AutoScalingGroupName).id,
    })),
    operation(TerminateInstanceInAutoScalingGroupCommand, (input) => {
      const { InstanceId = "", ShouldDecrementDesiredCapacity } = input;
      const member = autoScaling.terminateInstance(InstanceId, ShouldDecrementDesiredCapacity);
      return {
        Activity: {
          ActivityId: crypto.randomUUID(),
          AutoScalingGroupName: member.group,
          Description: `Terminating EC2 instance: ${member.instanceId}`,
          Cause: "an instance was taken out of service in response to a user request.",
          StartTime: clock.now(),
          StatusCode: "InProgress" as const,
        },
      };
    }),
  ];
}
