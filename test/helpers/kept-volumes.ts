import { groupName } from "../../core/contracts/config/cluster.ts";
import { keptVolumesOf } from "../../core/contracts/config/volumes.ts";
import { KEPT_VOLUME_FAILURE } from "../../core/contracts/stored/local-data.ts";
import type { ServerCluster } from "../../local/servers/cluster.ts";

/** A pool's kept EBS volume, and what infra/machines/mount-kept-volumes.sh does with it. */
export class KeptDisk {
  /** EC2 releases a volume only when this instance is terminated. */
  holder: string | undefined;
  isDamaged = false;
  readonly #world: ServerCluster;

  constructor(world: ServerCluster) {
    this.#world = world;
  }

  /** @returns the line for the console if the instance can't use the volume. */
  mount(id: string): string | undefined {
    const { state = "terminated" } = this.#world.aws.ec2.find(this.holder ?? "") ?? {};
    if (this.holder !== id && state !== "terminated")
      return `${KEPT_VOLUME_FAILURE}vol-1 is still attached to ${this.holder}`;
    this.holder = id;
    return this.isDamaged ? `${KEPT_VOLUME_FAILURE}vol-1 has no readable file system` : undefined;
  }
}

const DISKS = new WeakMap<ServerCluster, Map<string, KeptDisk>>();

/** Undefined if the pool has no kept volume. */
export function keptDiskOf(world: ServerCluster, pool: string): KeptDisk | undefined {
  if (!DISKS.has(world)) {
    const kept = world.config.cluster.pools.filter((each) => keptVolumesOf(each).length > 0);
    DISKS.set(world, new Map(kept.map(({ name }) => [name, new KeptDisk(world)])));
  }
  return DISKS.get(world).get(pool);
}

/** The disk on which an instance has its host volumes. */
export function diskOf(world: ServerCluster, id: string): KeptDisk | string {
  const { group } = world.aws.autoScaling.findMember(id) ?? {};
  const { name, cluster } = world.config;
  const pool = cluster.pools.find((each) => groupName(name, each.name) === group);
  const kept = pool && keptDiskOf(world, pool.name);
  return kept?.holder === id ? kept : id;
}
