import type { Pool } from "../../../core/contracts/config/pools.ts";
import {
  backupsOf,
  GP3_BASELINE,
  keptVolumeKey,
  keptVolumesOf,
  type Volume,
  volumePath,
} from "../../../core/contracts/config/volumes.ts";
import { listed } from "../../../core/contracts/util/text.ts";
import {
  type Comparison,
  confirm,
  type Effect,
  refused,
  safe,
  warning,
  worstOf,
} from "../change.ts";
import { replacementsOf, sizeOf } from "../pools.ts";

const STAYS_IN_AWS = "stays in AWS with its data, gets no more backups, and still costs money";

/** What an edit of a pool's `volumes` does to the data. */
export function judgeVolumes(old: Pool, pool: Pool, comparison: Comparison): Effect {
  return combine([
    ...judgeInstanceVolumes(old, pool),
    ...keptVolumesOf(old).flatMap((volume) => judgeKeptVolume(volume, pool, comparison)),
    ...keptVolumesOf(pool).flatMap((volume) => judgeNewKeptVolume(old, pool, volume, comparison)),
  ]);
}

/** A new pool has no data to lose, so only the backups of its kept volumes can be a risk. */
export function judgeVolumesOfNewPool(volumes: Pool["volumes"], comparison: Comparison): Effect {
  return combine(
    keptVolumesOf({ volumes }).flatMap((volume) => judgeFirstBackups(volume, comparison)),
  );
}

function combine(effects: readonly Effect[]): Effect {
  const effect = effects.map((each) => each.effect).join(" ");
  return effects.length > 0 ? { verdict: worstOf(effects), effect } : safe("No volume changes.");
}

/**
 * What an edit of a pool's `zone` does. Auto Scaling terminates an instance in a zone that its group no longer has, and an EBS
 * volume can't move to another zone.
 */
export function judgeZone(old: Pool, pool: Pool, comparison: Comparison): Effect {
  if (!pool.zone) return safe("New instances can launch in any zone.");
  if (!old.zone) {
    return sizeOf(old, comparison) === 0
      ? safe("The pool has no instance.")
      : refused(
          "Auto Scaling could terminate the pool's instances with their data. Add a new pool for the kept volume, and copy the data: drover docs database.",
        );
  }
  const sources = keptVolumesOf(pool).map((volume) => describeVolume(pool, volume, comparison));
  return confirm(
    `Auto Scaling replaces the instance by itself, and its jobs start on ${listed(sources)}. The volume in zone ${old.zone} ${STAYS_IN_AWS}.`,
  );
}

function volumeOfSameName({ volumes }: Pool, { name }: Volume): Volume | undefined {
  return volumes.find((each) => each.name === name);
}

/** Describes the volume that a pool will get: a retained volume with the same name, zone and snapshot, or else a new one. */
function describeVolume(pool: Pool, volume: Volume, { facts }: Comparison): string {
  const { name, fromSnapshot } = volume;
  const former = facts.keptVolumes?.find(({ key }) => key === keptVolumeKey(pool, volume));
  if (former)
    return `the former volume ${name} (${former.id}), with the data that it had when last attached`;
  const content = fromSnapshot ? `with the data of ${fromSnapshot}` : "without any data";
  const unless = facts.keptVolumes
    ? ""
    : " (or a former volume with these settings, if AWS has one)";
  return `a new volume ${name} ${content}${unless}`;
}

/** A sentence to append if another pool has a kept volume of the same name, so that a job could move here without its data. */
export function sharedNameRisk(
  pool: Pool,
  volumes: readonly Volume[],
  { before }: Comparison,
): string {
  const names = replacementsOf(pool, before)
    .filter(({ name }) => name !== pool.name)
    .flatMap((peer) => keptVolumesOf(peer).map(({ name }) => name))
    .filter((name) => volumes.some((each) => each.name === name));
  return names.length > 0
    ? ` Another pool has a kept volume named ${listed([...new Set(names)])}. A job that uses it can move to this pool, without its data.`
    : "";
}

