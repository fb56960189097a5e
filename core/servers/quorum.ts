import type { GroupMember, Instance, ScalingGroup } from "../cluster/ports/aws.ts";
import type { Ports } from "../cluster/ports/index.ts";
import type {
  AgentState,
  RaftPeer,
  ServerAgent,
  ServerDnsRecords,
} from "../cluster/ports/servers.ts";
import type { Config } from "../contracts/config/index.ts";
import type { InstanceId } from "../contracts/ids.ts";
import { isLaunching, isTerminating, lifecycleOf } from "../contracts/lifecycle.ts";
import { OUTAGES, type Outage } from "../contracts/server-outage.ts";
import { PRODUCTS, type Product, TITLES } from "../contracts/stored/snapshots.ts";
import type { Versions } from "../contracts/versions.ts";
import { PortError } from "../engine/ports/index.ts";
import { ifUnreadable } from "../engine/stored.ts";
import type { NodeRecord } from "../nodes/record.ts";

/** An instance of the servers' Auto Scaling group that EC2 has not terminated. */
export interface Server extends GroupMember {
  /** Undefined unless the instance is running. */
  readonly address: string | undefined;
  readonly agents: Readonly<Record<Product, AgentState>>;
  /** The server has been in service, so its disk holds the cluster's data. */
  readonly hasData: boolean;
  /** The versions that the instance was launched to install. */
  readonly versions?: Versions | undefined;
}

/** One product's raft cluster, and the agent through which it was read. */
export interface Raft {
  readonly product: Product;
  readonly peers: readonly RaftPeer[];
  readonly agent: ServerAgent;
}

/** Why a product's raft cluster can't be read. */
interface ReadError {
  readonly product: Product;
  readonly why: string;
  /** Missing if an agent works, and only Drover's request has failed. */
  readonly outage?: Outage;
}

/** The servers as Auto Scaling, EC2, their own agents and the three leaders see them at one moment. */
export interface Quorum {
  /** The desired number of servers. 0 while their stack is being deleted. */
  readonly wanted: number;
  /** The versions that the group's new instances install. */
  readonly launches?: Versions | undefined;
  /** Includes terminated instances, which Auto Scaling lists for a while. */
  readonly members: readonly GroupMember[];
  readonly servers: readonly Server[];
  readonly rafts: readonly Raft[];
  /** Why a product is missing from `rafts`. */
  readonly readErrors: Readonly<Partial<Record<Product, ReadError>>>;
  /** The first reason in `readErrors`. */
  readonly unread: string | undefined;
}

/** The source of the servers' instances and addresses. */
export interface Picture {
  group(): Promise<Pick<ScalingGroup, "members" | "desiredCapacity" | "versions"> | undefined>;
  instance(
    id: InstanceId,
  ): Promise<Pick<Instance, "state" | "privateIpAddress" | "versions"> | undefined>;
}

/** Reads the state of all servers. @throws {PortError} when AWS does not answer. */
export async function readQuorum(
  ports: Ports,
  config: Config,
  inventory: Picture = { group: ports.servers.group, instance: ports.compute.instance },
): Promise<Quorum> {
  const { members = [], desiredCapacity = 0, versions } = (await inventory.group()) ?? {};
  const found = await Promise.all(members.map((each) => readServer(each, inventory, ports)));
  const servers = found.flat();
  const read = await Promise.all(PRODUCTS.map((product) => readRaft(product, servers, ports)));
  const errors = read.filter((each) => "why" in each);
  return {
    wanted: Math.min(desiredCapacity, config.cluster?.servers.count ?? desiredCapacity),
    launches: versions,
    members,
    servers,
    rafts: read.filter((each) => "peers" in each),
    readErrors: Object.fromEntries(errors.map((each) => [each.product, each])),
    unread: errors[0]?.why,
  };
}

async function readServer(
  member: GroupMember,
  inventory: Picture,
  ports: Ports,
): Promise<Server[]> {
  const { instanceId } = member;
  const instance = await inventory.instance(instanceId);
  if (isGone(instance, member)) return [];
  const address = (instance?.state === "running" && instance.privateIpAddress) || undefined;
  const ask = async (product: Product) =>
    address ? ports.servers.agent(product, address).state() : "silent";
  const [consul, nomad, vault] = await Promise.all([ask("consul"), ask("nomad"), ask("vault")]);
  const hasData = isTerminating(member)
    ? mayHaveServed(await ports.nodes.get(instanceId).catch(ifUnreadable(undefined)))
    : !isLaunching(member);
  return [
    { ...member, address, agents: { consul, nomad, vault }, hasData, versions: instance?.versions },
  ];
}

