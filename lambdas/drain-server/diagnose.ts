import type { InstanceStatus } from "../../core/cluster/ports/aws.ts";
import type { Ports } from "../../core/cluster/ports/index.ts";
import type { ServerHealth } from "../../core/contracts/stored/server-health.ts";
import { PRODUCTS, type Product } from "../../core/contracts/stored/snapshots.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { isFull } from "../../core/health/signs.ts";
import {
  checkAgentServing,
  checkHealthyVoter,
  hasSealedVault,
  mayRestart,
  onlyServer,
  peerOf,
  type Quorum,
  type Server,
} from "../../core/servers/quorum.ts";
import { type ClientVersions, versionsOn } from "../../core/servers/versions.ts";

/** What is wrong with a server. */
export interface Fault {
  readonly verdict: "impaired" | "disk-full" | "retirement" | "agent-failed" | "unstable";
  readonly why: string;
}

export interface Diagnosis {
  /** A fault of the machine takes precedence over a fault of its agents. */
  readonly fault: Fault | undefined;
  /** The error of a source that could not be read. If it is set, the absence of a fault does not prove health. */
  readonly unread: string | undefined;
}

/** Reads the machine's status from EC2 and its disk from Consul, and checks its agents against the three leaders' view. */
export async function diagnose(server: Server, quorum: Quorum, ports: Ports): Promise<Diagnosis> {
  const { instanceId, address, agents } = server;
  let { unread } = quorum;
  const note = (error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    unread ??= error.message;
    return undefined;
  };
  const [status, disk, isWedged] = await Promise.all([
    ports.compute.status(instanceId).catch(note),
    address && agents.consul !== "silent"
      ? ports.servers.agent("consul", address).disk().catch(note)
      : undefined,
    hasWedgedVault(server, quorum, ports),
  ]);
  const failing = quorum.rafts.filter((raft) => checkHealthyVoter(server, [raft]));
  const hung = (await hungAgents(server, quorum, ports)).map((product) =>
    checkAgentServing(server, product),
  );
  const found: readonly [Fault["verdict"], string | false | undefined][] = [
    ["impaired", status && describeFailedStatusCheck(status)],
    ["disk-full", disk && isFull(disk) && `its disk is full (${disk.freeMegabytes} MB free)`],
    ["retirement", status && describeScheduledEvent(status)],
    ["agent-failed", isWedged && "its Vault is the active one, and can't serve requests"],
    ["agent-failed", failing.map((raft) => checkHealthyVoter(server, [raft])).join(", ")],
    ["agent-failed", hung.join(", ")],
  ];
  const [fault] = found.flatMap(([verdict, why]) => (why ? [{ verdict, why }] : []));
  return { fault, unread };
}

/** The server's failing agents that can be restarted without endangering a quorum. */
export async function restartableAgents(
  server: Server,
  quorum: Quorum,
  ports: Ports,
): Promise<Product[]> {
  const failing = quorum.rafts
    .filter(
      (raft) => checkHealthyVoter(server, [raft]) && mayRestart(quorum, raft, server.instanceId),
    )
    .map(({ product }) => product);
  if (await hasWedgedVault(server, quorum, ports)) failing.push("vault");
  return [...failing, ...(await hungAgents(server, quorum, ports))];
}

/**
 * The failing agents of a single-server cluster. No leader exists to confirm their fault, so at least one agent has to
 * respond. If none does, the fault is in the machine or the network, or an operator has stopped all agents.
 */
async function hungAgents(server: Server, quorum: Quorum, ports: Ports): Promise<Product[]> {
  const isUnreachable = Object.values(server.agents).every((state) => state === "silent");
  if (server !== onlyServer(quorum) || isUnreachable) return [];
  // A restart would unseal a Vault that an operator has sealed in an emergency.
  const isSealed = await hasSealedVault(server, ports);
  return PRODUCTS.filter(
    (product) => checkAgentServing(server, product) && !(product === "vault" && isSealed),
  );
}

/**
 * Whether this server's Vault is active while no Vault serves requests, and enough standbys are unsealed to elect a new
 * leader. Standbys forward requests to the active Vault, so they all fail with it, and autopilot can't be read.
 */
async function hasWedgedVault(server: Server, quorum: Quorum, ports: Ports): Promise<boolean> {
  const voters = quorum.servers.filter(({ hasData }) => hasData);
  if (voters.some(({ agents }) => agents.vault === "works")) return false;
  const modeOf = async ({ address }: Server) =>
    address && ports.servers.agent("vault", address).haMode();
  if ((await modeOf(server)) !== "active") return false;
  const modes = await Promise.all(voters.filter((each) => each !== server).map(modeOf));
  const standbys = modes.filter((mode) => mode === "standby");
  return standbys.length > Math.max(quorum.wanted, voters.length) / 2;
}

export function describeFailedStatusCheck({
  system,
  instance,
  attachedEbs,
}: InstanceStatus): string | undefined {
  const checks = Object.entries({ system, instance, "attached EBS": attachedEbs });
  const [name] = checks.find(([, status]) => status === "impaired") ?? [];
  return name && `EC2's ${name} status check fails`;
}

/** Auto Scaling replaces an instance for any scheduled event, even a reboot. Drover acts first, one server at a time. */
function describeScheduledEvent({ scheduled: [event] }: InstanceStatus): string | undefined {
  return event && `AWS has scheduled its ${event.code} for ${formatTime(event.notBefore)}`;
}

/**
 * What the CLI and the console show of the servers.
 * @param faults by instance id.
 * @param isConfirmed EC2 and Auto Scaling have answered, so a server that is missing is gone.
 */
export function healthOf(
  quorum: Quorum,
  faults: ReadonlyMap<string, Fault>,
  at: Date,
  isConfirmed: boolean,
  clients: ClientVersions,
): ServerHealth {
  const raftOf = (product: Product) => quorum.rafts.find((raft) => raft.product === product);
  const agentOf = (server: Server, product: Product) => {
    const raft = raftOf(product);
    const peer = raft && peerOf(raft, server.instanceId);
    const role = peer && (peer.leader ? "leader" : peer.voter ? "voter" : "non-voter");
    const problem = raft ? checkHealthyVoter(server, [raft]) : checkAgentServing(server, product);
    const version = versionsOn(server, quorum)[product];
    return { role, problem, version, answers: server.agents[product] !== "silent" } as const;
  };
  const servers = quorum.servers.map((server) => {
    const { instanceId, lifecycleState, address } = server;
    const fault = faults.get(instanceId);
    const ofMachine = fault?.verdict === "agent-failed" ? undefined : fault?.why;
    const agents = {
      consul: agentOf(server, "consul"),
      vault: agentOf(server, "vault"),
      nomad: agentOf(server, "nomad"),
    };
    const problem = address ? ofMachine : "the instance is not running";
    return {
      instanceId,
      lifecycleState,
      address,
      problem,
      agents,
      ...(isConfirmed && { hasData: server.hasData }),
    };
  });
  const products = PRODUCTS.map((product) => {
    const { peers = [] } = raftOf(product) ?? {};
    return {
      product,
      healthy: servers.filter(({ agents: { [product]: own } }) => own.role && !own.problem).length,
      voters: peers.filter(({ voter }) => voter).length,
      leader: peers.find(({ leader }) => leader)?.name,
      why: quorum.readErrors[product]?.why,
      outage: quorum.readErrors[product]?.outage,
      clientVersions: clients.get(product),
    };
  });
  return { at, wanted: quorum.wanted, products, servers };
}
