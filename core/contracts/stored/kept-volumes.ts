import * as z from "zod";
import { GroupName, InstanceId } from "../ids.ts";
import { Instant } from "../util/time.ts";

/** The id of the Consul service that infra/machines/watch-kept-volumes.sh registers while the volume at `path` can't be written. */
export function failedVolumeService(path: string): string {
  return `drover-failed-volume:${path}`;
}

/** What the sweep knows of a kept volume. A part that a sweep can't read keeps its last value. */
export const VolumeReport = z.object({
  group: GroupName,
  pool: z.string(),
  name: z.string(),
  /** Its `keptVolumeKey`. */
  key: z.string(),
  /** The configured size. */
  gigabytes: z.number(),
  /** The pool's instance in service. */
  instanceId: InstanceId.optional(),
  /** After a restore: the key of the volume that this instance still has, and since when the file has named another. */
  former: z.object({ key: z.string(), since: Instant }).optional(),
  usage: z
    .object({ freeMegabytes: z.number(), usedPercent: z.number(), inodesUsedPercent: z.number() })
    .optional(),
  /** The highest limit of `USAGE_LIMITS` that the usage has reached, and has not clearly left since. */
  reachedPercent: z.number().optional(),
  /** Since when the node has been ready, and has not reported the usage. */
  unreadSince: Instant.optional(),
  /** Since when the instance has reported that the volume is not mounted, or can't be written. */
  failedSince: Instant.optional(),
  /** Nomad no longer has the pool's host volume of this name on the node. */
  isHidden: z.boolean().optional(),
  /** Missing if the volume gets no backups, or before they were first read. */
  backups: z
    .object({
      everyHours: z.number(),
      /** Since when the sweep has known the volume with this interval. */
      expectedSince: Instant,
      readAt: Instant,
      /** When the newest completed snapshot was begun. */
      newestAt: Instant.optional(),
    })
    .optional(),
});
export type VolumeReport = z.output<typeof VolumeReport>;