function judgeInstanceVolumes(old: Pool, pool: Pool): Effect[] {
  const unkept = ({ volumes }: Pool): Volume[] => volumes.filter(({ keep }) => !keep);
  if (JSON.stringify(unkept(old)) === JSON.stringify(unkept(pool))) return [];
  const unprotected = pool.volumes.filter((volume) => {
    const before = volumeOfSameName(old, volume);
    return volume.ephemeral && before && !before.ephemeral;
  });
  const names = listed(unprotected.map(({ name }) => name));
  return [
    names
      ? confirm(
          `The data in ${names} becomes ephemeral: if no job on a node uses it, Drover may terminate the node, which deletes the data.`,
        )
      : warning(
          "New machines get these volumes, empty. A volume's data is deleted with its machine.",
        ),
  ];
}

function judgeKeptVolume(old: Volume, pool: Pool, comparison: Comparison): Effect[] {
  const volume = volumeOfSameName(pool, old);
  const { name, gigabytes } = old;
  if (!volume?.keep)
    return [
      confirm(`The next instance does not attach the kept volume ${name}, which ${STAYS_IN_AWS}.`),
    ];
  const anyPool = { name: "" };
  if (keptVolumeKey(anyPool, old) !== keptVolumeKey(anyPool, volume)) {
    const next = `With the next replacement of the node, its jobs start on ${describeVolume(pool, volume, comparison)}`;
    return [
      confirm(`${next}. The current volume ${STAYS_IN_AWS}.`),
      ...judgeBackups(old, volume, comparison),
    ];
  }
  const rates = (["iops", "throughput"] as const).filter((rate) => volume[rate] !== old[rate]);
  return [
    volume.gigabytes < gigabytes &&
      refused(`EBS can't shrink ${name}. Keep ${gigabytes} GB, or copy the data to a new volume.`),
    volume.gigabytes > gigabytes &&
      warning(`${name} and its file system grow in place, and can't shrink again.`),
    ...rates.map((rate) =>
      warning(
        volume[rate]
          ? `The ${rate} of ${name} becomes ${volume[rate]} in place.`
          : `${name} may keep its ${rate}: write ${GP3_BASELINE[rate]} to lower that.`,
      ),
    ),
    (volume.gigabytes > gigabytes || rates.length > 0) && MODIFICATION_LIMITS,
    volumePath(volume) !== volumePath(old) &&
      confirm(
        `The next instance mounts ${name} at ${volumePath(volume)}. A job that names ${volumePath(old)} would start on an empty directory.`,
      ),
    ...judgeBackups(old, volume, comparison),
  ].filter((each) => each !== false);
}

const MODIFICATION_LIMITS = warning(
  "EBS takes four changes of a volume in 24 hours, each after the last has completed. That takes about six hours for a TiB, and a deployment waits for it.",
);

function judgeBackups(old: Volume, volume: Volume, { after }: Comparison): Effect[] {
  const { name } = volume;
  const [{ days: oldDays, hours: oldHours }, { days, hours }] = [backupsOf(old), backupsOf(volume)];
  return [
    days > 0 &&
      hours !== oldHours &&
      (hours < oldHours && after.cluster?.backup.vaultLock
        ? warning(
            `${name} is backed up every ${hours} h. The lock keeps each of these backups, and its cost, for ${days} days.`,
          )
        : (hours > oldHours ? warning : safe)(`${name} is backed up every ${hours} h.`)),
    days < oldDays &&
      warning(
        days ? `New backups of ${name} expire after ${days} days.` : `${name} gets no backups.`,
      ),
    days > oldDays &&
      (after.cluster?.backup.vaultLock === "compliance"
        ? confirm(
            `Nobody can delete a new backup of ${name} for ${days} days, not even the root user.`,
          )
        : safe(`New backups of ${name} are retained for ${days} days.`)),
  ].filter((each) => each !== false);
}

function judgeFirstBackups(volume: Volume, comparison: Comparison): Effect[] {
  const { backupDays, backupHours, ...withDefaults } = volume;
  return judgeBackups(withDefaults, volume, comparison);
}

function judgeNewKeptVolume(
  old: Pool,
  pool: Pool,
  volume: Volume,
  comparison: Comparison,
): Effect[] {
  const present = volumeOfSameName(old, volume);
  if (present?.keep) return [];
  const text = `The next instance attaches ${describeVolume(pool, volume, comparison)}.`;
  const risk = present
    ? " The data of the current volume of that name is not copied."
    : sharedNameRisk(pool, [volume], comparison);
  return [(risk ? confirm : warning)(text + risk), ...judgeFirstBackups(volume, comparison)];
}
