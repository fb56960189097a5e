import type { ConsulCheck, NodeDisk } from "../cluster/ports/cluster.ts";
import { groupName } from "../contracts/config/cluster.ts";
import type { Config } from "../contracts/config/index.ts";
import { allKeptVolumes, type Volume, volumePath } from "../contracts/config/volumes.ts";
import { failedVolumeService, type VolumeReport } from "../contracts/stored/kept-volumes.ts";
import { addSeconds, formatTime, later, secondsBetween } from "../contracts/util/time.ts";

// What can be wrong with a kept volume. The sweep, healing and the views judge by these rules.

/** In percent of the space or of the inodes. */
const USAGE_LIMITS = { filling: 80, full: 95 };
/** A limit counts as reached until the usage is this far below it, since a database's log grows and shrinks. */
const HYSTERESIS_PERCENT = 3;
const UNREAD_SECONDS = 3_600;
/** The time that a deployment has to roll the pool after a restore. */
const RESTORE_SECONDS = 3_600;
/** The time that healing has for a failed mount, before a person is called. */
const HEALING_SECONDS = 900;
/** For the start window of an hour, and for the snapshot to complete. */
const BACKUP_DELAY_HOURS = 4;

export interface VolumeFault {
  /** Also the name of its alarm. */
  readonly finding: "volume-filling" | "volume-full" | "volume-unusable" | "volume-backup-too-old";
  readonly isUrgent?: true;
  readonly title: string;
  /** The cause and the repair. */
  readonly why: string;
  readonly command: string;
  /** Until then, healing may repair it. @default it is reported at once */
  readonly reportAt?: Date;
}

/** The faults of a volume, the worst first. A full volume is also filling, with the same title. */
export function* volumeFaultsOf(report: VolumeReport, now: Date): Iterable<VolumeFault> {
  const { name, pool, gigabytes, instanceId, usage, failedSince, backups } = report;
  const { reachedPercent = 0, unreadSince = now } = report;
  const fault = (finding: VolumeFault["finding"], is: string, why: string): VolumeFault => ({
    finding,
    title: `Kept volume ${name} of pool ${pool} ${is}`,
    why,
    command: `drover docs alarms ${finding}`,
  });
  if (report.isHidden) {
    const why = `A dynamic host volume of that name has displaced it on ${instanceId}, so its job would restart without its data. Delete the dynamic volume, and then restart the node's agents.`;
    yield { ...fault("volume-unusable", "is hidden", why), isUrgent: true };
  }
  if (failedSince) {
    const why = `It is not mounted on ${instanceId}, or can't be written. If a new machine does not help, repair the file system, or restore a backup.`;
    const reportAt = addSeconds(failedSince, HEALING_SECONDS);
    yield { ...fault("volume-unusable", "has failed", why), isUrgent: true, reportAt };
  }
  if (usage && reachedPercent >= USAGE_LIMITS.filling) {
    const why = `${describeUsage(usage)}. Raise its gigabytes above ${gigabytes} in cluster.pools.${pool}.volumes, and run drover deploy. If the file system does not grow then, replace the node.`;
    const is = `is ${percentOf(usage)}% full`;
    if (reachedPercent >= USAGE_LIMITS.full)
      yield { ...fault("volume-full", is, why), isUrgent: true };
    yield fault("volume-filling", is, why);
  } else if (secondsBetween(unreadSince, now) >= UNREAD_SECONDS) {
    const why = `The Nomad client of ${instanceId} has not reported its usage since ${formatTime(unreadSince)}. Check that it is mounted.`;
    yield fault("volume-filling", "is not measured", why);
  }
  if (report.former && secondsBetween(report.former.since, now) >= RESTORE_SECONDS) {
    const why = `${instanceId} still has the former volume, which gets no backups. Finish the restore with drover deploy --roll, or take it back in the file.`;
    yield fault("volume-backup-too-old", "is not in use", why);
  } else if (backups && isOverdue(backups)) {
    const { newestAt, everyHours } = backups;
    const newest = newestAt
      ? `Its newest completed snapshot is from ${formatTime(newestAt)}`
      : "It has no completed snapshot";
    const why = `${newest}, although one is due every ${everyHours} h. AWS Backup's jobs say why.`;
    yield fault("volume-backup-too-old", "has no recent backup", why);
  }
}

function isOverdue({
  everyHours,
  expectedSince,
  newestAt = expectedSince,
  readAt,
}: NonNullable<VolumeReport["backups"]>): boolean {
  const hours = secondsBetween(later(newestAt, expectedSince), readAt) / 3_600;
  return hours > everyHours + BACKUP_DELAY_HOURS;
}

/** The next value of a report's `reachedPercent`. */
export function reachedLimit(usage: NodeDisk, before = 0): number | undefined {
  return Object.values(USAGE_LIMITS).findLast(
    (limit) => percentOf(usage) >= (before >= limit ? limit - HYSTERESIS_PERCENT : limit),
  );
}

function percentOf({ usedPercent, inodesUsedPercent }: NodeDisk): number {
  return Math.max(usedPercent, inodesUsedPercent);
}

export function describeUsage({ usedPercent, freeMegabytes, inodesUsedPercent }: NodeDisk): string {
  return `${usedPercent}% used, ${freeMegabytes} MB free, ${inodesUsedPercent}% of the inodes used`;
}

/** @param usage undefined if it could not be read. */
export function describeVolume(name: string, usage: NodeDisk | undefined): string {
  return `kept volume ${name}: ${usage ? describeUsage(usage) : "usage not known"}`;
}

/** Whether a node's Consul checks say that the volume has failed there. A machine that says nothing has no failure. */
export function hasFailed(volume: Volume, checks: readonly ConsulCheck[]): boolean {
  return checks.some(({ serviceId }) => serviceId === failedVolumeService(volumePath(volume)));
}

export function keptVolumesIn(config: Config, group: string | undefined): Volume[] {
  return allKeptVolumes(config).flatMap(({ pool, volume }) =>
    groupName(config.name, pool.name) === group ? volume : [],
  );
}
