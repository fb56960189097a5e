import {
  DeleteObjectCommand,
  GetObjectCommand,
  PutObjectCommand,
  S3Client,
} from "@aws-sdk/client-s3";
import * as z from "zod";
import type { Config } from "../../core/contracts/config/index.ts";
import { partitionOf } from "../../core/contracts/stored/introduction.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { assumeRole, type Bootstrapped, bootstrapName } from "./cdk-roles.ts";
import { isDenied } from "./stack-status.ts";

const DeploymentRecord = z.looseObject({
  lease: z
    .looseObject({
      id: z.string(),
      holder: z.string(),
      command: z.string(),
      since: z.coerce.date(),
      expiresAt: z.coerce.date(),
    })
    .optional(),
  last: z
    .looseObject({
      by: z.string(),
      at: z.coerce.date(),
      release: z.string(),
      isFinished: z.boolean(),
      /** The stacks that the last deployment has not deployed yet. */
      remaining: z.array(z.string()),
    })
    .optional(),
});
/** Who is changing a deployment, and who deployed it last. */
export type DeploymentRecord = z.output<typeof DeploymentRecord>;

/** The fields that determine where a deployment's record is stored. */
export type RecordLocation = Pick<Config, "name"> & Bootstrapped;

const MAX_ATTEMPTS = 5;
/** The errors with which S3 rejects a conditional write that has lost a race. */
const CONFLICTS = ["PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey"];
const TIMEOUT = { connectionTimeout: 5_000, requestTimeout: 10_000, throwOnRequestTimeout: true };

/** @returns an empty record in an account that is not bootstrapped. */
export async function readRecord(location: RecordLocation): Promise<DeploymentRecord> {
  return (await withS3Client(location, (s3) => read(s3, location)))?.record ?? {};
}

/**
 * Applies `change` to the current record, and stores the result with a conditional write.
 * @returns false in an account that is not bootstrapped.
 */
export function changeRecord(
  location: RecordLocation,
  change: (record: DeploymentRecord) => DeploymentRecord,
): Promise<boolean> {
  return withS3Client(location, async (s3) => {
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const current = await read(s3, location);
      if (!current) return false;
      const Body = JSON.stringify(change(current.record));
      const object = {
        ...objectOf(location),
        ...(current.etag ? { IfMatch: current.etag } : { IfNoneMatch: "*" }),
      };
      try {
        if (Body !== "{}") await s3.send(new PutObjectCommand({ ...object, Body }));
        else if (current.etag) await s3.send(new DeleteObjectCommand(object));
        return true;
      } catch (error) {
        if (!CONFLICTS.includes((error as Error).name)) throw error;
      }
    }
    throw new UserError(
      `other commands keep changing the lease of ${location.name}: run the command again`,
    );
  });
}

/**
 * The record is in the CDK's asset bucket, which exists before the first stack and after the last, and which
 * every deployer can write.
 */
function objectOf(location: RecordLocation): {
  Bucket: string;
  Key: string;
  ExpectedBucketOwner: string;
} {
  return {
    Bucket: bootstrapName("assets", location),
    Key: `drover/${location.name}/deployment.json`,
    ExpectedBucketOwner: location.account,
  };
}

/**
 * Runs `work` with the shell's credentials, or if those are denied, with the CDK's file-publishing role. The role is assumed
 * for each call, since its session would expire during a roll.
 */
async function withS3Client<Result>(
  location: RecordLocation,
  work: (s3: S3Client) => Promise<Result>,
): Promise<Result> {
  const { account, region } = location;
  const options = { region, requestHandler: TIMEOUT };
  try {
    return await work(openClient(S3Client, options));
  } catch (error) {
    if (!isDenied(error)) throw error;
    const role = `arn:${partitionOf(location.region)}:iam::${account}:role/${bootstrapName("file-publishing-role", location)}`;
    const identity = await assumeRole(role, "drover-lease").catch((assumeError: unknown) =>
      Promise.reject(isDenied(assumeError) ? error : assumeError),
    );
    return work(openClient(S3Client, { ...options, ...identity }));
  }
}

async function read(
  s3: S3Client,
  location: RecordLocation,
): Promise<{ record: DeploymentRecord; etag?: string | undefined } | undefined> {
  const object = objectOf(location);
  let stored: { text: string; etag: string | undefined };
  try {
    const { Body, ETag } = await s3.send(new GetObjectCommand(object));
    stored = { text: (await Body?.transformToString()) ?? "", etag: ETag };
  } catch (error) {
    if ((error as Error).name === "NoSuchBucket") return undefined;
    if ((error as Error).name === "NoSuchKey") return { record: {} };
    throw error;
  }
  try {
    return { record: DeploymentRecord.parse(JSON.parse(stored.text)), etag: stored.etag };
  } catch (cause) {
    throw new UserError(
      `s3://${object.Bucket}/${object.Key} is not a valid deployment record: delete it while no deployment runs`,
      { cause },
    );
  }
}
