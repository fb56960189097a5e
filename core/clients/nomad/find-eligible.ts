import * as z from "zod";
import type { Nomad } from "../../cluster/ports/cluster.ts";
import { type NodeId, NomadNodeId } from "../../contracts/ids.ts";
import { inBatches } from "../cache.ts";
import type { ApiHttp } from "../http/api.ts";
import { allNodes } from "./nodes.ts";

const MAX_BATCH_SIZE = 50;

const Stub = z.object({
  ID: NomadNodeId,
  Name: z.string(),
  Address: z.string(),
  Status: z.string(),
  SchedulingEligibility: z.string(),
  CreateIndex: z.number().int(),
});

/**
 * Finds the ready and eligible node that has this name and address, unless another node has the same name. The name is the
 * instance id; the returned `id` is Nomad's own node id. Concurrent lookups share one list call, and no node is read individually.
 */
export function createFindEligible(http: ApiHttp): Nomad["findEligible"] {
  const findByName = inBatches(
    MAX_BATCH_SIZE,
    async (names: readonly NodeId[]) => {
      const filter = `Name matches "^(${names.join("|")})$"`;
      const stubs = await allNodes(http, Stub, { filter, perPage: 2 * MAX_BATCH_SIZE });
      return names.map((name) => stubs.filter(({ Name }) => Name === name));
    },
    (send) => void setImmediate(send),
  );
  return async (name, address) => {
    const [stub, another] = await findByName(name);
    if (!stub || another || stub.Address !== address) return undefined;
    if (stub.Status !== "ready" || stub.SchedulingEligibility !== "eligible") return undefined;
    return { id: stub.ID, createIndex: stub.CreateIndex };
  };
}
