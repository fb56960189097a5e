import { CfnOutput, RemovalPolicy, type Stack, Tags } from "aws-cdk-lib";
import { BackupResource, type BackupVault } from "aws-cdk-lib/aws-backup";
import { CfnVolume } from "aws-cdk-lib/aws-ec2";
import { Construct } from "constructs";
import { type ClusterDeployment, groupName } from "../../core/contracts/config/cluster.ts";
import type { Pool } from "../../core/contracts/config/pools.ts";
import { backupsOf, keptVolumeKey, type Volume } from "../../core/contracts/config/volumes.ts";
import { KEPT_VOLUME_TAGS } from "../../core/contracts/stored/local-data.ts";
import { allow, combine, describe, type Permissions } from "../permissions/statements.ts";
import { addBackups, addBackupVault } from "./volume-backups.ts";

interface KeptVolumeProps {
  readonly config: ClusterDeployment;
  readonly pool: Pool;
  readonly volume: Volume;
}

/**
 * An EBS volume that outlives its pool's instances and its stack, with its backups. It lacks the tag of the CSI
 * plugin's volumes, so no team can reach it or its backups through the EBS controller.
 */
export class KeptVolume extends Construct {
  readonly volumeId: string;
  /** What the pool's instances need to attach the volume. None may detach, change or delete it. */
  readonly permissions: Permissions;

  constructor(stack: Stack, { config, pool, volume }: KeptVolumeProps) {
    const key = keptVolumeKey(pool, volume);
    super(stack, `Kept-${key}`);
    const group = groupName(config.name, pool.name);
    const disk = new CfnVolume(this, "Volume", {
      availabilityZone: `${config.region}${pool.zone}`,
      size: volume.gigabytes,
      volumeType: "gp3",
      iops: volume.iops,
      throughput: volume.throughput,
      encrypted: true,
      snapshotId: volume.fromSnapshot,
    });
    // Also after the rollback of its creation: a job may have written to it by then.
    disk.applyRemovalPolicy(RemovalPolicy.RETAIN);
    Tags.of(disk).add("Name", group);
    Tags.of(disk).add(KEPT_VOLUME_TAGS.key, key);
    this.volumeId = disk.ref;

    const arnOf = (resource: string, resourceName: string): string =>
      stack.formatArn({ service: "ec2", resource, resourceName });
    const arn = arnOf("volume", disk.ref);
    this.permissions = combine(
      describe("ec2:DescribeVolumes"),
      // A request has to be allowed for the volume, and for the instance.
      allow(["ec2:AttachVolume"], [arn]),
      allow(["ec2:AttachVolume"], [arnOf("instance", "*")], {
        conditions: { StringEquals: { "aws:ResourceTag/aws:autoscaling:groupName": group } },
        because: "EC2 chooses the ids. The condition keeps to the group's instances.",
      }),
      allow(["ec2:CreateTags"], [arn], {
        conditions: {
          "ForAllValues:StringEquals": { "aws:TagKeys": [KEPT_VOLUME_TAGS.formatted] },
        },
      }),
    );

    const { days: retentionDays, hours: everyHours } = backupsOf(volume);
    if (retentionDays === 0) return;
    const volumes = BackupResource.fromArn(arn);
    const planName = `${config.name}-${key}`;
    const { copyVaultArn } = config.cluster.backup;
    const vault = vaultOf(stack, config);
    addBackups(this, { planName, vault, retentionDays, volumes, everyHours, copyVaultArn });
  }
}

/** The one vault for all kept volumes of a stack. */
function vaultOf(stack: Stack, { cluster }: ClusterDeployment): BackupVault {
  const existing = stack.node.tryFindChild("KeptBackups");
  if (existing) return existing as BackupVault;
  const vault = addBackupVault(stack, "KeptBackups", "drover-kept", cluster.backup.vaultLock);
  new CfnOutput(stack, "KeptBackupVault", {
    value: vault.backupVaultName,
    description: "Has the backups of the kept volumes",
  });
  return vault;
}
