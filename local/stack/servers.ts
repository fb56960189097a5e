import * as z from "zod";
import { createConsul } from "../../core/clients/consul/index.ts";
import {
  createNodeTransport,
  type Transport,
  TransportError,
} from "../../core/clients/http/transport.ts";
import type { ServerConnection, ServerKind } from "../../core/clients/http/variables.ts";
import type { AppRoleCredentials } from "../../core/clients/vault/login.ts";
import { ConfigError } from "../../core/contracts/config/index.ts";
import { serverOf } from "../../core/contracts/config/minting.ts";
import { isPublished, type PublishedRotation } from "../../core/contracts/config/rotation.ts";
import type { NodeId } from "../../core/contracts/ids.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { ModelClock } from "../clock.ts";
import type { ModelCluster, ModelClusterSettings } from "../cluster.ts";
import { DROVER_TOKEN } from "../consul/access.ts";
import { startConsulFace } from "../consul/http.ts";
import { inProcessVault } from "../in-process.ts";
import { consulOverHttp, vaultOverHttp } from "../machines/world.ts";
import { DROVER_NOMAD_TOKEN } from "../nomad/access.ts";
import { startNomadFace } from "../nomad/http.ts";
import { startVaultFace } from "../vault/http.ts";
import type { VaultModel } from "../vault/model.ts";
import {
  NODE_ROLE,
  newSecretId,
  operate,
  setUpForDrover,
  setUpForRotation,
  setUpOverHttp,
  setUpRotationOverHttp,
  type VaultOperator,
} from "../vault/set-up.ts";
import type { LocalConfig, LocalRotate, ServerSections } from "./config.ts";
import { startRealAgents } from "./consul-agents.ts";
import {
  type OwnSecrets,
  type RealServers,
  serverConfig,
  tokenServerConfig,
} from "./real-servers.ts";

const VAULT_SECRET = "drover/vault";

/** Nomad, Consul and Vault as the functions reach them: models behind their HTTP faces, or real. */
interface Servers {
  readonly sections: ServerSections;
  readonly secrets: OwnSecrets;
  readonly addresses: Readonly<Record<ServerKind, string>>;
  close(): Promise<void>;
}

/** Starts the models' faces. */
export async function startServers(
  cluster: ModelCluster,
  real: RealServers,
  realSide: Pick<RealSide, "vault">,
  { rotate }: Pick<LocalConfig, "rotate">,
): Promise<Servers> {
  const secrets: OwnSecrets = new Map();
  const faces = {
    nomad: real.nomad ? undefined : await startNomadFace(cluster.nomad),
    consul: real.consul ? undefined : await startConsulFace(cluster.consul),
    vault: real.vault ? undefined : await startVaultFace(cluster.vault),
  };
  const model = (kind: ServerKind, token?: string) => ({
    address: faces[kind]?.address ?? "",
    token,
    tls: undefined,
  });
  const nomad = real.nomad ?? model("nomad", cluster.nomad.createToken(DROVER_NOMAD_TOKEN));
  const consul = real.consul ?? model("consul", cluster.consul.createToken(DROVER_TOKEN));
  const vault = real.vault ?? model("vault");
  const vaultSide = realSide.vault ?? setUpModel(cluster.vault, rotate);
  secrets.set(VAULT_SECRET, JSON.stringify(vaultSide.credentials));
  return {
    secrets,
    addresses: { nomad: nomad.address, consul: consul.address, vault: vault.address },
    sections: {
      nomad: {
        ...tokenServerConfig("nomad", nomad, secrets),
        ...(real.nomad?.region && { region: real.nomad.region }),
      },
      consul: tokenServerConfig("consul", consul, secrets),
      vault: {
        ...serverConfig("vault", vault, secrets),
        ...(real.vault?.namespace && { namespace: real.vault.namespace }),
        login: { method: "approle", secret: VAULT_SECRET },
      },
      introduction: {
        // A Consul without ACLs makes no tokens.
        consul: consul.token !== undefined,
        vault: { role: NODE_ROLE },
      },
      rotate: rotate ? await prepareRotations(rotate, cluster, vaultSide, secrets) : {},
    },
    async close() {
      await Promise.all(Object.values(faces).map((face) => face?.close()));
    },
  };
}

function setUpModel(vault: VaultModel, rotate: LocalConfig["rotate"]): VaultSide {
  return {
    credentials: setUpForDrover(vault).credentials,
    rotation: rotate && setUpForRotation(vault),
    operator: { transport: inProcessVault(vault), token: vault.rootToken },
  };
}

/** The names of the secrets with the credentials of rotate-tokens. */
const SECRETS = {
  nomad: "drover/nomad-rotate-token",
  consul: "drover/consul-rotate-token",
  vault: "drover/vault-rotate",
};

const MadeToken = z.object({ auth: z.object({ client_token: z.string(), accessor: z.string() }) });

/** @throws {ConfigError} for what is of a real Nomad or Consul: nobody makes its first value there. */
export function assertRotatable({ of }: LocalRotate, real: RealServers): void {
  for (const { name, kind } of of) {
    const server = serverOf(kind);
    if (server === "vault" || !real[server]) continue;
    throw new ConfigError(
      `rotate: ${name} is a ${kind}, and the local stack has those on its model of ${server} alone, not ` +
        `at ${real[server].address}`,
    );
  }
}

