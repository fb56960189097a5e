import {
  AutoScalingClient,
  type AutoScalingGroup,
  type Instance,
} from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import { expect, it } from "vitest";
import { createGroups } from "../../core/clients/aws/outdated.ts";
import { GroupName } from "../../core/contracts/ids.ts";
import { GROUP } from "../helpers/scenario.ts";

const template = (LaunchTemplateId: string, Version?: string) => ({ LaunchTemplateId, Version });
const from = (LaunchTemplateId: string, Version: string): Partial<Instance> => ({
  LaunchTemplate: template(LaunchTemplateId, Version),
});
const mixed: Partial<AutoScalingGroup> = {
  MixedInstancesPolicy: {
    LaunchTemplate: {
      LaunchTemplateSpecification: template("lt-a", "$Latest"),
      Overrides: [
        { InstanceType: "m7g.large", LaunchTemplateSpecification: template("lt-b", "4") },
        { InstanceType: "m7i.large" },
      ],
    },
  },
};

/** Of each template, 3 is the default version, and 5 the latest. */
it.each<[string, Partial<AutoScalingGroup>, Partial<Instance>, boolean]>([
  ["a version", { LaunchTemplate: template("lt-a", "2") }, from("lt-a", "2"), false],
  ["another version", { LaunchTemplate: template("lt-a", "2") }, from("lt-a", "1"), true],
  ["another template", { LaunchTemplate: template("lt-a", "2") }, from("lt-b", "2"), true],
  ["$Latest", { LaunchTemplate: template("lt-a", "$Latest") }, from("lt-a", "5"), false],
  ["$Latest of before", { LaunchTemplate: template("lt-a", "$Latest") }, from("lt-a", "4"), true],
  ["$Default", { LaunchTemplate: template("lt-a", "$Default") }, from("lt-a", "3"), false],
  ["no version", { LaunchTemplate: template("lt-a") }, from("lt-a", "5"), true],
  ["the template of a mixed group", mixed, from("lt-a", "5"), false],
  ["the template of an instance type", mixed, from("lt-b", "4"), false],
  ["an old one of an instance type", mixed, from("lt-b", "3"), true],
  [
    "a launch configuration",
    { LaunchConfigurationName: "new" },
    { LaunchConfigurationName: "new" },
    false,
  ],
  [
    "another launch configuration",
    { LaunchConfigurationName: "new" },
    { LaunchConfigurationName: "old" },
    true,
  ],
  ["nothing, since it was attached", { LaunchConfigurationName: "new" }, {}, true],
])("an instance from %s", async (_from, group, instance, isOutdated) => {
  const InstanceId = "i-0123456789abcdef0";
  const answers = {
    AutoScalingGroups: [
      { AutoScalingGroupName: GROUP, ...group, Instances: [{ InstanceId, ...instance }] },
    ],
    LaunchTemplates: ["lt-a", "lt-b"].map((LaunchTemplateId) => ({
      LaunchTemplateId,
      DefaultVersionNumber: 3,
      LatestVersionNumber: 5,
    })),
  };
  const clients = [new AutoScalingClient({}), new EC2Client({})] as const;
  for (const client of clients) client.send = async () => answers;
  const found = await createGroups(...clients).toRoll(GroupName.parse(GROUP));
  expect([...(found?.outdated ?? [])]).toEqual(isOutdated ? [InstanceId] : []);
});
