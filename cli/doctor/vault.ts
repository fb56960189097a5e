import * as z from "zod";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { askServer } from "../../views/sources/servers.ts";
import { ok, type Result } from "./finding.ts";

/** Notes a Vault that Drover can't check before a drain. Without an answer of Nomad it finds nothing. */
export async function checkVaultSection(config: Config, variables: Variables): Promise<Result[]> {
  if (config.vault) return [];
  const answer = await askServer("nomad", variables, hasVaultClients);
  return answer.kind === "said" && answer.value ? [UNNAMED_VAULT] : [];
}

/**
 * Only a note, and `drover init` does not write the section: with an address that the functions can't reach, voluntary drains
 * would wait for a healthy Vault.
 */
export const UNNAMED_VAULT = ok(
  "Nomad's clients use Vault, and the configuration does not name it. So Drover also drains nodes while Vault is sealed or down, and the moved tasks can't start",
  'add "vault: { address: https://HOST:8200, login: { method: aws, role: drover } }", whose role need not exist. ' +
    'Once that is deployed, test it with "drover run drain-nodes ID --dry-run" on a node whose services use Vault. See "drover docs join vault"',
);

/** Whether a client has fingerprinted a Vault. A sealed Vault has a fingerprint, too. */
export async function hasVaultClients(http: ApiHttp): Promise<boolean> {
  const query = { filter: 'Attributes["vault.version"] matches "."', per_page: "1" };
  const found = await http.read({ method: "GET", path: "/v1/nodes", query }, z.array(z.unknown()));
  return Boolean(found?.value.length);
}
