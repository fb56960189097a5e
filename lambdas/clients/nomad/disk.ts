import * as z from "zod";
import type { NomadNodeId } from "../../contracts/ids.ts";
import type { NodeDisk } from "../../engine/ports/cluster.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { ApiHttp } from "../http/api.ts";

const Stats = z.object({
  AllocDirStats: z.object({
    // 0 if the client could not measure it.
    Size: z.number().positive(),
    Available: z.number(),
    UsedPercent: z.number(),
    InodesUsedPercent: z.number(),
  }),
});

/**
 * Asks a client, through the servers, about the disk of its allocations.
 * @returns undefined if no answer comes soon. One silent client is no failure of Nomad, and other calls notice those.
 */
export async function readDisk(http: ApiHttp, id: NomadNodeId): Promise<NodeDisk | undefined> {
  try {
    const call = { path: "/v1/client/stats", query: { node_id: id }, onceWithinSeconds: 2 };
    const disk = (await http.read({ method: "GET", ...call }, Stats))?.value.AllocDirStats;
    return (
      disk && {
        freeMegabytes: Math.floor(disk.Available / 2 ** 20),
        usedPercent: Math.floor(disk.UsedPercent),
        inodesUsedPercent: Math.floor(disk.InodesUsedPercent),
      }
    );
  } catch (error) {
    if (error instanceof PortError) return undefined;
    throw error;
  }
}
