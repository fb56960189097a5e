import * as z from "zod";
import type { ClientDisks, NodeDisk, Nomad } from "../../cluster/ports/cluster.ts";
import type { NomadNodeId } from "../../contracts/ids.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { ApiHttp } from "../http/api.ts";

/**
 * Asks a Nomad client, through the servers, for the usage of its disks.
 * @returns undefined if no response arrives soon. One unreachable client is not a Nomad outage, and other calls detect
 * outages.
 */
export async function readDisk(http: ApiHttp, id: NomadNodeId): Promise<ClientDisks | undefined> {
  try {
    const stats = await readStats(http, id);
    const mounts = new Map(stats?.DiskStats?.map((each) => [each.Mountpoint, usageOf(each)]));
    return stats && { ...usageOf(stats.AllocDirStats), mounts };
  } catch (error) {
    if (error instanceof PortError) return undefined;
    throw error;
  }
}

/**
 * Nomad's API does not expose a client's GC limits, so they have to be repeated in the client's `meta`. Missing values are
 * Nomad's defaults.
 */
const Limits = z.object({
  Meta: z.preprocess(
    (meta) => meta ?? {},
    z.object({
      gc_max_allocs: z.coerce.number().positive().catch(50),
      gc_disk_usage_threshold: z.coerce.number().positive().catch(80),
      gc_inode_usage_threshold: z.coerce.number().positive().catch(70),
    }),
  ),
});

/**
 * Checks a client against the thresholds of its garbage collector (`client/gc.go`). Above a threshold, the client deletes an
 * allocation's disk as soon as the allocation ends, before a replacement can copy it. The collector also counts terminal
 * allocations, but collects them first, so only non-terminal allocations can keep a client above `gc_max_allocs`.
 */
export function createDiskCollection(
  http: ApiHttp,
  allocations: Nomad["allocations"],
): Nomad["diskCollection"] {
  return async (id) => {
    const [node, disk, all] = await Promise.all([
      http.read({ method: "GET", path: `/v1/node/${id}` }, Limits),
      readStats(http, id),
      allocations(id),
    ]);
    if (!node || !disk)
      throw new PortError(
        "nomad",
        "unavailable",
        `Nomad does not know node ${id}, or has no disk statistics for it`,
      );
    const live = all.filter(({ clientStatus }) => !ENDED.includes(clientStatus)).length;
    const { UsedPercent: used, InodesUsedPercent: inodes } = disk.AllocDirStats;
    const usage = [
      ["gc_disk_usage_threshold", used, `the client's disk is ${Math.ceil(used)}% full`],
      ["gc_inode_usage_threshold", inodes, `the client uses ${Math.ceil(inodes)}% of its inodes`],
      ["gc_max_allocs", live, `the client runs ${live} allocations`],
    ] as const;
    const limits = node.value.Meta;
    const exceeded = usage.find(([setting, value]) => value > limits[setting]);
    if (!exceeded) return undefined;
    const [setting, , fact] = exceeded;
    return `${fact}, above its ${setting} of ${limits[setting]} (raise that setting, and repeat its value in the client's meta.${setting})`;
  };
}

const ENDED: readonly string[] = ["complete", "failed", "lost"];

const Usage = z.object({
  Available: z.number(),
  UsedPercent: z.number(),
  InodesUsedPercent: z.number(),
});

const Stats = z.object({
  // The size is 0 if the client could not measure it.
  AllocDirStats: Usage.extend({ Size: z.number().positive() }),
  DiskStats: z.array(Usage.extend({ Mountpoint: z.string() })).nullish(),
});

function usageOf(disk: z.infer<typeof Usage>): NodeDisk {
  return {
    freeMegabytes: Math.floor(disk.Available / 2 ** 20),
    usedPercent: Math.floor(disk.UsedPercent),
    inodesUsedPercent: Math.floor(disk.InodesUsedPercent),
  };
}

async function readStats(
  http: ApiHttp,
  id: NomadNodeId,
): Promise<z.infer<typeof Stats> | undefined> {
  const call = { path: "/v1/client/stats", query: { node_id: id }, singleTryTimeoutSeconds: 2 };
  return (await http.read({ method: "GET", ...call }, Stats))?.value;
}
