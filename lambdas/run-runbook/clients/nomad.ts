import { openApi } from "../../clients/http/api.ts";
import { createClusterReader } from "../../clients/nomad/cluster.ts";
import { createNomad, NOMAD, type NomadOptions } from "../../clients/nomad/index.ts";
import type { RollNomad } from "../run.ts";

/** What a roll needs of Nomad. */
export function createRollNomad(options: NomadOptions): RollNomad {
  const { region } = options;
  const { http } = openApi(NOMAD, options, { ...(region && { query: { region } }) });
  const { blocked } = createClusterReader(http);
  return {
    ...createNomad(options),
    async blockedJobs(nodePool = "all") {
      return (await blocked()).flatMap(({ namespace, jobId, failures }) => {
        const pool = [...failures.values()][0]?.nodePool ?? "all";
        const mayUseIt = [pool, nodePool].includes("all") || pool === nodePool;
        return mayUseIt ? `${namespace}/${jobId}` : [];
      });
    },
  };
}
