import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { INSTANCE_ID_ATTRIBUTE, ZONE_ATTRIBUTE } from "../../../core/clients/nomad/nodes.ts";
import type { Nomad } from "../../../core/cluster/ports/cluster.ts";
import { NomadNodeId } from "../../../core/contracts/ids.ts";
import { VirtualClock } from "../../../local/clock.ts";
import { documentedPolicy } from "../../../local/hcl.ts";
import { DROVER_NOMAD_TOKEN, type TokenInput } from "../../../local/nomad/access.ts";
import { startNomadFace } from "../../../local/nomad/http.ts";
import { NomadModel } from "../../../local/nomad/model.ts";
import { FIRST_GOSSIP_KEY, operatorOf, type Until, untilBy } from "../shared.ts";
import { gcLimits, type RealNomad, startRealNomad } from "./real-nomad.ts";

/**
 * What a token may do: what the docs tell operators to give Drover, on any Nomad or with nomad-retry; or node writes and read-job everywhere,
 * nowhere, in one namespace, or in all but one; or what Drover reads, with submit-job in one namespace or in none; or look at nodes
 * and no more; or what infra/policies/nomad-rotate.hcl says; or write variables and read none.
 */
type TokenKind =
  | "drover"
  | "retrying"
  | "everywhere"
  | "nowhere"
  | "default-only"
  | "not-default"
  | "submitting"
  | "not-submitting"
  | "looking"
  | "keys"
  | "writing-variables";

export interface ContractNode {
  readonly id: NomadNodeId;
  readonly instanceId: string;
  /** Its availability zone: the two nodes' differ. */
  readonly zone: string;
}

/** A Nomad, real or not, with two clients or more that nobody else uses. */
export interface Cluster {
  readonly address: string;
  readonly managementToken: string;
  readonly nodes: readonly [ContractNode, ContractNode, ...ContractNode[]];
  createToken(kind: TokenKind): Promise<string>;
  /** A token with a policy that reads nodes, and a role. @returns its secret. */
  createRotated(): Promise<string>;
  /** Undefined when it is not known. */
  readonly gossipKey: string | undefined;
  /** Promotes the canaries of a job. */
  promote(jobId: string): Promise<void>;
  /** Its time. */
  now(): Date;
  readonly until: Until;
  /** Kills a client agent and its tasks; undefined when that can't be done here. */
  readonly killClient: ((index: number) => Promise<void>) | undefined;
  /** Adds a client with these limits of its garbage collector; undefined when that can't be done here. */
  readonly addNode: ((limits: Record<string, number>) => Promise<ContractNode>) | undefined;
  /** Answers the TCP checks of a job on a port of the loopback address, until it is closed. */
  answerChecks(jobId: string): Promise<{ readonly port: number; close(): void }>;
  /** Whether the client of an allocation has its directory. */
  hasDirectory(allocationId: string): Promise<boolean>;
  stop(): Promise<void>;
}

/** What can be done to a cluster whose agents the tests have started. */
export interface OwnAgents {
  addNodeTo(nodePool: string): Promise<ContractNode>;
  /** Starts a client with an introduction token, which stays on its disk. */
  addIntroduced(introductionToken: string, defaultIneligible: boolean): Promise<ContractNode>;
  /** Kills the only server, and starts it again after this time. Returns when it leads. */
  stopServer(seconds: number): Promise<void>;
  /** Restarts a client's agent. Its tasks run on. */
  restartAgent(node: ContractNode): Promise<void>;
  /** Starts a client on another instance, with the node's id and secret. @returns what kills that client. */
  addCopy(node: ContractNode, instanceId: string): Promise<() => Promise<void>>;
}

export const operator = operatorOf("X-Nomad-Token");

/** The allocations of one job on a node. */
export async function allocationsOf(nomad: Nomad, node: ContractNode, jobId: string) {
  const all = await nomad.allocations(node.id);
  return all.filter((allocation) => allocation.jobId === jobId);
}

const TOKENS: Record<TokenKind, TokenInput> = {
  drover: DROVER_NOMAD_TOKEN,
  retrying: DROVER_NOMAD_TOKEN,
  everywhere: { node: "write", namespaces: { "*": ["read-job"] } },
  nowhere: { node: "write" },
  "not-submitting": { node: "write", operator: "read", namespaces: { "*": ["read-job"] } },
  submitting: {
    node: "write",
    operator: "read",
    namespaces: { "*": ["read-job"], default: ["read-job", "submit-job"] },
  },
  looking: { node: "read" },
  keys: {
    agent: "write",
    operator: "write",
    variables: { default: { "nomad/jobs/web": ["read", "write"] } },
  },
  "writing-variables": { variables: { default: { "*": ["write"] } } },
  "default-only": { node: "write", namespaces: { default: ["read-job", "list-jobs"] } },
  "not-default": { node: "write", namespaces: { "*": ["read-job"], default: ["deny"] } },
};