/**
 * Stores the credentials of rotate-tokens, and a first value of everything that is rotated.
 * @returns the section of the configuration.
 * @throws {OperatorError} when Vault makes none.
 */
async function prepareRotations(
  { of }: LocalRotate,
  cluster: ModelCluster,
  { rotation: login, operator }: VaultSide,
  secrets: OwnSecrets,
): Promise<ServerSections["rotate"]> {
  secrets.set(SECRETS.nomad, cluster.nomad.managementToken);
  secrets.set(SECRETS.consul, cluster.consul.createToken({ acl: "write", keyring: "write" }));
  secrets.set(SECRETS.vault, JSON.stringify(login));
  for (const rotation of of.filter(isPublished)) {
    const value = await firstValue(rotation, cluster, operator);
    cluster.aws.secrets.create(rotation.secret, JSON.stringify(value));
  }
  return {
    nomad: { tokenSecret: SECRETS.nomad },
    consul: { tokenSecret: SECRETS.consul },
    vault: { login: { method: "approle", secret: SECRETS.vault } },
    of: [...of],
  };
}

async function firstValue(
  rotation: PublishedRotation,
  { consul, nomad }: ModelCluster,
  vault: VaultOperator,
) {
  const name = `the first ${rotation.name}`;
  switch (rotation.kind) {
    case "vault-token": {
      const made = await operate(vault, "POST", `auth/token/create/${rotation.role}`, {});
      const { client_token: token, accessor } = MadeToken.parse(made).auth;
      return { token, accessor };
    }
    case "vault-secret-id":
      return newSecretId(vault, rotation.role);
    case "consul-token": {
      const read = { "": "read" } as const;
      const token = consul.createToken({
        description: name,
        nodePrefix: read,
        servicePrefix: read,
      });
      return { token };
    }
    case "nomad-token":
      return { token: nomad.createToken({ name, node: "read" }) };
    default:
      throw new Error(`the local stack makes no ${rotation.kind}`);
  }
}

/** What was set up on a Vault. */
interface VaultSide {
  /** What Drover logs in with. */
  readonly credentials: AppRoleCredentials;
  /** What rotate-tokens logs in with, if anything is rotated. */
  readonly rotation: AppRoleCredentials | undefined;
  readonly operator: VaultOperator;
}

/** What the machines use of real servers, and what was set up on them. */
interface RealSide {
  readonly cluster: Pick<ModelClusterSettings, "servers" | "consulToken">;
  readonly vault: VaultSide | undefined;
  /** Ends what was started for the machines. */
  close(): Promise<void>;
}

/**
 * Connects the machines to the servers that are real.
 * @throws {OperatorError} when Vault refuses to be set up.
 */
export async function connectRealSide(
  real: RealServers,
  { rotate }: Pick<LocalConfig, "rotate">,
  clock: ModelClock,
): Promise<RealSide> {
  const consul = real.consul && (await connectConsul(real.consul, clock));
  const vault = real.vault && (await connectVault(real.vault, rotate));
  return {
    cluster: {
      servers: {
        ...(real.nomad && { nomad: undefined }),
        ...(consul && { consul: consul.machines }),
        ...(vault && { vault: vault.machines }),
      },
      ...(consul && { consulToken: consul.token }),
    },
    vault: vault?.side,
    async close() {
      await consul?.close();
      vault?.close();
    },
  };
}

async function connectConsul(server: NonNullable<RealServers["consul"]>, clock: ModelClock) {
  const { address, token, agentBinary } = server;
  const transport = connect(server);
  const consul = createConsul({ address, token: async () => token, transport });
  const agents = agentBinary ? await startRealAgents(agentBinary, transport, token) : undefined;
  return {
    machines: agents?.machines ?? consulOverHttp(transport, clock),
    // A Consul without ACLs makes no tokens.
    token: async (id: NodeId) => (token ? tryAgain(consul.issueNodeToken(id, id)) : ""),
    async close() {
      await agents?.close();
      transport.close();
    },
  };
}

/** A machine tries again what nobody answers, and says so on its console. */
async function tryAgain<Value>(answer: Promise<Value>): Promise<Value> {
  try {
    return await answer;
  } catch (cause) {
    if (cause instanceof PortError) throw new TransportError(cause.message, { cause });
    throw cause;
  }
}

async function connectVault(
  server: NonNullable<RealServers["vault"]>,
  rotate: LocalConfig["rotate"],
) {
  const { token, namespace } = server;
  const transport = connect(server);
  const operator = { transport, token, namespace };
  const credentials = await setUpOverHttp(operator);
  const rotation = rotate && (await setUpRotationOverHttp(operator));
  return {
    side: { credentials, rotation, operator },
    machines: vaultOverHttp(namespace ? within(namespace, transport) : transport),
    close: () => transport.close(),
  };
}

function connect({ address, tls }: ServerConnection): Transport {
  return createNodeTransport({
    address,
    ...(tls && { tls }),
    requestTimeoutSeconds: 5,
    maxSockets: 10,
  });
}

function within(namespace: string, transport: Transport): Transport {
  return {
    ...transport,
    send: ({ headers, ...request }, timeout) =>
      transport.send(
        { ...request, headers: { ...headers, "X-Vault-Namespace": namespace } },
        timeout,
      ),
  };
}
