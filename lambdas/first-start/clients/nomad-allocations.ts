import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { createAllocations } from "../../../core/clients/nomad/allocations.ts";
import { listAll, readEach } from "../../../core/clients/nomad/lists.ts";
import { createWorkloads } from "../../../core/clients/nomad/workloads.ts";
import type { Allocation } from "../../../core/cluster/ports/cluster.ts";
import { isLive } from "../../../core/cluster/services.ts";
import { NomadNodeId } from "../../../core/contracts/ids.ts";
import { hasData } from "../../../core/data/task-group.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { NomadServers } from "../ports.ts";

const Node = z.object({ ID: NomadNodeId, Status: z.string() });
const CLIENT_SECONDS = 10;

/**
 * Stops the allocations that the servers consider live but that have ended on their client. Nomad has no API for a client's
 * view of an allocation, so this requests garbage collection, which succeeds only if the allocation has ended. That is
 * needed anyway: a client reports the end again only after it has collected the allocation and restarted.
 */
export async function stopEndedAllocations(
  http: ApiHttp,
): ReturnType<NomadServers["stopEndedAllocations"]> {
  const allocationsOn = createAllocations(http, () => performance.now());
  const { stopAllocation } = createWorkloads(http);
  const stopped: string[] = [];
  let failure: string | undefined;

  async function stopOn(nodeId: NomadNodeId): Promise<void> {
    for (const allocation of (await allocationsOn(nodeId)).filter(isReplaceable)) {
      const { id, name, namespace } = allocation;
      const path = `/v1/client/allocation/${id}/gc`;
      const hasEnded = await http.send({
        method: "GET",
        path,
        query: { namespace },
        singleTryTimeoutSeconds: CLIENT_SECONDS,
      });
      if (hasEnded && (await stopAllocation(allocation, id))) stopped.push(name);
    }
  }

  const nodes = (await listAll(http, "/v1/nodes", {}, Node)).filter(
    ({ Status }) => Status === "ready",
  );
  await readEach(nodes, ({ ID }) =>
    stopOn(ID).catch((error: unknown) => {
      if (!(error instanceof PortError)) throw error;
      failure ??= error.message;
    }),
  );
  return { stopped, failure };
}

/**
 * Excludes batch jobs, which must not run twice, and allocations with data: garbage collection deletes a sticky disk, and a
 * replacement may leave local data behind.
 */
function isReplaceable(allocation: Allocation): boolean {
  return (
    isLive(allocation) && !allocation.jobType.endsWith("batch") && !hasData(allocation.outline)
  );
}
