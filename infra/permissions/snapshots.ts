import { Stack } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { serversGroup } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { restartDocument } from "../../core/contracts/names.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { PRODUCTS, snapshotBucket } from "../../core/contracts/stored/snapshots.ts";
import type { Deployment, Permissions } from "./statements.ts";
import * as may from "./statements.ts";

/** snapshot-servers adds snapshots. It can neither read nor delete the stored ones. */
export function takeSnapshots(scope: Construct, { config, table }: Deployment): Permissions {
  const { consulSnapshotToken, nomadSnapshotToken } = clusterSecrets(config.name);
  return may.combine(
    may.readAuthorities(scope, config),
    may.readAll(scope, [consulSnapshotToken, nomadSnapshotToken]),
    // For the servers' versions.
    may.allow(["dynamodb:GetItem"], [table.tableArn]),
    useSnapshots(scope, config, "s3:PutObject", "kms:GenerateDataKey"),
  );
}

/** Finding snapshots and clients, reading the snapshots, and having the clients' agents and the servers' Vault restarted. */
export function restoreSnapshots(scope: Construct, config: Config): Permissions {
  return may.combine(
    listSnapshots(scope, config),
    useSnapshots(scope, config, "s3:GetObjectVersion", "kms:Decrypt"),
    may.describe("ec2:DescribeInstances"),
    may.sendToGroups(scope, restartDocument(config.name), [
      ...config.groups.map(({ name }) => name),
      serversGroup(config),
    ]),
  );
}

/** Seeing which snapshots there are, and when they were taken. */
export function listSnapshots(scope: Construct, config: Config): Permissions {
  return may.allow(["s3:ListBucketVersions"], [bucketArn(scope, config)]);
}

/** One action on the snapshots, and the one that S3 then needs on their key. */
export function useSnapshots(
  scope: Construct,
  config: Config,
  action: string,
  onKey: string,
): Permissions {
  const bucket = bucketArn(scope, config);
  return may.combine(
    may.allow(
      [action],
      PRODUCTS.map((product) => `${bucket}/${product}.snap`),
    ),
    may.allow([onKey], [may.keyArn(scope, "*")], {
      conditions: {
        StringEquals: {
          "kms:ViaService": `s3.${config.region}.amazonaws.com`,
          "kms:EncryptionContext:aws:s3:arn": bucket,
        },
      },
      because:
        "Snapshots of an earlier deployment are under its key. The condition names the bucket.",
    }),
  );
}

function bucketArn(scope: Construct, config: Config): string {
  return `arn:${Stack.of(scope).partition}:s3:::${snapshotBucket(config)}`;
}
