import * as z from "zod";
import type { AgentState, RaftPeer, ServerAgent } from "../cluster/ports/servers.ts";
import type { Product } from "../contracts/stored/snapshots.ts";
import { OutOfTime } from "../engine/ports/deadline.ts";
import { PortError } from "../engine/ports/index.ts";
import type { ApiHttp } from "./http/api.ts";
import { TransportError } from "./http/transport.ts";

/** The API of one agent, with Drover's token and without any. */
export interface AgentApi {
  readonly http: ApiHttp;
  readonly anonymous: ApiHttp;
}

/** A server that hangs must not use up the time of a pass. The next pass asks again. */
const TIMEOUT_SECONDS = 2;

/**
 * The Raft operations on one server.
 * @param open connects at the first call.
 * @param nomadRegion the suffix of Nomad's server names in the gossip pool.
 */
export function createServerAgent(
  product: Product,
  open: () => Promise<AgentApi>,
  nomadRegion: string,
): ServerAgent {
  return {
    state: async () => readState(product, (await open()).anonymous),
    haMode: async () => readHaMode((await open()).anonymous),
    peers: async () => readRaft(product, (await open()).http, TIMEOUT_SECONDS),
    async disk() {
      const { http } = await open();
      const path = "/v1/agent/host";
      const call = { method: "GET", path, singleTryTimeoutSeconds: TIMEOUT_SECONDS } as const;
      return (await http.read(call, Host))?.value;
    },
    async clientVersions() {
      if (product === "vault") return [];
      const { http } = await open();
      const [path, schema] = CLIENTS[product];
      const found = await http.read(
        { method: "GET", path, singleTryTimeoutSeconds: TIMEOUT_SECONDS },
        schema,
      );
      return [...new Set(found?.value.flat())];
    },
    async setMinQuorum(MinQuorum) {
      if (product === "vault") return;
      const { http } = await open();
      const call = {
        path: "/v1/operator/autopilot/configuration",
        singleTryTimeoutSeconds: TIMEOUT_SECONDS,
      };
      const found = (await http.read({ ...call, method: "GET" }, Autopilot))?.value;
      if (!found || found.MinQuorum === MinQuorum) return;
      const query = { cas: String(found.ModifyIndex) };
      await http.send({ ...call, method: "PUT", query, body: { ...found, MinQuorum } });
    },
    async transferLeadership({ id }) {
      const { http } = await open();
      const query = product === "vault" ? undefined : { id };
      const response = await http.send({ method: "POST", path: TRANSFER_PATHS[product], query });
      return response ? "done" : "unsupported";
    },
    async removePeer({ id, name }) {
      const { http } = await open();
      await http.send(
        product === "vault"
          ? { method: "POST", path: "/v1/sys/storage/raft/remove-peer", body: { server_id: id } }
          : { method: "DELETE", path: "/v1/operator/raft/peer", query: { id } },
      );
      if (product !== "nomad") return "done";
      // Nomad's gossip reports a dead server as alive for 40 s, during which the leader could add the peer again.
      const query = { node: `${name}.${nomadRegion}` };
      await http.send({ method: "POST", path: "/v1/agent/force-leave", query });
      return "done";
    },
  };
}

const TRANSFER_PATHS = {
  consul: "/v1/operator/raft/transfer-leader",
  nomad: "/v1/operator/raft/transfer-leadership",
  vault: "/v1/sys/step-down",
} as const;

/** Keeps unknown fields, so that they are written back: a write of autopilot's configuration resets every omitted field. */
const Autopilot = z.looseObject({ MinQuorum: z.number(), ModifyIndex: z.number() });

const SERF_ALIVE = 1;
/** The `build` tag is the version, a colon and the commit. */
const ConsulClient = z
  .object({ Status: z.number(), Tags: z.record(z.string(), z.string()) })
  .transform(({ Status, Tags: { role, build } }) =>
    Status === SERF_ALIVE && role === "node" && build ? build.split(":", 1) : [],
  );
const NomadClient = z
  .object({ Status: z.string(), Version: z.string() })
  .transform(({ Status, Version }) => (Status !== "down" && Version ? [Version] : []));
const CLIENTS: Readonly<Record<"consul" | "nomad", readonly [string, z.ZodType<string[][]>]>> = {
  consul: ["/v1/agent/members", z.array(ConsulClient)],
  nomad: ["/v1/nodes", z.array(NomadClient)],
};

/** With `stale` the agent answers itself instead of asking the leader. */
const LEADER_PROBE = {
  method: "GET",
  path: "/v1/status/leader",
  query: { stale: "" },
  singleTryTimeoutSeconds: TIMEOUT_SECONDS,
} as const;
const HasLeader = z.string().transform(Boolean);

