import * as z from "zod";
import { openApi } from "../../../core/clients/http/api.ts";
import { createNamespaceCheck } from "../../../core/clients/nomad/access.ts";
import { createAllocations } from "../../../core/clients/nomad/allocations.ts";
import { createClusterCache, createClusterReader } from "../../../core/clients/nomad/cluster.ts";
import { NOMAD, type NomadOptions } from "../../../core/clients/nomad/index.ts";
import { filterForRuns, listNewest } from "../../../core/clients/nomad/lists.ts";
import { createServiceLister, type ServiceLister } from "../../../core/clients/nomad/services.ts";
import { timeOf } from "../../../core/clients/nomad/task-states.ts";
import { createCheckSampler } from "../../../core/services/sampling.ts";
import type { PoolsNomad } from "../ports.ts";

/** The time limit of each read. An invocation has 30 s for growing, shrinking and the list of services. */
const READ_SECONDS = 4;
/** How long CSI volumes are cached. Each costs a request. A stale one does no harm, since a drain re-reads it first. */
const VOLUME_TTL_SECONDS = 300;
/** Passing replicas that are rechecked out of turn. In a small cluster, these are all. */
const MAX_RECHECKS = 10;

/** Growing, shrinking and the list of services share one reader, and so its nodes, jobs and list of allocations. */
export function createPoolsNomad(
  options: NomadOptions,
): PoolsNomad & { readonly services: ServiceLister } {
  const { region, now = () => performance.now() } = options;
  const { http } = openApi(NOMAD, options, { ...(region && { query: { region } }) });
  const reader = {
    ...createClusterReader(http, createClusterCache(now), READ_SECONDS, VOLUME_TTL_SECONDS),
    hiddenNamespaces: createNamespaceCheck(http, options.token, now),
  };
  return {
    ...reader,
    allocations: createAllocations(http, now),
    async lastPlacedAt(group) {
      const query = { filter: filterForRuns(group), task_states: "false" };
      const [newest] = await listNewest(http, 1, query, z.object({ CreateTime: z.number() }));
      return newest && timeOf(newest.CreateTime);
    },
    services: createServiceLister(http, reader, createCheckSampler(now, MAX_RECHECKS)),
  };
}
