import { openApi } from "../../../core/clients/http/api.ts";
import { createClusterCache, createClusterReader } from "../../../core/clients/nomad/cluster.ts";
import { Placed } from "../../../core/clients/nomad/hosts.ts";
import { createNomad, NOMAD, type NomadOptions } from "../../../core/clients/nomad/index.ts";
import { listAll } from "../../../core/clients/nomad/lists.ts";
import type { NodeId, NomadNodeId } from "../../../core/contracts/ids.ts";
import type { RollNomad } from "../run.ts";

/** A pass looks up the same instances several times. If Nomad is slow, the next pass has to get further than that. */
const NODE_ID_SECONDS = 120;

/** What a roll needs of Nomad. */
export function createRollNomad(options: NomadOptions): RollNomad {
  const { region, now = () => performance.now() } = options;
  const { http } = openApi(NOMAD, options, { ...(region && { query: { region } }) });
  const nomad = createNomad(options);
  const found = new Map<NodeId, { readonly id: NomadNodeId; readonly at: number }>();
  return {
    ...nomad,
    async nodeIdOf(instance) {
      const known = found.get(instance);
      if (known && now() - known.at < NODE_ID_SECONDS * 1_000) return known.id;
      const [node] = await nomad.findNodes(instance, []);
      if (node) found.set(instance, { id: node.id, at: now() });
      return node?.id;
    },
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
