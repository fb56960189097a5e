import { hash } from "node:crypto";
import type {
  AutoScalingClient,
  AutoScalingGroup,
  LaunchTemplateSpecification,
} from "@aws-sdk/client-auto-scaling";
import {
  DescribeLaunchTemplatesCommand,
  type EC2Client,
  type Instance,
  paginateDescribeInstances,
} from "@aws-sdk/client-ec2";
import type { Launches, LaunchTemplates, Machine } from "../../cluster/ports/aws.ts";
import { type GroupName, InstanceId } from "../../contracts/ids.ts";
import { isInService } from "../../contracts/lifecycle.ts";
import type { Clock } from "../../engine/ports/index.ts";
import { cachedFor, RECENT_SECONDS } from "../cache.ts";
import { listGroups } from "./auto-scaling.ts";
import { GROUP_TAG } from "./ec2.ts";
import { readScalingGroup } from "./scaling-group.ts";
import { sdkCall } from "./sdk.ts";

/** Compares the instances of groups with what their groups launch now. */
export function createGroups(autoScaling: AutoScalingClient, ec2: EC2Client) {
  return {
    async toRoll(name: GroupName, launchedBefore?: Date) {
      const [group] = await listGroups(autoScaling, [name]);
      if (!group) return undefined;
      const outdated = launchedBefore
        ? await findLaunchedBefore(ec2, name, launchedBefore)
        : await findOutdated(ec2, group);
      return { ...readScalingGroup(group), outdated, leftOver: leftByEarlierRoll(group, outdated) };
    },
    async launches(name: GroupName): Promise<Launches | undefined> {
      const [group] = await listGroups(autoScaling, [name]);
      if (!group) return undefined;
      const [templates, instances] = await Promise.all([
        currentTemplates(ec2, group),
        listInstances(ec2, name),
      ]);
      const { LaunchConfigurationName, MixedInstancesPolicy } = group;
      const launched = [
        [...templates],
        LaunchConfigurationName,
        MixedInstancesPolicy?.LaunchTemplate,
      ];
      const machines = instances
        .filter(
          (each) => LaunchConfigurationName || templates.has(nameOf(templateOfInstance(each))),
        )
        .map(machineOf);
      const inService = new Set(
        readScalingGroup(group)
          .members.filter(isInService)
          .map(({ instanceId }) => instanceId),
      );
      const serving = machines.map(({ id }) => id).filter((id) => inService.has(id));
      return { digest: hash("sha1", JSON.stringify(launched)), machines, serving };
    },
  };
}

/** Converts the SDK's instance. */
export function machineOf({
  InstanceId: id,
  ImageId = "",
  LaunchTime = new Date(),
  State,
}: Instance): Machine {
  const isEnding = /^(shutting-down|terminated)$/.test(State?.Name ?? "");
  return { id: InstanceId.parse(id), image: ImageId, launchedAt: LaunchTime, isEnding };
}

/** EC2 tags an instance with its launch template. Unlike its group's list, the tags outlast the instance's termination. */
export function templateOfInstance({ Tags = [] }: Instance): LaunchTemplateSpecification {
  const tag = (name: string): string | undefined =>
    Tags.find(({ Key }) => Key === `aws:ec2launchtemplate:${name}`)?.Value;
  return { LaunchTemplateId: tag("id"), Version: tag("version") };
}

/** The outdated instances that an unfinished earlier roll has launched: their template version is newer than the oldest in use. */
function leftByEarlierRoll(
  { Instances = [] }: AutoScalingGroup,
  outdated: ReadonlySet<string>,
): InstanceId[] {
  const old = Instances.filter(({ InstanceId: id = "" }) => outdated.has(id));
  const versions = old.map(({ LaunchTemplate }) => Number(LaunchTemplate?.Version));
  const oldest = Math.min(...versions);
  return old
    .filter((_each, index) => Number(versions[index]) > oldest)
    .map((each) => InstanceId.parse(each.InstanceId));
}

/** Finds the outdated instances of a group. Results are cached, since the passes of many nodes read the same group. */
export function createLaunchTemplates(
  autoScaling: AutoScalingClient,
  ec2: EC2Client,
  clock: Clock,
): LaunchTemplates {
  async function read(name: GroupName): Promise<ReadonlySet<InstanceId>> {
    const [group] = await listGroups(autoScaling, [name]);
    return group ? findOutdated(ec2, group) : new Set();
  }
  return { outdated: cachedFor(RECENT_SECONDS, () => clock.now().getTime(), read) };
}

