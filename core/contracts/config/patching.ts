import type { GroupName } from "../ids.ts";
import { type ClusterDeployment, groupName, imageParameter, serversGroup } from "./cluster.ts";
import type { PatchingPolicy } from "./groups.ts";
import type { Config } from "./index.ts";
import { architectureOf, type Pool } from "./pools.ts";
import { keptVolumesOf } from "./volumes.ts";

/** A group whose machines have a maximum age. */
export interface PatchedGroup extends PatchingPolicy {
  readonly name: GroupName;
  /**
   * The parameter with the group's newest AMI. Undefined if Drover may not change the AMI: Drover has not created the
   * cluster, or the AMI is pinned.
   */
  readonly parameter?: string | undefined;
  /** For the owner's own parameter: the accounts that may own the AMI. */
  readonly owners?: readonly string[];
  readonly hasWarmPool?: boolean;
  /**
   * For a pool with a kept volume: the pools that try a new AMI first, because this pool's jobs would be down while a bad AMI
   * is tried.
   */
  readonly testers?: readonly GroupName[];
}

/** The groups whose machines have a maximum age, the servers first and the pools with kept volumes last. */
export function patchedGroups(config: Pick<Config, "name"> & Partial<Config>): PatchedGroup[] {
  const { name, cluster, groups = [] } = config;
  if (!cluster) {
    return groups.flatMap(({ name, patching }) => (patching ? [{ ...patching, name }] : []));
  }
  const { servers, pools } = cluster;
  const all = [
    {
      ...servers,
      name: serversGroup({ name }),
      instanceTypes: [servers.instanceType],
      warmPool: 0,
      minSize: 0,
      hasKeptVolume: false,
    },
    ...pools.map((pool) => ({
      ...pool,
      name: groupName(name, pool.name) as GroupName,
      hasKeptVolume: keptVolumesOf(pool).length > 0,
    })),
  ].map((group) => ({
    ...group,
    parameter: group.imageId ? undefined : newestImageParameter({ name, cluster }, group),
  }));
  const possibleTesters = all.filter(
    (each) => each.patching && each.minSize > 0 && !each.hasKeptVolume,
  );
  return all
    .toSorted((a, b) => Number(a.hasKeptVolume) - Number(b.hasKeptVolume))
    .flatMap(({ patching, name, parameter, image, warmPool, hasKeptVolume }) => {
      if (!patching) return [];
      const testers = possibleTesters.flatMap((each) =>
        hasKeptVolume && each.parameter === parameter ? each.name : [],
      );
      const group = {
        ...patching,
        name,
        parameter,
        hasWarmPool: warmPool > 0,
        ...(image && { owners: image.owners }),
      };
      return testers.length > 0 ? { ...group, testers } : group;
    });
}

/** The parameter with the newest AMI for these machines: the owner's image, the cluster's built image, or Amazon Linux. */
export function newestImageParameter(
  { name, cluster }: Pick<ClusterDeployment, "name" | "cluster">,
  machines: Pick<Pool, "attributes" | "instanceTypes" | "image">,
): string {
  if (machines.image) return machines.image.parameter;
  const architecture = architectureOf(machines);
  if (cluster.images?.use) return imageParameter(name, architecture);
  const amazonLinux = `al2023-ami-kernel-default-${architecture === "arm64" ? "arm64" : "x86_64"}`;
  return `/aws/service/ami-amazon-linux-latest/${amazonLinux}`;
}
