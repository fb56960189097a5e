import { hash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import {
  type AutoScalingClient,
  type AutoScalingGroup,
  type LaunchTemplateSpecification,
  UpdateAutoScalingGroupCommand,
} from "@aws-sdk/client-auto-scaling";
import {
  CreateLaunchTemplateVersionCommand,
  DescribeLaunchTemplateVersionsCommand,
  type EC2Client,
  type ResponseLaunchTemplateData,
} from "@aws-sdk/client-ec2";
import type { SSMClient } from "@aws-sdk/client-ssm";
import { listGroups } from "../../../core/clients/aws/auto-scaling.ts";
import { readImageDates, terminateInstances } from "../../../core/clients/aws/ec2.ts";
import {
  isInstanceTypeRemoved,
  listInstances,
  machineOf,
  templateOfInstance,
} from "../../../core/clients/aws/outdated.ts";
import { findParameter } from "../../../core/clients/aws/parameter-store.ts";
import { readScalingGroup } from "../../../core/clients/aws/scaling-group.ts";
import { sdkCall } from "../../../core/clients/aws/sdk.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { Images } from "../run.ts";

/** The images of groups, in their launch templates and on their instances. */
export function createImages(
  autoScaling: AutoScalingClient,
  ec2: EC2Client,
  ssm: SSMClient,
): Images {
  return {
    async fleet({ name, parameter, owners }) {
      const [group] = await listGroups(autoScaling, [name]);
      if (!group) return undefined;
      const [instances, launched, newest] = await Promise.all([
        listInstances(ec2, name),
        parameter && readTemplate(ec2, templateOf(group)).then((data) => data?.ImageId),
        parameter && findParameter(ssm, parameter).then((id) => ifOwnedBy(owners, id, ec2)),
      ]);
      const machines = instances
        .map(machineOf)
        .sort((a, b) => b.launchedAt.getTime() - a.launchedAt.getTime());
      const ids = [launched, newest, ...machines.map(({ image }) => image)];
      const createdAt = await readImageDates(ec2, new Set(ids.flatMap((id) => id || [])));
      return { ...readScalingGroup(group), machines, launched, newest, createdAt };
    },

    async differsOnlyInImage(name, id) {
      const [[group], instances] = await Promise.all([
        listGroups(autoScaling, [name]),
        listInstances(ec2, name),
      ]);
      const instance = instances.find(({ InstanceId }) => InstanceId === id);
      if (!group || !instance || isInstanceTypeRemoved(instance.InstanceType, group)) return false;
      const [current, former] = [templateOf(group), templateOfInstance(instance)];
      if (current.LaunchTemplateId !== former.LaunchTemplateId) return false;
      const [one, other] = await Promise.all([
        readTemplate(ec2, current),
        readTemplate(ec2, former),
      ]);
      return isDeepStrictEqual({ ...one, ImageId: "" }, { ...other, ImageId: "" });
    },

    async launch(name, ImageId, VersionDescription) {
      const [group] = await listGroups(autoScaling, [name]);
      const { LaunchTemplateId, Version: SourceVersion } = templateOf(group);
      const LaunchTemplateData = { ImageId };
      const version = { LaunchTemplateId, SourceVersion, VersionDescription, LaunchTemplateData };
      // The token makes retries reuse one version: a template is limited to 10,000, and the update below may fail repeatedly.
      const ClientToken = hash("sha256", JSON.stringify(version));
      const made = await sdkCall("ec2", "ec2:CreateLaunchTemplateVersion", () =>
        ec2.send(new CreateLaunchTemplateVersionCommand({ ...version, ClientToken })),
      );
      const used = { LaunchTemplateId, Version: String(made.LaunchTemplateVersion?.VersionNumber) };
      const mixed = group?.MixedInstancesPolicy;
      const change = mixed
        ? {
            MixedInstancesPolicy: {
              ...mixed,
              LaunchTemplate: { ...mixed.LaunchTemplate, LaunchTemplateSpecification: used },
            },
          }
        : { LaunchTemplate: used };
      await sdkCall("auto-scaling", "autoscaling:UpdateAutoScalingGroup", () =>
        autoScaling.send(
          new UpdateAutoScalingGroupCommand({ AutoScalingGroupName: name, ...change }),
        ),
      );
    },

    terminate: (ids) => terminateInstances(ec2, ids),
  };
}

/** @returns undefined unless the image is available, and one of `owners` owns it. Without `owners`, any image passes. */
async function ifOwnedBy(
  owners: readonly string[] | undefined,
  image: string | undefined,
  ec2: EC2Client,
): Promise<string | undefined> {
  if (!owners || !image) return image;
  return (await readImageDates(ec2, new Set([image]), owners)).has(image) ? image : undefined;
}

function templateOf(group: AutoScalingGroup | undefined) {
  const { LaunchTemplateId, Version = "$Default" } =
    group?.LaunchTemplate ??
    group?.MixedInstancesPolicy?.LaunchTemplate?.LaunchTemplateSpecification ??
    {};
  if (LaunchTemplateId) return { LaunchTemplateId, Version };
  throw new PortError("auto-scaling", "invalid", "the group has no launch template");
}

async function readTemplate(
  ec2: EC2Client,
  { LaunchTemplateId, Version = "$Default" }: LaunchTemplateSpecification,
): Promise<ResponseLaunchTemplateData | undefined> {
  const found = await sdkCall("ec2", "ec2:DescribeLaunchTemplateVersions", () =>
    ec2.send(new DescribeLaunchTemplateVersionsCommand({ LaunchTemplateId, Versions: [Version] })),
  );
  return found.LaunchTemplateVersions?.[0]?.LaunchTemplateData;
}