/** Whether a terminating server has ever been in service. If the record does not tell, assumes that it has. */
function mayHaveServed(record: NodeRecord | undefined): boolean {
  if (isAbandoned(record)) return false;
  if (record?.flow !== "join-server") return true;
  const wasPending = lifecycleOf(record.progress.lifecycle?.state).stage === "launching";
  return !wasPending || record.intents.some(({ hook }) => hook?.over);
}

/** A server may be cut off from the leader without knowing it, so a second is asked. A pass has no time to ask all. */
const MAX_SERVERS_QUERIED = 2;

async function readRaft(
  product: Product,
  servers: readonly Server[],
  ports: Ports,
): Promise<Raft | ReadError> {
  const working = trusted(servers).filter(({ agents }) => agents[product] === "works");
  const addresses = working
    .toSorted((a, b) => Number(isTerminating(a)) - Number(isTerminating(b)))
    .flatMap(({ address }) => address ?? []);
  let why: string | undefined;
  for (const address of addresses.slice(0, MAX_SERVERS_QUERIED)) {
    const agent = ports.servers.agent(product, address);
    try {
      return { product, agent, peers: await agent.peers() };
    } catch (error) {
      if (!(error instanceof PortError)) throw error;
      why = `${TITLES[product]} does not list its raft peers: ${error.message}`;
    }
  }
  if (why) return { product, why };
  const outage = await readOutage(product, trusted(servers), ports);
  return { product, outage, why: `${TITLES[product]} ${OUTAGES[outage]}` };
}

/** Why none of a product's agents works. */
async function readOutage(
  product: Product,
  servers: readonly Server[],
  ports: Ports,
): Promise<Outage> {
  if (servers.every(({ agents }) => agents[product] === "silent")) return "no-answer";
  // A new server's Vault is sealed until it has joined.
  const vaults = servers.filter(({ hasData }) => hasData && product === "vault");
  const seals = await Promise.all(vaults.map((server) => hasSealedVault(server, ports)));
  return seals.includes(true) ? "sealed" : "no-leader";
}

export async function hasSealedVault({ address, agents }: Server, ports: Ports): Promise<boolean> {
  if (!address || agents.vault !== "waits") return false;
  return !(await ports.servers.agent("vault", address).haMode());
}

/** The servers that hold data. If none does (first start, total loss), the new servers represent the cluster. */
function trusted(servers: readonly Server[]): readonly Server[] {
  const withData = servers.filter(({ hasData }) => hasData);
  return withData.length > 0 ? withData : servers.filter((each) => !isTerminating(each));
}

/** Whether an instance will never run again. A stopped instance can restart, and EC2 may not list a new instance yet. */
export function isGone(
  instance: Pick<Instance, "state"> | undefined,
  member: GroupMember | undefined,
): boolean {
  if (!instance) return !member || isTerminating(member);
  return instance.state === "shutting-down" || instance.state === "terminated";
}

/** Whether join-server has abandoned the server, after making sure that no quorum needs it. */
export function isAbandoned(record: NodeRecord | undefined): boolean {
  return record?.progress.join?.verdict?.abandon === true || record?.after?.outcome === "abandoned";
}

/** The server of a cluster of one, unless its replacement is in service already. */
export function onlyServer({ wanted, servers }: Quorum): Server | undefined {
  const [only, second] = servers.filter(({ hasData }) => hasData);
  return wanted === 1 && !second ? only : undefined;
}

/** A server's entry in a raft cluster. */
export function peerOf({ peers }: Raft, id: string): RaftPeer | undefined {
  return peers.find(({ name }) => name === id);
}

/** Why a server is not a healthy voter in all of `rafts`. Autopilot detects failures late, so the agent must respond too. */
export function checkHealthyVoter(server: Server, rafts: readonly Raft[]): string | undefined {
  for (const raft of rafts) {
    const title = TITLES[raft.product];
    const peer = peerOf(raft, server.instanceId);
    if (!peer && server.agents[raft.product] !== "silent")
      return `its ${title} has not joined the raft cluster`;
    const why = checkAgentServing(server, raft.product);
    if (why || !peer) return why;
    if (!peer.voter) return `it is not a voter in ${title} yet`;
    if (!peer.healthy) return `${title} reports the server as unhealthy`;
  }
  return undefined;
}

