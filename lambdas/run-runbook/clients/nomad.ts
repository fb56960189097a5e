import * as z from "zod";
import { openApi } from "../../clients/http/api.ts";
import { createNomad, NOMAD, type NomadOptions } from "../../clients/nomad/index.ts";
import type { RollNomad } from "../run.ts";

const Evaluations = z.array(z.object({ Namespace: z.string(), JobID: z.string() }));

/** What a roll needs of Nomad. */
export function createRollNomad(options: NomadOptions): RollNomad {
  const { region } = options;
  const { http } = openApi(NOMAD, options, { ...(region && { query: { region } }) });
  return {
    ...createNomad(options),
    async blockedJobs() {
      const query = { namespace: "*", status: "blocked" };
      const found = await http.read({ method: "GET", path: "/v1/evaluations", query }, Evaluations);
      return found?.value.map(({ Namespace, JobID }) => `${Namespace}/${JobID}`) ?? [];
    },
  };
}
