import * as z from "zod";
import { CONSUL } from "../../clients/consul/api.ts";
import { type ApiClientOptions, openApi } from "../../clients/http/api.ts";
import { NOMAD } from "../../clients/nomad/index.ts";
import { serversGroup } from "../../contracts/config/cluster.ts";
import type { Config } from "../../contracts/config/index.ts";
import { PortError } from "../../engine/ports/index.ts";

type Product = "nomad" | "consul";
const APIS = { nomad: NOMAD, consul: CONSUL };

/**
 * Why a group must not be rolled yet: its new clients would be newer than a server, which neither Nomad nor Consul
 * supports. Beside an existing cluster Drover knows their version only from `join.nomadVersion`.
 * @param connect is called only for a product whose version is known.
 * @throws {PortError} when the servers don't tell their versions.
 */
export async function whyTooNew(
  name: string,
  config: Config,
  connect: (product: Product) => Promise<ApiClientOptions | undefined>,
): Promise<string | undefined> {
  const { cluster, groups, nomad } = config;
  const group = groups.find((each) => each.name === name);
  if (!group) return undefined;
  const versions = [
    ["nomad", cluster?.software?.nomad?.version ?? group.join.nomadVersion],
    ["consul", cluster?.software?.consul?.version],
  ] as const;
  for (const [product, version] of versions) {
    const options = version && (await connect(product));
    if (!options) continue;
    const servers = await readServers(product, options, nomad.region);
    const older = servers.find(({ Version }) => isNewer(version, Version));
    if (!older) continue;
    const fix = cluster ? `roll ${serversGroup(config)} first` : "upgrade the servers first";
    return `new clients get ${APIS[product].title} ${version}, and server ${older.Name} runs ${older.Version}: ${fix}`;
  }
  return undefined;
}

const Health = z.object({ Servers: z.array(z.object({ Name: z.string(), Version: z.string() })) });

async function readServers(
  product: Product,
  options: ApiClientOptions,
  region: string | undefined,
): Promise<z.infer<typeof Health>["Servers"]> {
  const { http, close } = openApi(APIS[product], options);
  const path = "/v1/operator/autopilot/health";
  const query = product === "nomad" && region ? { region } : undefined;
  const found = await http.read({ method: "GET", path, query }, Health).finally(close);
  const servers = found?.value.Servers.filter(({ Version }) => Version) ?? [];
  if (servers.length > 0) return servers;
  throw new PortError(product, "unavailable", `GET ${path}: autopilot shows no versions yet`);
}

/** Compares the numbers only: `2.1` is not newer than `2.1.0+ent`. */
function isNewer(version: string, than: string): boolean {
  const numbers = (text: string) => /\d+(\.\d+)*/.exec(text)?.[0] ?? "";
  return numbers(version).localeCompare(numbers(than), "en", { numeric: true }) > 0;
}
