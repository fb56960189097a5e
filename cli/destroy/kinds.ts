import { AmpClient, DeleteWorkspaceCommand } from "@aws-sdk/client-amp";
import {
  CloudWatchLogsClient,
  DeleteLogGroupCommand,
  ListTagsForResourceCommand,
  paginateDescribeLogGroups,
} from "@aws-sdk/client-cloudwatch-logs";
import {
  DeleteTableCommand,
  DescribeTableCommand,
  DynamoDBClient,
  UpdateTableCommand,
} from "@aws-sdk/client-dynamodb";
import {
  DeleteSnapshotCommand,
  DeleteVolumeCommand,
  DeregisterImageCommand,
  EC2Client,
  paginateDescribeImages,
  paginateDescribeSnapshots,
  paginateDescribeVolumes,
} from "@aws-sdk/client-ec2";
import { DeleteRepositoryCommand, ECRClient } from "@aws-sdk/client-ecr";
import { DeleteFileSystemCommand, EFSClient } from "@aws-sdk/client-efs";
import { DescribeKeyCommand, KMSClient, ScheduleKeyDeletionCommand } from "@aws-sdk/client-kms";
import {
  DeleteSecretCommand,
  type SecretListEntry,
  SecretsManagerClient,
} from "@aws-sdk/client-secrets-manager";
import { DeleteParameterCommand, paginateDescribeParameters, SSMClient } from "@aws-sdk/client-ssm";
import { imageParameter, introductionsPath } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { isPublished } from "../../core/contracts/config/rotation.ts";
import { DEPLOYMENT_TAG, STACKS, VOLUMES_TAG } from "../../core/contracts/names.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { KEPT_VOLUME_TAGS, SNAPSHOT_TAGS } from "../../core/contracts/stored/local-data.ts";
import { softwareParameters } from "../../infra/machines/software.ts";
import { openClient } from "../../views/sources/aws.ts";
import { PRICES } from "../deploy/prices.ts";
import { allOf, LONG_RETRY_CONFIG, unlessGone, waitUntil } from "./aws.ts";
import { deleteBucket, describeLock } from "./buckets.ts";

/** A resource that outlives the stacks. */
export interface Found {
  readonly id: string;
  /** Why the resource can't be deleted yet. */
  readonly lock?: string | undefined;
  /**
   * The file does not account for the resource, so it may still be in use: it belongs to a rotation that is not in the
   * file, or it encrypts a secret that is not deleted.
   */
  readonly isUnclaimed?: boolean;
}

/** The inputs for finding a deployment's resources. */
export interface Scope {
  readonly config: Config;
  /** The ARNs of all resources with the deployment's tag. */
  readonly tagged: readonly string[];
  /** All secrets in the account and Region. */
  readonly secrets: readonly SecretListEntry[];
}

/** A kind of resource that outlives the stacks. */
export interface Kind {
  readonly noun: string;
  /** How AWS charges for it. */
  readonly cost: string;
  /**
   * Marks secrets, keys and parameters. They are deleted last, since snapshots can't be restored without them. They are
   * not deleted for an existing cluster that Drover was attached to, which may still use them.
   */
  readonly isCredential?: true;
  /** A remark that is printed after the deletion. */
  readonly note?: string;
  /** Finds only resources that provably belong to the deployment. A name prefix is no proof. */
  find(scope: Scope): Promise<Found[]>;
  delete(id: string, config: Config): Promise<unknown>;
}

/** The longest waiting period that KMS allows. Until it ends, a key's deletion can be cancelled. */
const KEY_WAIT_DAYS = 30;

const BY_SIZE = "charged by size";
const each = (dollars: number): string => `$${dollars.toFixed(2)} a month each`;

