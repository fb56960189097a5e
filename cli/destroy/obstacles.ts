import {
  AutoScalingClient,
  type AutoScalingGroup,
  DeleteAutoScalingGroupCommand,
  DeleteLifecycleHookCommand,
  DetachLoadBalancerTargetGroupsCommand,
  paginateDescribeAutoScalingGroups,
} from "@aws-sdk/client-auto-scaling";
import { CloudWatchClient, DisableAlarmActionsCommand } from "@aws-sdk/client-cloudwatch";
import {
  DetachRolePolicyCommand,
  IAMClient,
  paginateListEntitiesForPolicy,
} from "@aws-sdk/client-iam";
import { ServiceDiscoveryClient } from "@aws-sdk/client-servicediscovery";
import { describeHooks, listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { createServerDnsRecords } from "../../core/clients/aws/cloud-map.ts";
import { chunksOf, isNamed } from "../../core/clients/aws/sdk.ts";
import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { openClient } from "../../views/sources/aws.ts";
import type { Step } from "../steps.ts";
import { allOf, LONG_RETRY_CONFIG, unlessGone, waitUntil } from "./aws.ts";
import type { Stack } from "./stacks.ts";

const ALARMS_PER_CALL = 100;

/** Disables the alarms' actions. The alarms outlive the servers by some minutes, and would page somebody. */
export function silenceAlarms(stacks: readonly Stack[]): Step[] {
  const alarms = stacks.flatMap((stack) => stack.idsOf("AWS::CloudWatch::Alarm"));
  if (alarms.length === 0) return [];
  const run = async (): Promise<void> => {
    const client = openClient(CloudWatchClient, LONG_RETRY_CONFIG);
    for (const AlarmNames of chunksOf(alarms, ALARMS_PER_CALL)) {
      await client.send(new DisableAlarmActionsCommand({ AlarmNames }));
    }
  };
  return [{ title: `Silence ${counted(alarms.length, "alarm")}`, run }];
}

/**
 * The steps that prepare a stack's deletion. Without them, CloudFormation would fail, wait for drains, or break a user's group.
 */
export async function planDeletionPrerequisites(
  stack: Stack,
  all: readonly Stack[],
  deployment: string,
): Promise<Step[]> {
  const ownRoles = all.flatMap((each) => each.idsOf("AWS::IAM::Role"));
  return [
    ...(await terminateInstances(stack, deployment)),
    ...(await detachTargetGroups(stack, deployment)),
    ...(await detachPolicies(stack, ownRoles)),
    ...stack.idsOf("AWS::ServiceDiscovery::Service").map(deleteRecords),
  ];
}

function belongsToDeployment({ Tags = [] }: AutoScalingGroup, deployment: string): boolean {
  return Tags.some(({ Key, Value }) => Key === DEPLOYMENT_TAG && Value === deployment);
}

/**
 * Force-deletes the groups. CloudFormation would scale them in, and wait for every hook and every instance
 * with scale-in protection.
 */
async function terminateInstances(stack: Stack, deployment: string): Promise<Step[]> {
  const client = openClient(AutoScalingClient, LONG_RETRY_CONFIG);
  // Include groups in CREATE_FAILED: such a group exists if CloudFormation has only timed out waiting for its instances.
  const ids = stack.idsOf("AWS::AutoScaling::AutoScalingGroup", { orFailed: true });
  const groups = (await listGroups(client, ids)).filter((group) =>
    belongsToDeployment(group, deployment),
  );
  const names = groups.map(({ AutoScalingGroupName = "" }) => AutoScalingGroupName);
  if (groups.length === 0) return [];
  const run = async (): Promise<void> => {
    for (const { AutoScalingGroupName = "", Status } of await listGroups(client, names)) {
      // Only a group that is being deleted has a status.
      if (Status) continue;
      for (const { name } of await describeHooks(client, AutoScalingGroupName)) {
        const hook = { AutoScalingGroupName, LifecycleHookName: name };
        await client.send(new DeleteLifecycleHookCommand(hook));
      }
      const forced = { AutoScalingGroupName, ForceDelete: true };
      await client.send(new DeleteAutoScalingGroupCommand(forced));
    }
    const isGone = async () => (await listGroups(client, names)).length === 0;
    await waitUntil(`deleting ${names.join(", ")}`, 30, isGone);
  };
  const sizes = groups.map(
    ({ AutoScalingGroupName, Instances = [] }) =>
      `${AutoScalingGroupName} (${counted(Instances.length, "instance")})`,
  );
  const key = `Terminate ${names.toSorted().join(", ")}`;
  return [{ title: `Terminate ${sizes.join(", ")}, without a drain`, key, run }];
}

/**
 * Users attach the ingress's target groups to their own Auto Scaling groups, whose launches would fail
 * once a target group is deleted.
 */
async function detachTargetGroups(stack: Stack, deployment: string): Promise<Step[]> {
  const arns = stack.idsOf("AWS::ElasticLoadBalancingV2::TargetGroup");
  if (arns.length === 0) return [];
  const client = openClient(AutoScalingClient, LONG_RETRY_CONFIG);
  const pages = paginateDescribeAutoScalingGroups({ client }, {});
  return (await allOf(pages, (page) => page.AutoScalingGroups)).flatMap((group) => {
    const { AutoScalingGroupName } = group;
    const TargetGroupARNs = arns.filter((arn) => group.TargetGroupARNs?.includes(arn));
    if (TargetGroupARNs.length === 0 || belongsToDeployment(group, deployment)) return [];
    const input = { AutoScalingGroupName, TargetGroupARNs };
    return {
      title: `Detach the ingress from your group ${AutoScalingGroupName}`,
      run: async () => void (await client.send(new DetachLoadBalancerTargetGroupsCommand(input))),
    };
  });
}

/** Users attach some of Drover's policies to their own roles, and IAM refuses to delete an attached policy. */
async function detachPolicies(stack: Stack, ownRoles: readonly string[]): Promise<Step[]> {
  const client = openClient(IAMClient, LONG_RETRY_CONFIG);
  const steps: Step[] = [];
  for (const PolicyArn of stack.idsOf("AWS::IAM::ManagedPolicy")) {
    const pages = paginateListEntitiesForPolicy({ client }, { PolicyArn });
    const roles = await allOf(pages, (page) => page.PolicyRoles).catch(unlessGone);
    for (const { RoleName = "" } of roles ?? []) {
      if (ownRoles.includes(RoleName)) continue;
      const detach = new DetachRolePolicyCommand({ PolicyArn, RoleName });
      steps.push({
        title: `Detach the policy ${PolicyArn.split("/").at(-1)} from your role ${RoleName}`,
        run: async () => void (await client.send(detach).catch(unlessGone)),
      });
    }
  }
  return steps;
}

/**
 * Deregisters the servers from Cloud Map, which refuses to delete a service that has instances. Nothing registers them
 * again, since Drover's functions are deleted before this step.
 */
function deleteRecords(serviceId: string): Step {
  const servers = createServerDnsRecords(
    openClient(ServiceDiscoveryClient, LONG_RETRY_CONFIG),
    serviceId,
  );
  const isEmpty = async (): Promise<boolean> => {
    const records = await servers.list().catch((error: Error) => {
      if (isNamed(error.cause, "ServiceNotFound")) return new Map<string, unknown>();
      throw error;
    });
    for (const instanceId of records.keys()) await servers.remove(instanceId);
    return records.size === 0;
  };
  const title = "Delete the servers' DNS records";
  return { title, run: () => waitUntil("deleting the DNS records", 10, isEmpty) };
}
