import { ConfigError } from "../../contracts/config/index.ts";
import { readTextFile } from "../../contracts/util/text-file.ts";
import type { TlsOptions } from "./transport.ts";

/** How to connect to Nomad, Consul or Vault, according to the environment variables of the product's own CLI. */
export interface ServerConnection {
  readonly address: string;
  readonly token: string | undefined;
  readonly tls: TlsOptions | undefined;
}

export type ServerKind = "nomad" | "consul" | "vault";
export type Variables = Readonly<Record<string, string | undefined>>;

/** The environment variables that each product's CLI reads. */
export const VARIABLES = {
  nomad: { prefix: "NOMAD", address: "NOMAD_ADDR", token: "NOMAD_TOKEN" },
  consul: { prefix: "CONSUL", address: "CONSUL_HTTP_ADDR", token: "CONSUL_HTTP_TOKEN" },
  vault: { prefix: "VAULT", address: "VAULT_ADDR", token: "VAULT_TOKEN" },
} as const;

/**
 * @returns undefined if the address variable is not set.
 * @throws {ConfigError} naming the variable that is not a URL, or whose file can't be read.
 */
export function readServer(kind: ServerKind, variables: Variables): ServerConnection | undefined {
  const { prefix, ...names } = VARIABLES[kind];
  const address = variables[names.address];
  if (!address) return undefined;
  const tls = readTls(prefix, variables);
  const url = withScheme(kind, address, variables);
  if (!/^https?:/.test(url)) throw new ConfigError(`${names.address} must be an http or https URL`);
  return {
    address: url,
    token: variables[names.token] || undefined,
    tls: Object.keys(tls).length > 0 ? tls : undefined,
  };
}

/** Consul's own CLI takes an address without a scheme. */
function withScheme(kind: ServerKind, address: string, variables: Variables): string {
  if (kind !== "consul" || address.includes("://")) return address;
  const isTls = /^(1|true)$/.test(variables.CONSUL_HTTP_SSL ?? "");
  return `${isTls ? "https" : "http"}://${address}`;
}

function readTls(prefix: string, variables: Variables): TlsOptions {
  const file = (name: string) => {
    const path = variables[`${prefix}_${name}`];
    return path ? readPem(`${prefix}_${name}`, path) : undefined;
  };
  const ca = file("CACERT");
  const certificate = file("CLIENT_CERT");
  const privateKey = file("CLIENT_KEY");
  const serverName = variables[`${prefix}_TLS_SERVER_NAME`];
  return {
    ...(ca && { ca }),
    ...(certificate && { certificate }),
    ...(privateKey && { privateKey }),
    ...(serverName && { serverName }),
  };
}

function readPem(variable: string, path: string): string {
  try {
    return readTextFile(path);
  } catch (cause) {
    const why = (cause as Error).message;
    throw new ConfigError(`${variable}: ${why}`, { cause });
  }
}
