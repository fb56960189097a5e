import { DescribeImagesCommand, EC2Client } from "@aws-sdk/client-ec2";
import { GetParametersCommand, SSMClient } from "@aws-sdk/client-ssm";
import type { Config } from "../../core/contracts/config/index.ts";
import { architectureOf, type Pool } from "../../core/contracts/config/pools.ts";
import { ROOT_DEVICE } from "../../core/contracts/names.ts";
import { openClient } from "../../views/sources/aws.ts";
import { attempt, type Obstacle } from "./attempt.ts";

/** Checks the AMIs in the owner's parameters. CloudFormation reads a parameter at every deployment, and takes any AMI. */
export async function checkOwnImages({ region, cluster }: Config): Promise<Obstacle[]> {
  if (!cluster) return [];
  const { servers, pools } = cluster;
  const found = await Promise.all([
    check("servers", { ...servers, instanceTypes: [servers.instanceType] }, region),
    ...pools.map((pool) => check(`pools.${pool.name}`, pool, region)),
  ]);
  return found.flat();
}

async function check(
  path: string,
  machines: Pick<Pool, "image" | "attributes" | "instanceTypes" | "patching">,
  region: string,
): Promise<Obstacle[]> {
  if (!machines.image) return [];
  const { parameter, owners } = machines.image;
  const found = (text: string, isFatal = true): Obstacle[] => [
    { text: `cluster.${path}.image: ${text}.`, isFatal },
  ];
  const unchecked = (action: string): Obstacle[] =>
    found(`the owner of the AMI in ${parameter} can't be checked, since ${action} has failed`);
  const stored = await attempt((options) =>
    openClient(SSMClient, { region }).send(
      new GetParametersCommand({ Names: [parameter] }),
      options,
    ),
  );
  if (!stored) return unchecked("ssm:GetParameters");
  const id = stored.Parameters?.[0]?.Value ?? "";
  if (!/^ami-[0-9a-f]+$/.test(id))
    return found(`${region} has no parameter ${parameter} with the id of an AMI`);
  const input = { Filters: [{ Name: "image-id", Values: [id] }], IncludeDeprecated: true };
  const described = await attempt((options) =>
    openClient(EC2Client, { region }).send(new DescribeImagesCommand(input), options),
  );
  if (!described) return unchecked("ec2:DescribeImages");
  const {
    State,
    OwnerId = "",
    ImageOwnerAlias,
    Architecture,
    RootDeviceName,
  } = described.Images?.[0] ?? {};
  const subject = `${id} in ${parameter}`;
  const wanted = architectureOf(machines) === "arm64" ? "arm64" : "x86_64";
  if (State !== "available") return found(`${subject} is not available to this account`);
  if (!owners.includes(OwnerId))
    return found(`${subject} belongs to ${OwnerId}, which is not in \`owners\``);
  if (Architecture !== wanted)
    return found(`${subject} is for ${Architecture}, and the instances are ${wanted}`);
  if (RootDeviceName !== ROOT_DEVICE)
    return found(
      `${subject} has the root device ${RootDeviceName}, and Drover sizes and encrypts ${ROOT_DEVICE}`,
    );
  if (!machines.patching || ImageOwnerAlias !== "aws-marketplace") return [];
  // Patching's policy compares `ec2:Owner` with account ids, and IAM may see the alias instead.
  return found(
    `${subject} is from the AWS Marketplace, so patching may be unable to launch it. Build an image of your own from it`,
    false,
  );
}