/** All kinds, in deletion order. */
export const KINDS: readonly Kind[] = [
  {
    noun: "S3 bucket",
    cost: BY_SIZE,
    find: findBuckets,
    delete: (Bucket, { account }) => deleteBucket({ Bucket, ExpectedBucketOwner: account }),
  },
  {
    noun: "DynamoDB table",
    cost: BY_SIZE,
    find: byTag("dynamodb", "table/"),
    delete: deleteTable,
  },
  {
    noun: "log group",
    cost: `${BY_SIZE}, until the logs expire`,
    find: findLogGroups,
    delete: (logGroupName) =>
      openClient(CloudWatchLogsClient, LONG_RETRY_CONFIG).send(
        new DeleteLogGroupCommand({ logGroupName }),
      ),
  },
  {
    noun: "Prometheus workspace",
    cost: `${BY_SIZE}, until the metrics expire`,
    find: byTag("aps", "workspace/"),
    delete: (workspaceId) =>
      openClient(AmpClient, LONG_RETRY_CONFIG).send(new DeleteWorkspaceCommand({ workspaceId })),
  },
  {
    noun: "ECR repo",
    cost: BY_SIZE,
    find: byTag("ecr", "repository/"),
    delete: (repositoryName) =>
      openClient(ECRClient, LONG_RETRY_CONFIG).send(
        new DeleteRepositoryCommand({ repositoryName, force: true }),
      ),
  },
  {
    noun: "EFS file system",
    cost: BY_SIZE,
    note: "AWS Backup keeps its backups for 35 days",
    find: byTag("elasticfilesystem", "file-system/"),
    delete: (FileSystemId) =>
      openClient(EFSClient, LONG_RETRY_CONFIG).send(new DeleteFileSystemCommand({ FileSystemId })),
  },
  {
    noun: "EBS volume",
    cost: BY_SIZE,
    note: "any backups stay in AWS Backup",
    async find({ config }) {
      const pages = paginateDescribeVolumes(
        { client: openClient(EC2Client, LONG_RETRY_CONFIG) },
        jobVolumesFilter(config),
      );
      return allOf(pages, (page) => page.Volumes?.map(({ VolumeId: id = "" }) => ({ id })));
    },
    delete: deleteVolume,
  },
  {
    noun: "kept EBS volume",
    cost: BY_SIZE,
    note: "its backups stay in AWS Backup until they expire",
    find: (scope) => (scope.config.cluster ? findKeptVolumes(scope) : Promise.resolve([])),
    delete: deleteVolume,
  },
  snapshotKind("EBS snapshot", VOLUMES_TAG, BY_SIZE),
  snapshotKind(
    "final snapshot",
    SNAPSHOT_TAGS.deployment,
    `${BY_SIZE}, and no longer deleted automatically`,
  ),
  {
    noun: "AMI",
    cost: BY_SIZE,
    find: findImages,
    delete: (ImageId) =>
      openClient(EC2Client, LONG_RETRY_CONFIG).send(
        new DeregisterImageCommand({ ImageId, DeleteAssociatedSnapshots: true }),
      ),
  },
  {
    noun: "secret",
    cost: each(PRICES.secret),
    isCredential: true,
    find: findSecrets,
    // With a recovery window, the name would stay taken for up to 30 days.
    delete: (SecretId) =>
      openClient(SecretsManagerClient, LONG_RETRY_CONFIG).send(
        new DeleteSecretCommand({ SecretId, ForceDeleteWithoutRecovery: true }),
      ),
  },
  {
    noun: "KMS key",
    cost: each(PRICES.key),
    isCredential: true,
    note: `AWS keeps it disabled for ${KEY_WAIT_DAYS} days, free of charge`,
    find: findKeys,
    delete: (KeyId) =>
      openClient(KMSClient, LONG_RETRY_CONFIG).send(
        new ScheduleKeyDeletionCommand({ KeyId, PendingWindowInDays: KEY_WAIT_DAYS }),
      ),
  },
  {
    noun: "parameter",
    cost: "free, or $0.05 a month in the advanced tier",
    isCredential: true,
    find: findParameters,
    delete: (Name) =>
      openClient(SSMClient, LONG_RETRY_CONFIG).send(new DeleteParameterCommand({ Name })),
  },
];

/** The EBS snapshots that have the deployment's name in this tag. */
function snapshotKind(noun: string, tag: string, cost: string): Kind {
  return {
    noun,
    cost,
    async find({ config }) {
      const own = { Filters: [{ Name: `tag:${tag}`, Values: [config.name] }], OwnerIds: ["self"] };
      const pages = paginateDescribeSnapshots(
        { client: openClient(EC2Client, LONG_RETRY_CONFIG) },
        own,
      );
      // Skip AWS Backup's snapshots: they inherit the volume's tags, but EC2 refuses to delete them.
      return allOf(pages, (page) =>
        page.Snapshots?.filter(
          ({ Tags }) => !Tags?.some(({ Key }) => Key === "aws:backup:source-resource"),
        ).map(({ SnapshotId: id = "" }) => ({ id })),
      );
    },
    delete: (SnapshotId) =>
      openClient(EC2Client, LONG_RETRY_CONFIG).send(new DeleteSnapshotCommand({ SnapshotId })),
  };
}

