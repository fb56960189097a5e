import { openApi } from "../../../core/clients/http/api.ts";
import { createClusterCache, createClusterReader } from "../../../core/clients/nomad/cluster.ts";
import { Placed } from "../../../core/clients/nomad/hosts.ts";
import { createNomad, NOMAD, type NomadOptions } from "../../../core/clients/nomad/index.ts";
import { listAll } from "../../../core/clients/nomad/lists.ts";
import type { RollNomad } from "../run.ts";

/** What a roll needs of Nomad. */
export function createRollNomad(options: NomadOptions): RollNomad {
  const { region } = options;
  const { http } = openApi(NOMAD, options, { ...(region && { query: { region } }) });
  return {
    ...createNomad(options),
    blocked: createClusterReader(http, createClusterCache(options.now)).blocked,
    async servicesByNode(ids) {
      const filter = `NodeID matches "^(${ids.map((id) => id.slice(0, 8)).join("|")})" and Job.Type == "service"`;
      const query = { namespace: "*", task_states: "false", filter };
      const services = await listAll(http, "/v1/allocations", query, Placed);
      return new Map(
        [...Map.groupBy(services, ({ NodeID }) => NodeID)].map(([id, allocations]) => [
          id,
          allocations.map(
            ({ Namespace, JobID, TaskGroup }) => `${Namespace} ${JobID} ${TaskGroup}`,
          ),
        ]),
      );
    },
  };
}
