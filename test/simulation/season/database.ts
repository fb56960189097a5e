import { nodePoolOf } from "../../../core/contracts/config/pools.ts";
import { backupsOf, keptVolumesOf } from "../../../core/contracts/config/volumes.ts";
import { KEPT_VOLUME_TAGS } from "../../../core/contracts/stored/local-data.ts";
import { addSeconds } from "../../../core/contracts/util/time.ts";
import type { JobInput } from "../../../local/nomad/job.ts";
import { diskOf, keptDiskOf } from "../../helpers/kept-volumes.ts";
import { DAY, HOUR, type SeasonCluster } from "./cluster.ts";

/** The first pool with a volume whose data matters, whether or not that volume is kept. */
export function databasePool({ pools }: SeasonCluster) {
  return pools.find(({ volumes }) => volumes.some(({ ephemeral }) => !ephemeral));
}

/** The owner's database, if the cluster has a pool for it. Nobody has edited its job for Drover. */
export function databaseJobs(world: SeasonCluster): JobInput[] {
  const pool = databasePool(world);
  if (!pool) return [];
  const { name: hostVolume } = pool.volumes.find(({ ephemeral }) => !ephemeral);
  const timings = { warmUpSeconds: 20, stopTakesSeconds: 4 };
  const job = { id: "database", count: 1, check: true, memoryMb: 4_000, ...timings };
  return [{ ...job, nodePool: nodePoolOf(pool), hostVolume }];
}

/** The database's files are on the disk on which it first ran. Whenever it runs on another, they are lost. */
export function watchData(world: SeasonCluster): void {
  let disk: unknown;
  world.nomad.onAllocationChange(({ job, clientStatus, nodeName }) => {
    if (job.id !== "database" || clientStatus !== "running") return;
    disk ??= diskOf(world, nodeName);
    if (diskOf(world, nodeName) !== disk)
      world.lostData ??= `the database has started on an empty disk of ${nodeName}`;
  });
}

/**
 * In each cycle the kept volume fills until its owner enlarges it, and its backups fail for a week. Drover can only report these.
 * @returns a function that lists the present harms.
 */
export function wearVolume(
  world: SeasonCluster,
  cycleDays: number,
  wake: () => void,
): () => string[] {
  const { name } = databasePool(world) ?? {};
  const disk = name && keptDiskOf(world, name);
  if (!disk) return () => [];
  const on = (day: number, change: () => unknown) =>
    world.repeat(day * DAY, cycleDays * DAY, () => [change(), wake()]);
  for (const [day, usedPercent] of [
    [12, 70],
    [12.25, 85],
    [12.5, 96],
    [12.75, 48],
  ])
    on(day, () => Object.assign(disk.usage, { usedPercent }));
  on(19, () => Object.assign(disk, { backupState: "none" }));
  on(26, () => Object.assign(disk, { backupState: "completed" }));
  const { hours } = backupsOf(keptVolumesOf(databasePool(world))[0]);
  let lacksBackup = false;
  world.repeat(0, HOUR / 4, () => {
    const since = addSeconds(world.clock.now(), -(hours + 2) * HOUR);
    const hasRecent = [...world.aws.ec2.snapshots.all.values()].some(
      ({ State, StartTime, Tags }) =>
        State === "completed" &&
        StartTime > since &&
        Tags.some(({ Key }) => Key === KEPT_VOLUME_TAGS.key),
    );
    if (lacksBackup && hasRecent) wake();
    lacksBackup = !hasRecent && (lacksBackup || disk.backupState === "none");
  });
  return () => [
    ...(disk.usage.usedPercent >= 80 ? [`filling volume: ${name}`] : []),
    ...(disk.usage.usedPercent >= 95 ? [`full volume: ${name}`] : []),
    ...(lacksBackup ? [`backups: ${name} has no recent one`] : []),
  ];
}
