import { matchesGlob } from "node:path";
import { EC2Client, GetEbsDefaultKmsKeyIdCommand } from "@aws-sdk/client-ec2";
import {
  DescribeKeyCommand,
  GetKeyPolicyCommand,
  KMSClient,
  ListGrantsCommand,
} from "@aws-sdk/client-kms";
import { GetPublicAccessBlockCommand, S3ControlClient } from "@aws-sdk/client-s3-control";
import * as z from "zod";
import { tryParseJson } from "../../core/clients/stored-token.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { openClient } from "../../views/sources/aws.ts";
import { attempt, type Obstacle } from "./attempt.ts";

/** Whether the account allows the public bucket from which IAM reads the signing keys for jobs' identities. */
export async function checkPublicBuckets({ account, region }: Config): Promise<Obstacle[]> {
  const command = new GetPublicAccessBlockCommand({ AccountId: account });
  // An account without a public access block also answers with an error, so errors are ignored.
  const response = await attempt((options) =>
    openClient(S3ControlClient, { region }).send(command, options),
  );
  const block = response?.PublicAccessBlockConfiguration;
  const active = (["BlockPublicPolicy", "RestrictPublicBuckets"] as const).filter(
    (setting) => block?.[setting],
  );
  if (active.length === 0) return [];
  const text = `The account blocks public buckets (${active.join(", ")}), but job roles need one, from which IAM reads Nomad's public signing keys. Set platform.issuer: see "Without a public bucket" in drover docs job-roles.`;
  return [{ text, isFatal: true }];
}

const AUTO_SCALING_ROLE =
  "role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling";
/** The minimum that a launch needs. AWS's guide grants more. */
const LAUNCH_ACTIONS = ["kms:CreateGrant", "kms:GenerateDataKeyWithoutPlaintext"];
const SEE_DOCS = `See "The default key for EBS" in drover docs account.`;

/** Whether Auto Scaling may use the Region's default key, with which EC2 encrypts the machines' disks. */
export async function checkEbsKey({ account, region }: Config): Promise<Obstacle[]> {
  const { KmsKeyId: id } =
    (await attempt((options) =>
      openClient(EC2Client, { region }).send(new GetEbsDefaultKmsKeyIdCommand({}), options),
    )) ?? {};
  if (!id || id.endsWith("alias/aws/ebs")) return [];
  const kms = openClient(KMSClient, { region });
  const { KeyMetadata: key } =
    (await attempt((options) => kms.send(new DescribeKeyCommand({ KeyId: id }), options))) ?? {};
  if (key?.KeyManager === "AWS") return [];
  const subject = `The default key for EBS in ${region}, ${id},`;
  if (key?.Enabled === false)
    return [{ text: `${subject} is not enabled, so no instance can launch.`, isFatal: true }];

  const KeyId = key?.Arn ?? id;
  const role = `arn:${/^arn:([^:]+)/.exec(KeyId)?.[1] ?? "aws"}:iam::${account}:${AUTO_SCALING_ROLE}`;
  const [policy, grants] = await Promise.all([
    attempt((options) => kms.send(new GetKeyPolicyCommand({ KeyId }), options)),
    attempt((options) =>
      kms.send(new ListGrantsCommand({ KeyId, GranteePrincipal: role }), options),
    ),
  ]);
  const statements = KeyPolicy.safeParse(tryParseJson(policy?.Policy ?? "")).data?.Statement;
  if (grants?.Grants?.length || (statements && allowsLaunch(statements, role))) return [];
  const isFatal = Boolean(statements && grants && !grants.Truncated);
  const finding = isFatal
    ? "does not grant access to"
    : "can't be checked. It has to grant access to";
  const text = `${subject} ${finding} ${role}, which launches the instances. ${SEE_DOCS}`;
  return [{ text, isFatal }];
}

const oneOrMore = <Item extends z.ZodType>(item: Item) =>
  z.preprocess((value) => [value].flat(), z.array(item));

/** A policy with other elements, such as `NotAction`, fails to parse, and is reported as unchecked. */
const KeyPolicy = z.object({
  Statement: oneOrMore(
    z.object({
      Effect: z.string(),
      Action: oneOrMore(z.string()),
      Principal: z.union([
        z.literal("*").transform((anybody) => [anybody]),
        z.object({ AWS: oneOrMore(z.string()).default([]) }).transform(({ AWS }) => AWS),
      ]),
    }),
  ),
});

/**
 * Whether a key policy lets the role launch instances. Conditions count as met, so that no working key is refused. A
 * statement for the whole account does not count, since the role's own policy grants no access to keys.
 */
function allowsLaunch(statements: z.infer<typeof KeyPolicy>["Statement"], role: string): boolean {
  const allowed = statements.flatMap(({ Effect, Principal, Action }) =>
    Effect === "Allow" && Principal.some((each) => each === role || each === "*") ? Action : [],
  );
  return LAUNCH_ACTIONS.every((action) =>
    allowed.some((pattern) => matchesGlob(action.toLowerCase(), pattern.toLowerCase())),
  );
}