/** Whether a server of Nomad or Consul knows a leader. Undefined if the server does not say. */
export async function readHasLeader(http: ApiHttp): Promise<boolean | undefined> {
  try {
    return (await http.read(LEADER_PROBE, HasLeader))?.value;
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    return undefined;
  }
}

const Host = z
  .object({
    Disk: z
      .object({ free: z.number(), usedPercent: z.number(), inodesUsedPercent: z.number() })
      .nullish(),
  })
  .transform(({ Disk }) =>
    Disk ? { ...Disk, freeMegabytes: Math.floor(Disk.free / 2 ** 20) } : undefined,
  );

/**
 * An unsealed Vault can still fail every request, so the probe is a real request. This path needs no token, and, unlike
 * `sys/health` and `sys/leader`, a standby has to forward it to the active server.
 */
const VAULT_PROBE = "/v1/sys/internal/ui/mounts";

async function readState(product: Product, http: ApiHttp): Promise<AgentState> {
  const call = { method: "GET", singleTryTimeoutSeconds: TIMEOUT_SECONDS } as const;
  try {
    if (product === "vault")
      return await http.send({ ...call, path: VAULT_PROBE }).then(() => "works");
    return (await http.read(LEADER_PROBE, HasLeader))?.value ? "works" : "waits";
  } catch (error) {
    // Reaching Drover's own deadline says nothing about the agent.
    if (!(error instanceof PortError) || error instanceof OutOfTime) throw error;
    if (error.cause instanceof TransportError) return "silent";
    // A 403 or 429 shows that Vault is healthy, because only a Vault that serves requests applies its policies and quotas.
    const isRefused = error.kind === "denied" || error.kind === "throttled";
    return product === "vault" && isRefused ? "works" : "waits";
  }
}

const HaMode = z
  .object({ is_self: z.boolean().optional() })
  .transform(({ is_self }) => (is_self ? "active" : "standby"));

/** Each Vault server answers `sys/leader` itself. A sealed server returns an error. */
async function readHaMode(http: ApiHttp): ReturnType<ServerAgent["haMode"]> {
  const call = {
    method: "GET",
    path: "/v1/sys/leader",
    singleTryTimeoutSeconds: TIMEOUT_SECONDS,
  } as const;
  try {
    return (await http.read(call, HaMode))?.value;
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    return undefined;
  }
}

/** Whether Vault answers, but stores its data elsewhere than in Raft. It then lacks autopilot's path. */
export async function lacksRaft(http: ApiHttp): Promise<boolean> {
  return (await http.send({ method: "GET", path: VAULT_STATE_PATH })) === undefined;
}

const VAULT_STATE_PATH = "/v1/sys/storage/raft/autopilot/state";

/**
 * Reads the members of a Raft cluster. Consul and Nomad require `operator:read`.
 * @throws {PortError} `unavailable` without a leader, and for a moment after an election.
 */
export async function readRaft(
  product: Product,
  http: ApiHttp,
  singleTryTimeoutSeconds?: number,
): Promise<RaftPeer[]> {
  const [path, schema] =
    product === "vault"
      ? [VAULT_STATE_PATH, VaultState]
      : ["/v1/operator/autopilot/health", Health];
  const peers =
    (await http.read({ method: "GET", path, singleTryTimeoutSeconds }, schema))?.value ?? [];
  if (!peers.some(({ leader }) => leader)) {
    throw new PortError(product, "unavailable", `GET ${path}: autopilot shows no leader yet`);
  }
  if (product !== "nomad") return peers;
  return peers.map((peer) => ({ ...peer, name: peer.name.replace(/\.[^.]+$/, "") }));
}

const Peer = z
  .object({
    ID: z.string(),
    Name: z.string(),
    Address: z.string(),
    Voter: z.boolean(),
    Leader: z.boolean(),
    Healthy: z.boolean(),
    Version: z.string().optional(),
  })
  .transform(
    (peer): RaftPeer => ({
      id: peer.ID,
      name: peer.Name,
      address: peer.Address,
      voter: peer.Voter,
      leader: peer.Leader,
      healthy: peer.Healthy,
      version: peer.Version || undefined,
    }),
  );
const Health = z.object({ Servers: z.array(Peer).nullish() }).transform(({ Servers }) => Servers);

const VaultPeer = z
  .object({
    id: z.string(),
    address: z.string(),
    status: z.string(),
    healthy: z.boolean(),
    version: z.string().optional(),
  })
  .transform(({ status, ...peer }): RaftPeer => {
    const leader = status === "leader";
    return { ...peer, name: peer.id, leader, voter: leader || status === "voter" };
  });
const VaultState = z
  .object({ data: z.object({ servers: z.record(z.string(), VaultPeer).nullish() }) })
  .transform(({ data }) => Object.values(data.servers ?? {}));
