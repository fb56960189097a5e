import { CONSUL } from "../../core/clients/consul/api.ts";
import { type ApiHttp, openApi } from "../../core/clients/http/api.ts";
import { readServer, VARIABLES, type Variables } from "../../core/clients/http/variables.ts";
import { NOMAD } from "../../core/clients/nomad/index.ts";
import { VAULT } from "../../core/clients/vault/session.ts";
import { type Answer, ask, notAsked } from "./answer.ts";
import { requireSameCluster } from "./same-cluster.ts";

/** The servers, and the rights that a token needs to read their nodes, raft members and configuration. */
const SERVERS = {
  nomad: {
    api: NOMAD,
    nodes: 'node { policy = "read" }',
    raft: 'operator { policy = "read" }',
    agent: 'agent { policy = "read" }',
  },
  consul: {
    api: CONSUL,
    nodes: 'node_prefix "" { policy = "read" }',
    raft: 'operator = "read"',
    agent: undefined,
  },
  vault: {
    api: VAULT,
    nodes: undefined,
    raft: "read on sys/storage/raft/autopilot/state",
    agent: undefined,
  },
};

/** Asks Nomad, Consul or Vault at the address in the environment variables of that product's CLI. */
export async function askServer<Value>(
  kind: keyof typeof SERVERS,
  variables: Variables,
  read: (http: ApiHttp) => Promise<Value>,
  about:
    | "nodes"
    | "raft"
    | "agent"
    | { readonly rights: string; readonly sockets: number } = "nodes",
): Promise<Answer<Value>> {
  const { api } = SERVERS[kind];
  const { rights, sockets } =
    typeof about === "string" ? { rights: SERVERS[kind][about], sockets: 5 } : about;
  const { address: addressVariable, token: tokenVariable } = VARIABLES[kind];
  const server = await ask(async () => readServer(kind, variables));
  if (server.kind !== "said") return server;
  if (!server.value) return notAsked(addressVariable);
  const { address, token, tls } = server.value;
  const connection = openApi(
    {
      ...api,
      // Messages name the variables instead of Drover's configuration.
      addressSetting: addressVariable,
      fixForDenied: (_call, hasToken) =>
        hasToken
          ? `The token in ${tokenVariable} is unknown, expired or lacks ${rights}`
          : `Set ${tokenVariable} to a token with ${rights}`,
    },
    {
      address,
      token: async () => token,
      ...(tls && { tls }),
      requestTimeoutSeconds: 10,
      isIdleTimeout: true,
      maxSockets: sockets,
      retry: { retries: 0 },
    },
    { query: kind === "nomad" && variables.NOMAD_REGION ? { region: variables.NOMAD_REGION } : {} },
  );
  return ask(async () => {
    if (kind === "nomad") await requireSameCluster(variables, connection.http);
    return read(connection.http);
  }).finally(() => connection.close());
}

/** Whether the product knows the token in the environment, whatever that may do. */
export async function isTokenValid(
  kind: keyof typeof SERVERS,
  variables: Variables,
): Promise<boolean> {
  const path = kind === "vault" ? "/v1/auth/token/lookup-self" : "/v1/acl/token/self";
  const answer = await askServer(kind, variables, (http) => http.send({ method: "GET", path }));
  return answer.kind === "said" && answer.value !== undefined;
}