/** Why an agent can't serve requests, judged by the agent's own response. */
export function checkAgentServing({ agents }: Server, product: Product): string | undefined {
  const agent = `its ${TITLES[product]}`;
  if (agents[product] === "works") return undefined;
  if (agents[product] === "silent") return `${agent} does not answer`;
  return product === "vault" ? `${agent} can't serve requests` : `${agent} knows no leader`;
}

/** The servers that have passed their launch hook and are healthy voters in Consul, Nomad and Vault. */
export function healthyServers({ servers, rafts, unread }: Quorum): Server[] {
  if (unread) return [];
  return servers.filter(
    (each) =>
      each.hasData &&
      (!isTerminating(each) || lifecycleOf(each.lifecycleState).hooks !== "passed") &&
      !checkHealthyVoter(each, rafts),
  );
}

/**
 * Says which product would lose its quorum without the server.
 * @param how a server that `leaves` no longer counts as a voter. A server that `dies` still counts, even if it is no voter
 *   yet, because autopilot can promote it at any moment.
 */
export function whyNeeded(quorum: Quorum, id: string, how: "leaves" | "dies"): string | undefined {
  const endangered = quorum.rafts.find((raft) => !hasMajority(quorum, raft, id, how));
  return quorum.unread ?? (endangered && `${TITLES[endangered.product]} would lose its quorum`);
}

/**
 * The failed Vault voters on terminating servers, if they are all that keeps server `id` from leaving. Each raises the quorum
 * size without voting. The autopilots of Consul and Nomad remove such peers by themselves.
 */
export function blockingVaultPeers(quorum: Quorum, id: string): RaftPeer[] {
  const vault = quorum.rafts.find(({ product }) => product === "vault");
  if (!vault) return [];
  const failed = quorum.servers
    .filter(
      (each) => each.instanceId !== id && isTerminating(each) && checkHealthyVoter(each, [vault]),
    )
    .flatMap(({ instanceId }) => peerOf(vault, instanceId) ?? []);
  const rafts = quorum.rafts.map((raft) => ({
    ...raft,
    peers: raft.peers.filter((peer) => !failed.includes(peer)),
  }));
  return whyNeeded({ ...quorum, rafts }, id, "leaves") ? [] : failed.filter(({ voter }) => voter);
}

/** Whether an agent can be restarted safely. An agent that Drover can't reach may still cast a vote that the quorum needs. */
export function mayRestart(quorum: Quorum, raft: Raft, id: string): boolean {
  const peer = peerOf(raft, id);
  return !(peer?.voter && peer.healthy) || hasMajority(quorum, raft, id, "dies");
}

/** Whether the other healthy voters are a majority. */
function hasMajority({ servers }: Quorum, raft: Raft, id: string, how: "leaves" | "dies"): boolean {
  const voters = raft.peers.filter(({ name, voter }) => (name === id ? how === "dies" : voter));
  const others = servers.filter(
    (each) => each.instanceId !== id && !checkHealthyVoter(each, [raft]),
  );
  return others.length > voters.length / 2;
}

/** A DNS record to add or to remove. */
interface DnsRecordChange {
  readonly id: string;
  readonly isAdded: boolean;
  make(): Promise<void>;
}

/** The record changes that make the servers' DNS name resolve to the working servers. */
export async function dnsRecordChanges(
  quorum: Quorum,
  name: ServerDnsRecords,
): Promise<DnsRecordChange[]> {
  const wanted = serversForDns(quorum);
  const listed = [...(await name.list()).keys()];
  const added = wanted.flatMap(({ instanceId: id, address }) =>
    address && !listed.includes(id)
      ? [{ id, isAdded: true, make: () => name.add(id, address) }]
      : [],
  );
  const removed = listed.filter((id) => !wanted.some(({ instanceId }) => instanceId === id));
  return [...added, ...removed.map((id) => ({ id, isAdded: false, make: () => name.remove(id) }))];
}

function serversForDns({ servers, wanted }: Quorum): readonly Server[] {
  if (wanted === 0) return [];
  const running = trusted(servers).filter(({ address }) => address);
  // The servers with the most working agents stay in DNS, even if none is fully healthy: a Vault outage must not hide
  // Nomad. Servers without data all score 0, so all new servers are listed, which first-start needs.
  const score = ({ agents, hasData }: Server) =>
    PRODUCTS.filter((product) => hasData && agents[product] === "works").length;
  const best = running.filter((each) => score(each) === Math.max(...running.map(score)));
  const staying = best.filter((each) => !isTerminating(each));
  return staying.length > 0 ? staying : best;
}
