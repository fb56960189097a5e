import * as z from "zod";
import type { CsiVolume, Job, TaskGroup } from "../../cluster/ports/workloads.ts";
import { csiVolumeIdsOf } from "../../disruption/volumes.ts";
import type { ApiHttp } from "../http/api.ts";
import { MAX_RESPONSE_BYTES } from "./allocations.ts";
import { TopologyBody } from "./hosts.ts";
import { type IsLate, readEach } from "./lists.ts";
import { listOf } from "./task-groups.ts";

/** Adds the CSI volumes to a job's task groups. @returns `unread` if time ran out before all volumes were read. */
export type VolumeReader = (job: Job, isLate?: IsLate) => Promise<Job | "unread">;

/**
 * Reads CSI volumes one by one, because `read-job` allows reading a volume but not listing volumes.
 * @param ttlSeconds how long a schedulable volume is cached. A volume's topology changes only if it is registered again.
 */
export function createVolumeReader(
  http: ApiHttp,
  now: () => number,
  ttlSeconds: number,
): VolumeReader {
  const cache = new Map<string, { readonly volume: CsiVolume; readonly expiresAt: number }>();

  async function withVolumes(group: TaskGroup, isLate?: IsLate): Promise<TaskGroup | "unread"> {
    const { namespace } = group;
    const csiVolumes = new Map<string, CsiVolume | "missing">();
    const uncached: string[] = [];
    for (const id of csiVolumeIdsOf(group)) {
      const cached = cache.get(`${namespace} ${id}`);
      if (cached) csiVolumes.set(id, cached.volume);
      else uncached.push(id);
    }
    const read = async (id: string): Promise<void> => {
      const path = `/v1/volume/csi/${encodeURIComponent(id)}`;
      // The response can be large: it lists the allocations that claim the volume.
      const call = { path, query: { namespace }, maxResponseBytes: MAX_RESPONSE_BYTES };
      const volume = (await http.read({ method: "GET", ...call }, VolumeBody))?.value;
      csiVolumes.set(id, volume ?? "missing");
      if (volume?.isSchedulable)
        cache.set(`${namespace} ${id}`, { volume, expiresAt: now() + ttlSeconds * 1_000 });
    };
    return (await readEach(uncached, read, isLate)) > 0 ? "unread" : { ...group, csiVolumes };
  }

  return async (job, isLate) => {
    for (const [key, { expiresAt }] of cache) if (expiresAt <= now()) cache.delete(key);
    const groups = await Promise.all(job.groups.map((group) => withVolumes(group, isLate)));
    return groups.every((group) => group !== "unread") ? { ...job, groups } : "unread";
  };
}

const VolumeBody = z
  .object({
    PluginID: z.string(),
    Schedulable: z.boolean(),
    // Go may write an entry as null.
    Topologies: listOf(TopologyBody.nullable()),
  })
  .transform(
    (body): CsiVolume => ({
      pluginId: body.PluginID,
      isSchedulable: body.Schedulable,
      topologies: body.Topologies.filter((each) => each !== null),
    }),
  );
