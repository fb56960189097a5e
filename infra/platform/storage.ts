import { RemovalPolicy, Stack } from "aws-cdk-lib";
import { BackupResource } from "aws-cdk-lib/aws-backup";
import { FileSystem, LifecyclePolicy, ThroughputMode } from "aws-cdk-lib/aws-efs";
import { AnyPrincipal, Effect, PolicyStatement } from "aws-cdk-lib/aws-iam";
import { Construct } from "constructs";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import { VOLUMES_TAG } from "../../core/contracts/names.ts";
import { addBackups, addBackupVault } from "../constructs/volume-backups.ts";
import { allow } from "../permissions/statements.ts";
import type { JobRoles } from "./job-roles.ts";
import type { Platform } from "./platform.ts";

/** An EFS file system that only the nodes of one pool can mount, and the CSI plugin that mounts it. */
export class SharedFiles extends Construct {
  constructor(platform: Platform, pool: string) {
    super(platform, "Efs");
    const files = new FileSystem(this, "Files", {
      vpc: platform.vpc,
      vpcSubnets: { onePerAz: true },
      encrypted: true,
      enableAutomaticBackups: true,
      throughputMode: ThroughputMode.ELASTIC,
      lifecyclePolicy: LifecyclePolicy.AFTER_30_DAYS,
      // Every task reaches the port of NFS. To mount takes the node's role, too.
      allowAnonymousAccess: false,
      removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
    });
    files.addToResourcePolicy(
      new PolicyStatement({
        effect: Effect.DENY,
        actions: ["elasticfilesystem:ClientMount"],
        principals: [new AnyPrincipal()],
        conditions: { Bool: { "aws:SecureTransport": "false" } },
      }),
    );
    for (const clients of platform.clients) files.connections.allowDefaultPortFrom(clients, "NFS");
    const actions = ["Mount", "Write", "RootAccess"].map((to) => `elasticfilesystem:Client${to}`);
    platform.grantToNodes(allow(actions, [files.fileSystemArn]), [pool]);
    const job = platform.runJob("efs-node", { pool, region: platform.config.region });
    job.node.addDependency(files.mountTargetsAvailable);
    platform.output("FileSystemId", files.fileSystemId, "The external_id of EFS volumes in Nomad");
  }
}

/**
 * AWS's policy for the driver allows these on other volumes and snapshots of the account too, such as the servers' disks.
 * Nomad passes on any id that a team names.
 */
const ACTIONS_ON_OWN = {
  // The copy has neither an id nor a tag yet, so only the source matches.
  "volume/vol-*": ["CopyVolumes"],
  "volume/*": [
    "AttachVolume",
    "CreateSnapshot",
    "DeleteTags",
    "DeleteVolume",
    "DetachVolume",
    "ModifyVolume",
  ],
  "snapshot/*": [
    "CreateVolume",
    "DeleteSnapshot",
    "DeleteTags",
    "EnableFastSnapshotRestores",
    "LockSnapshot",
  ],
};

/** The CSI plugin for EBS: a controller that creates and attaches volumes, and a plugin on each node of the pool. */
export class BlockVolumes extends Construct {
  constructor(platform: Platform, roles: JobRoles, pool: string) {
    super(platform, "Ebs");
    const { name, region } = platform.config;
    const stack = Stack.of(this);
    const onlyOwn = Object.entries(ACTIONS_ON_OWN).map(
      ([resource, actions]) =>
        new PolicyStatement({
          effect: Effect.DENY,
          actions: actions.map((action) => `ec2:${action}`),
          resources: [`arn:${stack.partition}:ec2:*:*:${resource}`],
          conditions: { StringNotEquals: { [`aws:ResourceTag/${VOLUMES_TAG}`]: name } },
        }),
    );
    const policyArns = [
      `arn:${stack.partition}:iam::aws:policy/service-role/AmazonEBSCSIDriverPolicy`,
    ];
    const role = roles.add(
      { namespace: PLATFORM_NAMESPACE, job: "ebs-controller", policyArns },
      { statements: onlyOwn, wildcards: {} },
    );
    const tags = Object.entries(platform.config.tags ?? {})
      .map(([key, value]) => `,${key}=${value}`)
      .join("");
    const variables = {
      pool,
      region,
      deployment: name,
      role_arn: role.roleArn,
      ...(tags && { tags }),
    };
    platform.runJob("ebs-controller", variables).node.addDependency(role);
    platform.runJob("ebs-node", { pool });
  }
}

/** Daily backups of the EBS volumes that the CSI plugin has created. */
export class BlockVolumeBackups extends Construct {
  constructor(platform: Platform, retentionDays: number) {
    super(platform, "EbsBackups");
    const { name } = platform.config;
    const vault = addBackupVault(this, "Vault", "drover-ebs");
    const volumes = BackupResource.fromTag(VOLUMES_TAG, name);
    addBackups(this, { planName: `${name}-ebs`, vault, retentionDays, volumes });
    platform.output(
      "EbsBackupVault",
      vault.backupVaultName,
      "Has the backups of the jobs' EBS volumes",
    );
  }
}