/** The instances of a group that were launched before a time. */
export async function findLaunchedBefore(client: EC2Client, group: GroupName, than: Date) {
  const all = await listInstances(client, group);
  const older = all.filter(({ LaunchTime }) => LaunchTime && LaunchTime < than);
  return new Set(older.map((instance) => InstanceId.parse(instance.InstanceId)));
}

/** The instances of a group and of its warm pool, including those terminated within about the last hour. */
export async function listInstances(client: EC2Client, group: GroupName): Promise<Instance[]> {
  const Filters = [{ Name: `tag:${GROUP_TAG}`, Values: [group] }];
  return sdkCall("ec2", "ec2:DescribeInstances", async () => {
    const all: Instance[] = [];
    for await (const { Reservations = [] } of paginateDescribeInstances({ client }, { Filters })) {
      all.push(...Reservations.flatMap(({ Instances = [] }) => Instances));
    }
    return all;
  });
}

/** The instances whose launch template, version or instance type is not what their group launches now. */
export async function findOutdated(client: EC2Client, group: AutoScalingGroup) {
  const { LaunchConfigurationName, Instances = [] } = group;
  const current = await currentTemplates(client, group);
  const isCurrent = (instance: (typeof Instances)[number]) =>
    instance.LaunchTemplate
      ? current.has(nameOf(instance.LaunchTemplate))
      : LaunchConfigurationName !== undefined &&
        instance.LaunchConfigurationName === LaunchConfigurationName;
  const outdated = Instances.filter(
    (instance) => !isCurrent(instance) || isInstanceTypeRemoved(instance.InstanceType, group),
  );
  return new Set(outdated.map((instance) => InstanceId.parse(instance.InstanceId)));
}

/** Whether the group lists its instance types and `type` is not among them. Attribute-based selection lists no types. */
export function isInstanceTypeRemoved(
  type: string | undefined,
  { MixedInstancesPolicy }: AutoScalingGroup,
): boolean {
  const overrides = MixedInstancesPolicy?.LaunchTemplate?.Overrides ?? [];
  if (!type || overrides.length === 0) return false;
  return overrides.every(({ InstanceType }) => InstanceType && InstanceType !== type);
}

/** The launch templates of a group, with their versions. An instance type override can have its own template. */
async function currentTemplates(client: EC2Client, group: AutoScalingGroup) {
  const { LaunchTemplate, MixedInstancesPolicy } = group;
  const { LaunchTemplateSpecification, Overrides = [] } =
    MixedInstancesPolicy?.LaunchTemplate ?? {};
  const templates = [
    LaunchTemplate,
    LaunchTemplateSpecification,
    ...Overrides.map((override) => override.LaunchTemplateSpecification),
  ].filter((template) => template !== undefined);
  const names = new Set(templates.map(nameOf));
  // `$Default` and `$Latest` have to be resolved to version numbers.
  const aliased = templates.filter(({ Version = DEFAULT }) => Version.startsWith("$"));
  const LaunchTemplateIds = [...new Set(aliased.flatMap((each) => each.LaunchTemplateId ?? []))];
  if (LaunchTemplateIds.length === 0) return names;
  const { LaunchTemplates = [] } = await sdkCall("ec2", "ec2:DescribeLaunchTemplates", () =>
    client.send(new DescribeLaunchTemplatesCommand({ LaunchTemplateIds })),
  );
  for (const { LaunchTemplateId, Version = DEFAULT } of aliased) {
    const found = LaunchTemplates.find((each) => each.LaunchTemplateId === LaunchTemplateId);
    const number = Version === DEFAULT ? found?.DefaultVersionNumber : found?.LatestVersionNumber;
    names.add(nameOf({ LaunchTemplateId, Version: String(number) }));
  }
  return names;
}

const DEFAULT = "$Default";

function nameOf({ LaunchTemplateId, Version = DEFAULT }: LaunchTemplateSpecification): string {
  return `${LaunchTemplateId} ${Version}`;
}