/** The model behind its HTTP face, in virtual time. @param version @default the pinned release */
export async function startModelCluster(version?: string): Promise<Cluster & OwnAgents> {
  const clock = new VirtualClock();
  const model = new NomadModel(clock, { gossipKey: FIRST_GOSSIP_KEY, binPacking: true, version });
  // The real servers have VOLUME_CLAIM_GC.
  model.state.claimGcSeconds = 30;
  const face = await startNomadFace(model);
  const node = (instanceId: string, zone: string, gc = {}, nodePool = "default") => {
    const attributes = { [ZONE_ATTRIBUTE]: zone };
    const { meta } = gcLimits(gc);
    const id = NomadNodeId.parse(model.addNode({ instanceId, attributes, gc, meta, nodePool }).id);
    return { id, instanceId, zone };
  };
  const nodes = [
    node("i-00000000000abc000", "eu-central-1a"),
    node("i-00000000000abc001", "eu-central-1b"),
  ] as const;
  return {
    address: face.address,
    managementToken: model.managementToken,
    nodes,
    createToken: async (kind) => model.createToken(TOKENS[kind]),
    async createRotated() {
      model.access.policies.set("rotated-nodes", { node: "read" });
      const roles = [model.access.putRole("rotated", ["rotated-nodes"])];
      return model.createToken({ policies: ["rotated-nodes"], roles, global: true });
    },
    gossipKey: FIRST_GOSSIP_KEY,
    promote: async (jobId) => model.promote(model.job(jobId)),
    now: () => clock.now(),
    killClient: async (index) => model.stopAgent(nodes[index]?.id ?? ""),
    addNode: async (limits) => node(newInstanceId(), "eu-central-1a", limits),
    addNodeTo: async (nodePool) => node(newInstanceId(), "eu-central-1a", {}, nodePool),
    async addIntroduced(introductionToken, defaultIneligible) {
      const instanceId = newInstanceId();
      const { id } = model.addNode({ instanceId, introductionToken, defaultIneligible });
      return { id: NomadNodeId.parse(id), instanceId, zone: "" };
    },
    async stopServer(seconds) {
      model.servers.kill("server-0.global");
      await clock.advance(seconds);
      model.servers.start("server-0.global");
      await clock.until(() => model.servers.leader !== undefined, 30);
    },
    async restartAgent({ id }) {
      model.stopAgent(id);
      model.startAgent(id);
    },
    async addCopy({ id }, instanceId) {
      const copy = model.startCopy(id, { instanceId });
      await clock.advance(5);
      return async () => model.stopAgent(copy);
    },
    answerChecks: async (jobId) => ({
      port: 8_080,
      close: () => model.setJobFault(jobId, { how: "check", hitsRunning: true }),
    }),
    async hasDirectory(id) {
      const allocation = model.state.allocations.get(id);
      return allocation !== undefined && !model.isCollected(allocation);
    },
    until: untilBy(clock),
    stop: () => face.close(),
  };
}

function newInstanceId(): string {
  return `i-0${randomBytes(8).toString("hex")}`;
}

const NODE_WRITE = `node { policy = "write" }`;
const OPERATOR_READ = `operator { policy = "read" }`;

const RULES: Record<TokenKind, string> = {
  drover: documentedPolicy("nomad-drover"),
  retrying: documentedPolicy("nomad-drover") + documentedPolicy("nomad-retry"),
  everywhere: `${NODE_WRITE}\nnamespace "*" { capabilities = ["read-job"] }`,
  nowhere: NODE_WRITE,
  "not-submitting": `${NODE_WRITE}
${OPERATOR_READ}
namespace "*" { capabilities = ["read-job"] }`,
  submitting: `${NODE_WRITE}
${OPERATOR_READ}
namespace "*" { capabilities = ["read-job"] }
namespace "default" { capabilities = ["read-job", "submit-job"] }`,
  looking: `node { policy = "read" }`,
  keys: documentedPolicy("nomad-rotate"),
  "writing-variables": `namespace "default" {
  variables {
    path "*" {
      capabilities = ["write"]
    }
  }
}`,
  "default-only": `${NODE_WRITE}\nnamespace "default" { policy = "read" }`,
  "not-default": `${NODE_WRITE}
namespace "*" { capabilities = ["read-job"] }
namespace "default" { policy = "deny" }`,
};
const INSTANCES = [
  { instanceId: "i-00000000000abc000", zone: "eu-central-1a" },
  { instanceId: "i-00000000000abc001", zone: "eu-central-1b" },
] as const;

/** One whose agents can be started, too. */
export type OwnCluster = Cluster &
  OwnAgents &
  Pick<RealNomad, "killClient" | "startClient" | "addClient" | "freezeClient">;

