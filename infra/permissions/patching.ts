import { Stack } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { serversGroup } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { patchedGroups } from "../../core/contracts/config/patching.ts";
import {
  allow,
  combine,
  describe,
  NOTHING,
  onGroups,
  type Permissions,
  parameterArn,
} from "./statements.ts";

/**
 * Reading the ages of images, and changing the image of the groups that have `patching` and no pinned one. The machine
 * stacks add `iam:PassRole`, since they make the roles.
 */
export function patchGroups(scope: Construct, config: Config): Permissions {
  const all = patchedGroups(config);
  if (all.length === 0) return NOTHING;
  const groups = all.filter(({ parameter }) => parameter);
  if (groups.length === 0) return describe("ec2:DescribeImages");
  const stack = Stack.of(scope);
  const ec2 = (resource: string, account = stack.account) =>
    stack.formatArn({ service: "ec2", account, resource, resourceName: "*" });
  const parameters = [...new Set(groups.flatMap(({ parameter }) => parameter ?? []))].map((name) =>
    name.startsWith("/aws/")
      ? stack.formatArn({ service: "ssm", account: "", resource: `parameter${name}` })
      : parameterArn(scope, name),
  );
  const withTag = (key: string, some: typeof groups) => ({
    conditions: { StringEquals: { [`aws:ResourceTag/${key}`]: some.map(({ name }) => name) } },
    because: "The ids are not known before; the condition keeps to the patched groups.",
  });
  const warm = groups.filter(({ hasWarmPool }) => hasWarmPool);
  const fromTemplate = { ArnLike: { "ec2:LaunchTemplate": ec2("launch-template") } };
  const because =
    "Auto Scaling checks with a dry run that the caller may launch from the template; the conditions keep to that.";
  const owners = new Set(["amazon", stack.account, ...groups.flatMap(({ owners = [] }) => owners)]);
  const parts = ["instance", "volume", "network-interface", "subnet", "security-group"];
  return combine(
    describe("ec2:DescribeImages", "ec2:DescribeLaunchTemplateVersions"),
    allow(["ssm:GetParameters"], parameters),
    onGroups(scope, { groups }, "autoscaling:UpdateAutoScalingGroup"),
    allow(
      ["ec2:CreateLaunchTemplateVersion", "ec2:RunInstances"],
      [ec2("launch-template")],
      withTag("Name", groups),
    ),
    allow(["ec2:RunInstances"], [...parts.map((part) => ec2(part)), ec2("snapshot", "")], {
      conditions: fromTemplate,
      because,
    }),
    allow(["ec2:RunInstances"], [ec2("spot-instances-request")], {
      because: "It has no condition key for the template, and launches nothing by itself.",
    }),
    allow(["ec2:RunInstances"], [ec2("image", "")], {
      conditions: { ...fromTemplate, StringEquals: { "ec2:Owner": [...owners] } },
      because,
    }),
    allow(["ec2:CreateTags"], [ec2("instance"), ec2("volume")], {
      conditions: { StringEquals: { "ec2:CreateAction": "RunInstances" } },
      because,
    }),
    allow(
      ["ec2:TerminateInstances"],
      warm.length > 0 ? [ec2("instance")] : [],
      withTag("aws:autoscaling:groupName", warm),
    ),
  );
}

/** So many of the longest ARNs of roles fit into a managed policy. */
const ROLES_PER_POLICY = 40;

/** The managed policies with `iam:PassRole` that the machine stacks attach to run-runbook's role: the groups' names of each. */
export function passRolePolicies(config: Parameters<typeof patchedGroups>[0]): string[][] {
  const names = patchedGroups(config).flatMap(({ name, parameter }): string[] =>
    parameter ? [name] : [],
  );
  const policies = Map.groupBy(names, (name, index) =>
    name === serversGroup(config) ? name : Math.floor(index / ROLES_PER_POLICY),
  );
  return [...policies.values()];
}
