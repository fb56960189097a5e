import type { GroupName } from "../ids.ts";
import { type ClusterDeployment, groupName, imageParameter, serversGroup } from "./cluster.ts";
import type { PatchingPolicy } from "./groups.ts";
import type { Config } from "./index.ts";
import { architectureOf, type Pool } from "./pools.ts";

/** A group whose machines have a maximum age. */
export interface PatchedGroup extends PatchingPolicy {
  readonly name: GroupName;
  /** The parameter with its newest image. Undefined if the image is not Drover's to change: attached, or pinned. */
  readonly parameter?: string | undefined;
  readonly hasWarmPool?: boolean;
}

/** The groups whose machines have a maximum age, the servers first. */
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
    },
    ...pools.map((pool) => ({ ...pool, name: groupName(name, pool.name) as GroupName })),
  ];
  return all.flatMap(({ patching, ...group }) => {
    const parameter = group.imageId ? undefined : newestImageParameter({ name, cluster }, group);
    const hasWarmPool = group.warmPool > 0;
    return patching ? [{ ...patching, name: group.name, parameter, hasWarmPool }] : [];
  });
}

/** The parameter with the newest image for some machines: the cluster's own, or Amazon Linux. */
export function newestImageParameter(
  { name, cluster }: Pick<ClusterDeployment, "name" | "cluster">,
  machines: Pick<Pool, "attributes" | "instanceTypes">,
): string {
  const architecture = architectureOf(machines);
  if (cluster.images?.use) return imageParameter(name, architecture);
  const amazonLinux = `al2023-ami-kernel-default-${architecture === "arm64" ? "arm64" : "x86_64"}`;
  return `/aws/service/ami-amazon-linux-latest/${amazonLinux}`;
}
