import { Stack, type StackProps } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { hasJobRoles } from "../../core/contracts/config/platform-parts.ts";
import { Images } from "../platform/images.ts";
import { Ingress } from "../platform/ingress.ts";
import { JobRoles } from "../platform/job-roles.ts";
import { Logs } from "../platform/logs.ts";
import { Metrics } from "../platform/metrics.ts";
import { Platform, type PlatformProps } from "../platform/platform.ts";
import { Sites } from "../platform/sites.ts";
import { BlockVolumeBackups, BlockVolumes, SharedFiles } from "../platform/storage.ts";

/** The services on top of a new or an existing cluster: one line for each part of the section `platform`. */
export class PlatformStack extends Stack {
  readonly platform: Platform;

  constructor(scope: Construct, id: string, props: StackProps & PlatformProps) {
    super(scope, id, props);
    const platform = new Platform(this, "Platform", props);
    const { config } = props;
    const { ingress, metrics, logs, images, storage, sites = [] } = config.platform ?? {};
    if (ingress) new Ingress(platform, ingress);
    if (metrics) new Metrics(platform, metrics);
    const roles = hasJobRoles(config) && new JobRoles(platform, props.submitterArn);
    if (logs) new Logs(platform, logs, roles || undefined);
    if (images) new Images(platform, images);
    if (roles && storage?.ebs) new BlockVolumes(platform, roles, storage.pool);
    if (storage?.ebsBackupDays) new BlockVolumeBackups(platform, storage.ebsBackupDays);
    if (storage?.efs) new SharedFiles(platform, storage.pool);
    if (sites.length > 0) new Sites(platform, sites, props.foundation?.software);
    this.platform = platform;
  }
}
