// The kept volume of examples/production.yaml, and who can do what to it.
import { expect, it } from "vitest";
import { KEPT_VOLUME_TAGS } from "../../core/contracts/stored/local-data.ts";
import { isAllowed, synthesizeParts } from "../helpers/platform-parts.ts";
import { EXAMPLES, rolesOf } from "../infra/automation-stack/examples.ts";
import { allow, decide } from "./iam.ts";

const { config, ofType, assembly } = EXAMPLES.production;
const [volume] = ofType("EC2::Volume");
const arn = (resource: string) => `arn:aws:ec2:${config.region}:${config.account}:${resource}`;
const ARNS = {
  "its volume": arn(`volume/production-pools-${volume.id}`),
  "another volume": arn("volume/vol-0123456789abcdef0"),
  "an instance": arn("instance/i-0123456789abcdef0"),
};
const inGroup = (group: string) => ({ "aws:ResourceTag/aws:autoscaling:groupName": group });
const roles = rolesOf(EXAMPLES.production);
const own = roles.find(({ title }) => title === "Pools/databaseInstallerRole");

it.each([
  ["AttachVolume", "its volume", {}, "allowed"],
  ["AttachVolume", "another volume", {}, "denied"],
  ["AttachVolume", "an instance", inGroup("production-database"), "allowed"],
  ["AttachVolume", "an instance", inGroup("production-default"), "denied"],
  ["CreateTags", "its volume", { "aws:TagKeys": [KEPT_VOLUME_TAGS.formatted] }, "allowed"],
  ["CreateTags", "its volume", { "aws:TagKeys": ["drover-volumes"] }, "denied"],
  ["CreateTags", "another volume", { "aws:TagKeys": [KEPT_VOLUME_TAGS.formatted] }, "denied"],
])("the node of a kept volume: %s on %s with %j is %s", async (action, on, context, answer) => {
  expect(await decide(own, `ec2:${action}`, ARNS[on], context)).toBe(answer);
});

it("no role can detach, change or delete a kept volume, and only its pool's can attach it", async () => {
  const actions = ["AttachVolume", "DeleteTags", "DeleteVolume", "DetachVolume", "ModifyVolume"];
  const mayMatch = ({ Action }) => /ec2:(\*|\w*(Volume|DeleteTags))/.test(String(Action));
  const allowed = [];
  for (const role of roles.filter(({ allowing }) => allowing.some(mayMatch))) {
    for (const action of actions) {
      if ((await decide(role, `ec2:${action}`, ARNS["its volume"])) === "allowed")
        allowed.push([role.title, action]);
    }
  }
  expect(allowed).toEqual([[own.title, "AttachVolume"]]);
});

it.each([
  ["AttachVolume", "volume/vol-1"],
  ["CreateSnapshot", "volume/vol-1"],
  ["DeleteVolume", "volume/vol-1"],
  ["CreateVolume", "snapshot/snap-1"],
])("the EBS controller can't do %s on %s with the tags of a kept volume", async (action, on) => {
  const { find, config: theirs } = synthesizeParts({ logs: { to: "s3" } });
  const policies = [
    find("IAM::Policy", "ebscontroller").PolicyDocument,
    { Version: "2012-10-17", Statement: [allow("ec2:*")] },
  ];
  const context = Object.fromEntries(
    volume.Properties.Tags.map(({ Key, Value }) => [
      `aws:ResourceTag/${Key}`,
      Value.replace(config.name, theirs.name),
    ]),
  );
  const resource = `arn:aws:ec2:${theirs.region}:${on.startsWith("volume") ? theirs.account : ""}:${on}`;
  expect(await isAllowed({ action: `ec2:${action}`, resource, context }, policies)).toBe(false);
});

it("a kept volume is retained, encrypted and backed up, and its group ends an instance before it launches the next", () => {
  const { DeletionPolicy, UpdateReplacePolicy } =
    assembly.getStackByName("production-pools").template.Resources[volume.id];
  expect([DeletionPolicy, UpdateReplacePolicy]).toEqual(["Retain", "Retain"]);
  expect(volume.Properties).toMatchObject({ AvailabilityZone: "eu-central-1a", Encrypted: true });
  expect(ofType("Backup::BackupSelection")).toMatchObject([
    { Properties: { BackupSelection: { Resources: [ARNS["its volume"]] } } },
  ]);
  expect(JSON.stringify(ofType("Backup::BackupPlan"))).toContain('"DeleteAfterDays":14');
  const groups = ofType("AutoScaling::AutoScalingGroup").map(({ Properties: each }) => [
    each.AutoScalingGroupName,
    each.VPCZoneIdentifier.length,
    each.InstanceMaintenancePolicy.MinHealthyPercentage,
  ]);
  expect(groups.filter(([, subnets, percent]) => subnets !== 3 || percent !== 100)).toEqual([
    ["production-database", 1, 0],
  ]);
});

it("the group's maximum allows a standby, and a drain may resize only that group", async () => {
  const groups = ofType("AutoScaling::AutoScalingGroup").map(({ Properties }) => Properties);
  expect(groups.find((each) => each.AutoScalingGroupName === "production-database")).toMatchObject({
    MinSize: "1",
    MaxSize: "2",
    TerminationPolicies: ["NewestInstance"],
  });
  const drain = roles.find(({ title }) => /drain-?client/i.test(title));
  const resize = (group: string) =>
    decide(
      drain,
      "autoscaling:SetDesiredCapacity",
      `arn:aws:autoscaling:${config.region}:${config.account}:autoScalingGroup:1:autoScalingGroupName/${group}`,
    );
  expect(await resize("production-database")).toBe("allowed");
  expect(await resize("production-default")).toBe("denied");
});

it.each([
  ["database", "denied"],
  ["servers", "denied"],
  ["default", "allowed"],
])(
  "scale-pools may suspend processes only in a pool with capacity: %s is %s",
  async (pool, answer) => {
    const scaler = roles.find(({ title }) => /scale-?pools/i.test(title));
    const group = `arn:aws:autoscaling:${config.region}:${config.account}:autoScalingGroup:1:autoScalingGroupName/production-${pool}`;
    expect(await decide(scaler, "autoscaling:SuspendProcesses", group)).toBe(answer);
  },
);

it("a join may read the status checks of a new machine", async () => {
  const join = roles.find(({ title }) => /join-?client/i.test(title));
  expect(await decide(join, "ec2:DescribeInstanceStatus", "*")).toBe("allowed");
});

it("its backups are hourly and locked, and the role that expires them stays", () => {
  expect(
    ofType("Backup::BackupPlan").flatMap(({ Properties }) => Properties.BackupPlan.BackupPlanRule),
  ).toMatchObject([{ ScheduleExpression: "cron(0 0/1 * * ? *)", StartWindowMinutes: 60 }]);
  expect(ofType("Backup::BackupVault")[0].Properties.LockConfiguration).toEqual({
    MinRetentionDays: 1,
    ChangeableForDays: 3,
  });
  const role = ofType("IAM::Role").find(({ id }) => id.startsWith("Kept"));
  const { Resources } = assembly.getStackByName("production-pools").template;
  expect(Resources[role.id].DeletionPolicy).toBe("RetainExceptOnCreate");
});
