import { groupName } from "../../core/contracts/config/cluster.ts";
import { allKeptVolumes, backupsOf, keptVolumesOf } from "../../core/contracts/config/volumes.ts";
import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";
import { failedVolumeService } from "../../core/contracts/stored/kept-volumes.ts";
import { KEPT_VOLUME_FAILURE, KEPT_VOLUME_TAGS } from "../../core/contracts/stored/local-data.ts";
import type { ServerCluster } from "../../local/servers/cluster.ts";

/** A pool's kept EBS volume, and what infra/machines/mount-kept-volumes.sh does with it. */
export class KeptDisk {
  /** EC2 releases a volume only when this instance is terminated. */
  holder: string | undefined;
  isDamaged = false;
  readonly usage = { usedPercent: 20, inodesUsedPercent: 1 };
  /** What becomes of AWS Backup's next snapshots. */
  backupState: "completed" | "pending" | "error" | "none" = "completed";
  readonly #world: ServerCluster;
  readonly id: string;

  constructor(world: ServerCluster, id = "vol-1") {
    this.#world = world;
    this.id = id;
  }

  /** @returns the line for the console if the instance can't use the volume. */
  mount(id: string): string | undefined {
    const { state = "terminated" } = this.#world.aws.ec2.find(this.holder ?? "") ?? {};
    const volume = `${KEPT_VOLUME_FAILURE}${this.id} for /srv/data`;
    if (this.holder !== id && state !== "terminated")
      return `${volume} is still attached to ${this.holder}`;
    this.holder = id;
    return this.isDamaged ? `${volume} has no readable file system` : undefined;
  }

  /** What watch-kept-volumes.sh tells Consul when the file system fails on its holder, or works again. The job `db` fails its check meanwhile. */
  setFailed(path: string, isFailed = true): void {
    const { consul, nomad } = this.#world;
    const fault = { how: "check", hitsRunning: true, jobs: ["db"] } as const;
    nomad.setFault(this.#world.nodeId(this.holder), isFailed ? fault : undefined);
    const agent = consul.members.agents.get(this.holder);
    const id = failedVolumeService(path);
    agent.services = agent.services.filter((each) => each.id !== id);
    agent.checks.delete(`service:${id}`);
    if (isFailed) {
      agent.services = [
        ...agent.services,
        { id, name: "drover-failed-volume", port: 0, tags: [], meta: {} },
      ];
      consul.setCheck(this.holder, { id: `service:${id}`, serviceId: id, status: "critical" });
    }
    consul.members.syncIn(agent, [1, 1]);
  }
}

/** AWS Backup: each snapshot begins at the end of its start window, takes half an hour, and expires by age alone. */
export function startBackups(world: ServerCluster): void {
  const { clock, config, aws } = world;
  const { all } = aws.ec2.snapshots;
  for (const { pool, volume, key } of allKeptVolumes(config)) {
    const { hours, days } = backupsOf(volume);
    const tags = {
      [DEPLOYMENT_TAG]: config.name,
      [KEPT_VOLUME_TAGS.key]: key,
      Name: groupName(config.name, pool.name),
    };
    const Tags = Object.entries(tags).map(([Key, Value]) => ({ Key, Value }));
    const take = (number: number) => {
      clock.in(hours * 3_600, () => take(number + 1));
      const { backupState } = keptDiskOf(world, pool.name);
      if (backupState === "none") return;
      const SnapshotId = `snap-${key}${number}`;
      all.set(SnapshotId, {
        SnapshotId,
        VolumeId: `vol-${key}`,
        StartTime: clock.now(),
        Tags,
        State: "pending",
      });
      clock.in(1_800, () => Object.assign(all.get(SnapshotId), { State: backupState }));
      clock.in(days * 86_400, () => all.delete(SnapshotId));
    };
    if (days > 0) clock.in((hours + 1) * 3_600, () => take(0));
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
