import { CONSUL } from "../../../core/clients/consul/api.ts";
import { type ApiClientOptions, openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { readRaft } from "../../../core/clients/raft.ts";
import type { Versions } from "../../../core/contracts/versions.ts";
import { PortError } from "../../../core/engine/ports/index.ts";

/** Asks autopilot for the servers' versions. @throws {PortError} `unavailable` while it shows none. */
export async function readServerVersions(
  product: "nomad" | "consul",
  { region, ...options }: ApiClientOptions & { readonly region?: string },
): Promise<Versions[]> {
  const api = product === "nomad" ? NOMAD : CONSUL;
  const { http, close } = openApi(api, options, { ...(region && { query: { region } }) });
  const peers = await readRaft(product, http).finally(close);
  const versions = peers.flatMap(({ version }) => (version ? [{ [product]: version }] : []));
  if (versions.length > 0) return versions;
  throw new PortError(product, "unavailable", "autopilot shows no versions yet");
}
