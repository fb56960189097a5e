import * as z from "zod";
import type { Variables } from "../../lambdas/clients/http/variables.ts";
import { askServer } from "../../views/sources/servers.ts";
import { ok, type Result, unsure, wrong } from "./finding.ts";

const Retry = z.object({ Attempts: z.number().nullish() }).nullish();
const Self = z.object({
  config: z.object({
    Client: z.object({
      Enabled: z.boolean(),
      TemplateConfig: z
        .object({ ConsulRetry: Retry, NomadRetry: Retry, VaultRetry: Retry })
        .nullish(),
    }),
  }),
});

const BLOCKS = {
  ConsulRetry: "consul_retry",
  NomadRetry: "nomad_retry",
  VaultRetry: "vault_retry",
} as const;

/**
 * Names the settings that a Nomad client lacks to keep its tasks through an outage of the servers. Only the client's own
 * API shows its configuration: the servers do not forward this request.
 */
export async function checkClient(address: string, variables: Variables): Promise<Result[]> {
  const said = await askServer(
    "nomad",
    { ...variables, NOMAD_ADDR: address },
    (http) => http.read({ method: "GET", path: "/v1/agent/self" }, Self),
    "agent",
  );
  if (said.kind === "failed") throw said.error;
  const client = said.kind === "said" ? said.value?.value.config.Client : undefined;
  if (!client?.Enabled) return [unsure("it is not a Nomad client")];
  const missing = (Object.keys(BLOCKS) as (keyof typeof BLOCKS)[])
    .filter((key) => client.TemplateConfig?.[key]?.Attempts !== 0)
    .map((key) => BLOCKS[key]);
  if (missing.length === 0) return [ok("its templates retry for as long as an outage lasts")];
  return [
    wrong(
      `its templates give up in an outage of the servers, and Nomad then kills their tasks (${missing.join(", ")})`,
      `add to client.template, and restart the agent: ${missing.map((block) => `${block} { attempts = 0 }`).join(", ")}`,
    ),
  ];
}
