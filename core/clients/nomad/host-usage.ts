import * as z from "zod";
import type { ApiHttp } from "../http/api.ts";
import { listOf } from "./task-groups.ts";

/** How much of a resource is in use. */
export interface Usage {
  readonly usedPercent: number;
  /** Cores, or bytes. */
  readonly size: number;
}

/** What a client's whole machine uses. A resource is undefined if the client could not measure it. */
export type HostUsage = Readonly<Record<"cpu" | "memory" | "disk", Usage | undefined>>;

/** A client reports size 0 for a resource that it could not measure, and slightly more than 100% for busy cores. */
const usage = (size: number, usedPercent: number): Usage | undefined =>
  size > 0 ? { size, usedPercent: Math.min(usedPercent, 100) } : undefined;

const Stats = z
  .object({
    CPU: listOf(z.object({ TotalPercent: z.number() })),
    Memory: z.object({ Total: z.number(), Available: z.number() }),
    AllocDirStats: z.object({ Size: z.number(), UsedPercent: z.number() }),
  })
  .transform(({ CPU, Memory, AllocDirStats }): HostUsage => {
    const busy = CPU.reduce((sum, core) => sum + core.TotalPercent, 0);
    return {
      cpu: usage(CPU.length, busy / CPU.length),
      // The page cache counts as available.
      memory: usage(Memory.Total, 100 * (1 - Memory.Available / Memory.Total)),
      disk: usage(AllocDirStats.Size, AllocDirStats.UsedPercent),
    };
  });

/**
 * Asks a Nomad client for its usage, through the servers. Needs `node:read`. `disk` is the allocation disk.
 * @returns undefined if the servers do not know the client, or have no connection to it.
 */
export async function readHostUsage(http: ApiHttp, nodeId: string): Promise<HostUsage | undefined> {
  const call = { path: "/v1/client/stats", query: { node_id: nodeId }, singleTryTimeoutSeconds: 3 };
  return (await http.read({ method: "GET", ...call }, Stats))?.value;
}
