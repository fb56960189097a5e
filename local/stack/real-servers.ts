import {
  readServer,
  type ServerConnection,
  type ServerKind,
  VARIABLES,
  type Variables,
} from "../../core/clients/http/variables.ts";
import { ConfigError } from "../../core/contracts/config/index.ts";

/** The servers to use instead of the models. */
export interface RealServers {
  readonly nomad?: ServerConnection & { readonly region: string | undefined };
  readonly consul?: ServerConnection & {
    /** A `consul`, to run a client agent with for each machine. @default agents are stood in for */
    readonly agentBinary: string | undefined;
  };
  readonly vault?: ServerConnection & {
    /** An operator's, that may set up AppRole. */
    readonly token: string;
    readonly namespace: string | undefined;
  };
}

/**
 * The real servers that were asked for, by the variables that their own CLIs read.
 * @throws {ConfigError} for a variable that is missing, or a file that can't be read.
 */
export function readRealServers(kinds: readonly ServerKind[], variables: Variables): RealServers {
  const read = (kind: ServerKind) => {
    if (!kinds.includes(kind)) return undefined;
    const server = readServer(kind, variables);
    if (server) return server;
    throw new ConfigError(
      `--real ${kind} needs the address of the server: set ${VARIABLES[kind].address}`,
    );
  };
  const [nomad, consul, vault] = [read("nomad"), read("consul"), read("vault")];
  if (vault && !vault.token) {
    throw new ConfigError("--real vault needs an operator's token: set VAULT_TOKEN");
  }
  return {
    ...(nomad && { nomad: { ...nomad, region: variables.NOMAD_REGION } }),
    ...(consul && { consul: { ...consul, agentBinary: variables.CONSUL_BIN || undefined } }),
    ...(vault?.token && {
      vault: { ...vault, token: vault.token, namespace: variables.VAULT_NAMESPACE },
    }),
  };
}

/**
 * What Drover's functions log in with, by the name of its secret. It may be real, so the model of Secrets Manager, which
 * others can ask, has none of it.
 */
export type OwnSecrets = Map<string, string>;

/** The secret that holds the token for a server. */
export function tokenSecret(kind: Exclude<ServerKind, "vault">): string {
  return `drover/${kind}-token`;
}

/** Where the functions reach a server: what is not secret of it, and the names of what is. */
export function serverConfig(
  kind: ServerKind,
  { address, tls }: Pick<ServerConnection, "address" | "tls">,
  secrets: OwnSecrets,
) {
  const { ca, serverName, certificate, privateKey } = tls ?? {};
  const clientCertificateSecret = `drover/${kind}-client-certificate`;
  const hasCertificate = certificate !== undefined && privateKey !== undefined;
  if (hasCertificate) {
    secrets.set(clientCertificateSecret, JSON.stringify({ certificate, privateKey }));
  }
  const known = {
    ...(ca && { ca }),
    ...(serverName && { serverName }),
    ...(hasCertificate && { clientCertificateSecret }),
  };
  return { address, ...(Object.keys(known).length > 0 && { tls: known }) };
}

/** As `serverConfig`, with the token in its secret. */
export function tokenServerConfig(
  kind: Exclude<ServerKind, "vault">,
  server: ServerConnection,
  secrets: OwnSecrets,
) {
  if (server.token) secrets.set(tokenSecret(kind), server.token);
  return {
    ...serverConfig(kind, server, secrets),
    ...(server.token && { tokenSecret: tokenSecret(kind) }),
  };
}