/** Finds the tagged resources of a service whose ARN ends in `prefix` and an id. */
function byTag(service: string, prefix: string): Kind["find"] {
  const pattern = new RegExp(`^arn:[^:]+:${service}:[^:]*:[^:]*:${prefix}(.+)$`);
  return async ({ tagged }) =>
    tagged.flatMap((arn) => pattern.exec(arn)?.[1] ?? []).map((id) => ({ id }));
}

async function findBuckets(scope: Scope): Promise<Found[]> {
  const found: Found[] = [];
  for (const { id } of await byTag("s3", "")(scope)) {
    const lock = await describeLock({ Bucket: id, ExpectedBucketOwner: scope.config.account });
    found.push({ id, lock });
  }
  return found;
}

/** Waits until the table is gone, since commands find a deployment's table by its name prefix. */
async function deleteTable(TableName: string): Promise<void> {
  const client = openClient(DynamoDBClient, LONG_RETRY_CONFIG);
  await waitUntil(`deleting ${TableName}`, 10, async () => {
    const describe = new DescribeTableCommand({ TableName });
    const { Table } = (await client.send(describe).catch(unlessGone)) ?? {};
    if (Table?.TableStatus !== "ACTIVE") return !Table;
    if (Table.DeletionProtectionEnabled) {
      await client.send(new UpdateTableCommand({ TableName, DeletionProtectionEnabled: false }));
    } else await client.send(new DeleteTableCommand({ TableName }));
    return false;
  });
}

/** The log groups of a deployment. @param options of the AWS client. */
export async function findLogGroups(
  { config: { name } }: Pick<Scope, "config">,
  options: object = LONG_RETRY_CONFIG,
): Promise<Found[]> {
  const client = openClient(CloudWatchLogsClient, options);
  const pages = paginateDescribeLogGroups({ client }, { logGroupNamePattern: name });
  const candidate = new RegExp(`(^|/)${name}(/|-(${Object.keys(STACKS).join("|")})\\b)`);
  // AWS creates these log groups without tags: for a function that the CDK adds to the network, and for image builds.
  const untagged = new RegExp(
    `^/aws/(lambda/${name}-network-CustomVpcRestrictDefault|imagebuilder/${recipeOf(name)}$)`,
  );
  const found: Found[] = [];
  for (const { logGroupName: id = "", arn = "" } of await allOf(pages, (page) => page.logGroups)) {
    if (untagged.test(id)) found.push({ id });
    if (untagged.test(id) || !candidate.test(id)) continue;
    const command = new ListTagsForResourceCommand({ resourceArn: arn.replace(/:\*$/, "") });
    const { tags = {} } = (await client.send(command).catch(unlessGone)) ?? {};
    if (tags[DEPLOYMENT_TAG] === name) found.push({ id });
  }
  return found;
}

function deleteVolume(VolumeId: string): Promise<unknown> {
  return openClient(EC2Client, LONG_RETRY_CONFIG).send(new DeleteVolumeCommand({ VolumeId }));
}

/** The pools' EBS volumes with `keep: true`, including those of removed pools. @param options of the AWS client. */
export function findKeptVolumes(
  { config: { name } }: Pick<Scope, "config">,
  options: object = LONG_RETRY_CONFIG,
): Promise<{ readonly id: string; readonly key: string; readonly hasData: boolean }[]> {
  const Filters = [{ Name: `tag:${DEPLOYMENT_TAG}`, Values: [name] }];
  const pages = paginateDescribeVolumes({ client: openClient(EC2Client, options) }, { Filters });
  return allOf(pages, (page) =>
    page.Volumes?.flatMap(({ VolumeId: id = "", Tags }) => {
      const key = Tags?.find(({ Key }) => Key === KEPT_VOLUME_TAGS.key)?.Value;
      const hasData = Tags?.some(({ Key }) => Key === KEPT_VOLUME_TAGS.formatted) ?? false;
      return key ? { id, key, hasData } : [];
    }),
  );
}

/** The filter for the volumes that the CSI plugin has created for jobs. */
function jobVolumesFilter({ name }: Config) {
  return { Filters: [{ Name: `tag:${VOLUMES_TAG}`, Values: [name] }] };
}