/** Starts a Nomad of its own, by default with two clients. */
export async function startOwnCluster(
  bin: string,
  instances: readonly Omit<ContractNode, "id">[] = INSTANCES,
): Promise<OwnCluster> {
  const nomad = await startRealNomad({ bin, clients: instances, gossipKey: FIRST_GOSSIP_KEY });
  const nodes = instances.map((instance, index) => nodeOf(nomad.nodeIds[index], instance));
  const { address, managementToken, killClient, startClient, addClient, stop } = nomad;
  const cluster = realCluster(address, managementToken, atLeastTwo(nodes));
  const gossipKey = FIRST_GOSSIP_KEY;
  const add = async (client: Record<string, unknown>, introductionToken?: string) => {
    const on = { instanceId: newInstanceId(), zone: "eu-central-1a" };
    return nodeOf(await addClient({ ...on, client, introductionToken }), on);
  };
  return {
    ...{ ...cluster, gossipKey, killClient, startClient, addClient, stop },
    addNode: (limits) => add(gcLimits(limits)),
    addNodeTo: (node_pool) => add({ node_pool }),
    addIntroduced: (token, isIneligible) =>
      add(isIneligible ? { default_ineligible: true } : {}, token),
    stopServer: nomad.stopServer,
    freezeClient: nomad.freezeClient,
    addCopy: (node, instanceId) => nomad.addCopy(node.instanceId, { instanceId, zone: node.zone }),
    restartAgent: ({ instanceId }) => nomad.restartAgent(instanceId),
  };
}

/**
 * Uses a Nomad that runs already, and drains its clients.
 * @throws when it has fewer than two ready clients with an EC2 instance id.
 */
export async function useCluster(address: string, token: string): Promise<Cluster> {
  const lookup = { address, managementToken: token };
  const stubs = (await operator(lookup, "GET", "/v1/nodes")) as { ID: string; Status: string }[];
  const found: ContractNode[] = [];
  for (const { ID } of stubs.filter((stub) => stub.Status === "ready")) {
    const { Attributes } = (await operator(lookup, "GET", `/v1/node/${ID}`)) as {
      Attributes: Record<string, string>;
    };
    const instanceId = Attributes[INSTANCE_ID_ATTRIBUTE];
    const zone = Attributes[ZONE_ATTRIBUTE] ?? "";
    if (instanceId) found.push(nodeOf(ID, { instanceId, zone }));
  }
  if (found.length < 2)
    throw new Error(`${address} has ${found.length} ready clients on EC2, not 2`);
  return realCluster(address, token, atLeastTwo(found.slice(0, 2)));
}

function nodeOf(id: string | undefined, on: Omit<ContractNode, "id">): ContractNode {
  return { ...on, id: NomadNodeId.parse(id) };
}

function atLeastTwo([a, b, ...others]: readonly ContractNode[]): Cluster["nodes"] {
  if (a && b) return [a, b, ...others];
  throw new Error("there are fewer than two clients");
}

function realCluster(address: string, managementToken: string, nodes: Cluster["nodes"]): Cluster {
  return {
    address,
    managementToken,
    nodes,
    killClient: undefined,
    addNode: undefined,
    async answerChecks() {
      const server = createServer((socket) => socket.destroy()).unref();
      await once(server.listen(0, "127.0.0.1"), "listening");
      return { port: (server.address() as AddressInfo).port, close: () => server.close() };
    },
    async hasDirectory(id) {
      const headers = { "X-Nomad-Token": managementToken };
      const answer = await fetch(`${address}/v1/client/fs/stat/${id}?path=alloc`, { headers });
      const text = await answer.text();
      if (answer.ok || text.includes("no such file")) return answer.ok;
      throw new Error(`Nomad answered ${answer.status}: ${text}`);
    },
    async createToken(kind) {
      const lookup = { address, managementToken };
      const Name = `drover-contract-${kind}`;
      await operator(lookup, "POST", `/v1/acl/policy/${Name}`, { Name, Rules: RULES[kind] });
      const token = { Name, Type: "client", Policies: [Name], ExpirationTTL: "1h" };
      const made = await operator(lookup, "POST", "/v1/acl/token", token);
      return (made as { SecretID: string }).SecretID;
    },
    async createRotated() {
      const lookup = { address, managementToken };
      const Rules = `node { policy = "read" }`;
      const Name = "drover-contract-rotated";
      await operator(lookup, "POST", `/v1/acl/policy/${Name}`, { Name, Rules });
      const roles = (await operator(lookup, "GET", "/v1/acl/roles")) as { Name: string }[];
      if (!roles.some((role) => role.Name === Name)) {
        await operator(lookup, "POST", "/v1/acl/role", { Name, Policies: [{ Name }] });
      }
      const token = { Name, Type: "client", Policies: [Name], Roles: [{ Name }], Global: true };
      const made = await operator(lookup, "POST", "/v1/acl/token", token);
      return (made as { SecretID: string }).SecretID;
    },
    gossipKey: undefined,
    async promote(jobId) {
      const lookup = { address, managementToken };
      const { ID } = (await operator(lookup, "GET", `/v1/job/${jobId}/deployment`)) as {
        ID: string;
      };
      await operator(lookup, "POST", `/v1/deployment/promote/${ID}`, {
        DeploymentID: ID,
        All: true,
      });
    },
    now: () => new Date(),
    until: untilBy(),
    stop: async () => undefined,
  };
}
