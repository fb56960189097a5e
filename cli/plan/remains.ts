import { IAMClient, ListOpenIDConnectProvidersCommand } from "@aws-sdk/client-iam";
import { DescribeKeyCommand, KMSClient } from "@aws-sdk/client-kms";
import { S3Client } from "@aws-sdk/client-s3";
import { DescribeSecretCommand, SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { SnapshotStore } from "../../core/clients/aws/snapshots.ts";
import { sealKeyDescription } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { clusterSecrets, rootCredentials } from "../../core/contracts/stored/first-start.ts";
import { PRODUCTS, type Snapshot } from "../../core/contracts/stored/snapshots.ts";
import { openClient } from "../../views/sources/aws.ts";
import type { Identity } from "../deploy/cdk-roles.ts";
import { unlessGone } from "../destroy/aws.ts";
import type { Facts } from "./change.ts";

/** The facts, with those that are read only before a cluster is created. */
export interface FactsWithRemains extends Facts {
  readonly remains?: Remains;
  /** AWS's message, if it has denied reading the remains. */
  readonly remainsDenial?: string;
}

/** What a destroyed cluster of the same name has left in the account. */
export interface Remains {
  readonly sealKeys: readonly SealKey[];
  /** The root credentials' secrets that exist. */
  readonly secrets: readonly { readonly name: string; readonly createdAt: Date | undefined }[];
  /** The newest snapshot of each product that has one. */
  readonly snapshots: readonly Snapshot[];
  /** The ARNs of the account's OIDC providers. Read only for a rebuild with logins. */
  readonly providers: readonly string[];
}

interface SealKey {
  readonly arn: string;
  /** Such as `Enabled` or `PendingDeletion`. */
  readonly state: string;
  readonly createdAt: Date;
}

/**
 * Reads only metadata, so that a plan needs no access to a root credential or a snapshot.
 * @param tagged the ARNs of the resources with the deployment's tag.
 */
export async function readRemains(
  config: Config,
  tagged: readonly string[],
  identity: Identity,
): Promise<Remains> {
  const [sealKeys, secrets, snapshots, providers] = await Promise.all([
    findSealKeys(config, tagged, identity),
    findSecrets(config, identity),
    findSnapshots(config, identity),
    findProviders(config, identity),
  ]);
  return { sealKeys, secrets, snapshots, providers };
}

async function findSealKeys(
  { name, account, region, cluster }: Config,
  tagged: readonly string[],
  identity: Identity,
): Promise<SealKey[]> {
  const client = openClient(KMSClient, identity);
  const keys: SealKey[] = [];
  for (const arn of new Set([...tagged, cluster?.sealKeyArn])) {
    // An alias can point only at a key of its own account and Region.
    if (!arn?.includes(`:kms:${region}:${account}:key/`)) continue;
    const key = await client.send(new DescribeKeyCommand({ KeyId: arn })).catch(unlessGone);
    const { Description, KeyState: state, CreationDate: createdAt } = key?.KeyMetadata ?? {};
    if (Description === sealKeyDescription(name) && state && createdAt)
      keys.push({ arn, state, createdAt });
  }
  return keys;
}

async function findSecrets({ name }: Config, identity: Identity): Promise<Remains["secrets"]> {
  const client = openClient(SecretsManagerClient, identity);
  const reads = rootCredentials(clusterSecrets(name)).map(async ({ secret }) => {
    const found = await client
      .send(new DescribeSecretCommand({ SecretId: secret }))
      .catch(unlessGone);
    return found && !found.DeletedDate ? [{ name: secret, createdAt: found.CreatedDate }] : [];
  });
  return (await Promise.all(reads)).flat();
}

async function findSnapshots(config: Config, identity: Identity): Promise<Snapshot[]> {
  const store = new SnapshotStore(openClient(S3Client, identity), config);
  try {
    const newest = await Promise.all(PRODUCTS.map((product) => store.newest(product)));
    return newest.filter((each) => each !== undefined);
  } catch (error) {
    if (Object(error).cause?.name === "NoSuchBucket") return [];
    throw error;
  }
}

async function findProviders({ cluster }: Config, identity: Identity): Promise<string[]> {
  if (!cluster?.sealKeyArn || !cluster.logins) return [];
  const found = await openClient(IAMClient, identity).send(new ListOpenIDConnectProvidersCommand());
  return found.OpenIDConnectProviderList?.flatMap(({ Arn }) => Arn ?? []) ?? [];
}