/** A pattern for the names of a deployment's image recipes. */
function recipeOf(deployment: string): string {
  return `${deployment}-(arm64|amd64)-[0-9a-f]{12}`;
}

/** Image Builder tags an AMI with the ARN of its image, which has the name of Drover's recipe. */
async function findImages({ config: { name } }: Scope): Promise<Found[]> {
  const recipe = new RegExp(`:image/${recipeOf(name)}/`);
  const pages = paginateDescribeImages(
    { client: openClient(EC2Client, LONG_RETRY_CONFIG) },
    { Owners: ["self"], Filters: [{ Name: "name", Values: [`${name}-*`] }] },
  );
  return (await allOf(pages, (page) => page.Images))
    .filter(({ Tags }) =>
      Tags?.some(({ Key, Value = "" }) => Key === "Ec2ImageBuilderArn" && recipe.test(Value)),
    )
    .map(({ ImageId: id = "" }) => ({ id }));
}

/** The stacks' secrets have the deployment's tag. The secrets that first-start creates have fixed names. */
async function findSecrets({ config, secrets: all }: Scope): Promise<Found[]> {
  const { name, cluster, nomad, consul, rotate } = config;
  const existing = (names: readonly (string | undefined)[]): string[] =>
    all.flatMap(({ Name = "" }) => (names.includes(Name) ? Name : []));
  const tagged = all
    .filter(({ Tags }) => Tags?.some(({ Key, Value }) => Key === DEPLOYMENT_TAG && Value === name))
    .map(({ Name = "" }) => Name);
  const ofFirstStart = cluster ? existing(Object.values(clusterSecrets(name))) : [];
  // The name of a token's secret is no proof, since `drover init` suggests the same name for an existing cluster's token. So
  // the tokens are included only while first-start's other secrets exist, and come before them in the deletion order.
  const tokens = ofFirstStart.length > 0 ? existing([nomad.tokenSecret, consul?.tokenSecret]) : [];
  const rotated = rotate?.of.filter(isPublished).map(({ secret }) => secret) ?? [];
  return [...new Set([...tagged, ...tokens, ...ofFirstStart])].map((id) => ({
    id,
    isUnclaimed: tagged.includes(id) && !rotated.includes(id),
  }));
}

async function findKeys(scope: Scope): Promise<Found[]> {
  const { name, rotate } = scope.config;
  const client = openClient(KMSClient, LONG_RETRY_CONFIG);
  const claimed = (await findSecrets(scope)).flatMap(({ id, isUnclaimed }) =>
    isUnclaimed ? [] : id,
  );
  const kept = scope.secrets.filter(({ Name = "" }) => !claimed.includes(Name));
  const found: Found[] = [];
  for (const { id } of await byTag("kms", "key/")(scope)) {
    const key = await client.send(new DescribeKeyCommand({ KeyId: id })).catch(unlessGone);
    if (!key?.KeyMetadata || /^Pending(Replica)?Deletion$/.test(key.KeyMetadata.KeyState ?? ""))
      continue;
    const isRotationKey = key.KeyMetadata.Description?.includes(`${name}-rotate-tokens`) ?? false;
    const isNeeded = kept.some(({ KmsKeyId }) => KmsKeyId?.endsWith(id));
    found.push({ id, isUnclaimed: isNeeded || (isRotationKey && !rotate?.of.some(isPublished)) });
  }
  return found;
}

/** The parameters that a cluster's functions, its image builds and `drover software` create. */
async function findParameters({ config: { name, cluster } }: Scope): Promise<Found[]> {
  if (!cluster) return [];
  const client = openClient(SSMClient, LONG_RETRY_CONFIG);
  const names = [caParameter(name), imageParameter(name, "arm64"), imageParameter(name, "amd64")];
  const paths = [softwareParameters(name).copied.replace(/\/\w+$/, ""), introductionsPath(name)];
  const found: Found[] = [];
  for (const filter of [
    { Key: "Name", Option: "Equals", Values: names },
    ...paths.map((path) => ({ Key: "Path", Option: "Recursive", Values: [path] })),
  ]) {
    const pages = paginateDescribeParameters({ client }, { ParameterFilters: [filter] });
    const listed = await allOf(pages, (page) => page.Parameters);
    found.push(...listed.map(({ Name: id = "" }) => ({ id })));
  }
  return found;
}
