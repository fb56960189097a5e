import {
  DeleteBucketCommand,
  DeleteObjectsCommand,
  GetObjectLockConfigurationCommand,
  GetObjectRetentionCommand,
  ListObjectsV2Command,
  ListObjectVersionsCommand,
  type ObjectIdentifier,
  S3Client,
} from "@aws-sdk/client-s3";
import { counted } from "../../core/contracts/util/text.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { LONG_RETRY_CONFIG, unlessGone } from "./aws.ts";

/** The bucket parameters that every S3 call takes. */
interface Target {
  readonly Bucket: string;
  readonly ExpectedBucketOwner: string;
}

/** Thrown for data that S3 Object Lock still protects from deletion. */
export class ObjectLockError extends UserError {}

/** Says until when a compliance-mode lock protects the bucket's current objects; undefined if they have no such lock. */
export async function describeLock(target: Target): Promise<string | undefined> {
  const client = openClient(S3Client, LONG_RETRY_CONFIG);
  if (!(await hasObjectLock(client, target))) return undefined;
  const { Contents = [] } = await client.send(new ListObjectsV2Command(target));
  const objects = Contents.map(({ Key }) => ({ Key }));
  return describeComplianceLock(client, target, objects);
}

/**
 * Deletes a bucket with all object versions, including those that are locked in governance mode.
 * @throws {ObjectLockError} if compliance-mode locks remain, after everything else is deleted.
 */
export async function deleteBucket(target: Target): Promise<void> {
  const client = openClient(S3Client, LONG_RETRY_CONFIG);
  // S3 refuses this header for buckets without Object Lock.
  const bypass = (await hasObjectLock(client, target)) && { BypassGovernanceRetention: true };
  /**
   * For each key, the newest version that S3 refused to delete, whose lock lasts longest. S3 lists the newest version
   * first.
   */
  const newestRefused = new Map<string | undefined, ObjectIdentifier & { reason?: string }>();
  let refused = 0;
  let page = {};
  for (let isTruncated = true; isTruncated;) {
    const listed = await client.send(new ListObjectVersionsCommand({ ...target, ...page }));
    const { Versions = [], DeleteMarkers = [] } = listed;
    const Objects = [...Versions, ...DeleteMarkers].map(({ Key, VersionId }) => ({
      Key,
      VersionId,
    }));
    if (Objects.length === 0) break;
    const { Errors = [] } = await client.send(
      new DeleteObjectsCommand({ ...target, ...bypass, Delete: { Objects, Quiet: true } }),
    );
    for (const { Key, VersionId } of Objects) {
      const error = Errors.find((each) => each.Key === Key && each.VersionId === VersionId);
      if (!error || newestRefused.has(Key)) continue;
      newestRefused.set(Key, { Key, VersionId, reason: error.Message ?? "" });
    }
    refused += Errors.length;
    page = { KeyMarker: listed.NextKeyMarker, VersionIdMarker: listed.NextVersionIdMarker };
    isTruncated = listed.IsTruncated ?? false;
  }
  const [first] = newestRefused.values();
  if (!first) return void (await client.send(new DeleteBucketCommand(target)));
  const lock =
    bypass && (await describeComplianceLock(client, target, [...newestRefused.values()]));
  if (lock) throw new ObjectLockError(lock);
  throw new UserError(`${counted(refused, "object")} can't be deleted: ${first.reason}`);
}

async function hasObjectLock(client: S3Client, target: Target): Promise<boolean> {
  const found = await client.send(new GetObjectLockConfigurationCommand(target)).catch(unlessGone);
  return found?.ObjectLockConfiguration?.ObjectLockEnabled === "Enabled";
}

async function describeComplianceLock(
  client: S3Client,
  target: Target,
  objects: readonly ObjectIdentifier[],
): Promise<string | undefined> {
  let until = new Date();
  let isLocked = false;
  for (const { Key, VersionId } of objects) {
    const command = new GetObjectRetentionCommand({ ...target, Key, VersionId });
    const { Mode, RetainUntilDate } =
      (await client.send(command).catch(unlessGone))?.Retention ?? {};
    if (Mode !== "COMPLIANCE" || !RetainUntilDate || RetainUntilDate <= until) continue;
    [until, isLocked] = [RetainUntilDate, true];
  }
  return isLocked ? `locked in compliance mode until ${formatTime(until)}` : undefined;
}
