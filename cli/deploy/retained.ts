import { hasFinalSnapshots } from "../../core/contracts/config/disruption.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { STATEFUL } from "../plan/resources.ts";
import { property, resourcesOf, type Stack } from "./assembly.ts";

/** Describes the resources that remain after the stacks are deleted, as lines to print. */
export function describeRetained(stacks: readonly Stack[], config: Config): string[] {
  const kinds = stacks
    .flatMap(({ resources }) => Object.values(resources))
    // A resource's policy is retained with the resource, and is not listed separately.
    .filter(({ Type, DeletionPolicy }) => /^Retain/.test(DeletionPolicy) && !/Policy$/.test(Type))
    .map(({ Type }) => STATEFUL[Type]?.noun ?? Type.replace("AWS::IAM::Role", "IAM role"));
  const retained = [...Map.groupBy(kinds, (kind) => kind)].map(([kind, { length }]) =>
    counted(length, kind),
  );
  const has = (type: string) => resourcesOf(stacks, type).length > 0;
  const created = [
    config.cluster && `${createdSecrets(config)} secrets under ${config.name}/`,
    (config.cluster || config.introduction) && "parameters in Parameter Store",
    has("ImageBuilder::ImagePipeline") && "AMIs",
    has("ECR::PullThroughCacheRule") && "cached container images",
    config.platform?.storage?.ebs && "the EBS volumes of jobs",
    (hasFinalSnapshots(config) || config.cluster?.servers.count === 1) && "final EBS snapshots",
  ].filter(Boolean);
  return [
    retained.join(", "),
    created.length > 0 ? `created at run time: ${created.join(", ")}` : "",
    ...describeObjectLocks(stacks),
    config.cluster?.backup.vaultLock === "compliance"
      ? "backups of kept volumes, which nobody can delete before they expire"
      : "",
  ].filter(Boolean);
}

/** How many secrets the first start creates: those of the servers, and the functions' tokens for Nomad and Consul. */
export function createdSecrets({ name, cluster }: Config): number {
  return cluster ? Object.keys(clusterSecrets(name)).length + 2 : 0;
}

function describeObjectLocks(stacks: readonly Stack[]): string[] {
  return resourcesOf(stacks, "S3::Bucket").flatMap((bucket) => {
    const retention = property(bucket, "ObjectLockConfiguration.Rule.DefaultRetention");
    if (!retention) return [];
    const { Mode, Days } = Object(retention);
    const meaning =
      Mode === "COMPLIANCE"
        ? "nobody can delete them earlier, not even the root user"
        : "an administrator can delete them earlier";
    return `snapshots, each locked for ${counted(Days, "day")} in ${Mode.toLowerCase()} mode: ${meaning}`;
  });
}
