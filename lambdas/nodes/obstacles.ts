import { nodesOf } from "../contracts/config/groups.ts";
import { InstanceId } from "../contracts/ids.ts";
import type { GroupMember, ScalingGroup } from "../engine/ports/aws.ts";
import type { PooledNode } from "../engine/ports/cluster.ts";
import { PortError } from "../engine/ports/index.ts";
import { brokenDrivers } from "./health.ts";
import { hostNamesOf, withoutDomain } from "./node.ts";
import { countFailure, type Pass } from "./pass.ts";

/** If one of these is suspended, Auto Scaling does not replace an instance completely. */
const NEEDED_PROCESSES = ["Launch", "Terminate", "HealthCheck", "ReplaceUnhealthy"];

/**
 * What blocks a voluntary replacement of this node: an outage, or something in its group. Asked again before
 * each action, since it changes.
 * @returns undefined when nothing does.
 */
export async function obstacleTo(pass: Pass): Promise<Obstacle | undefined> {
  return (await outage(pass)) ?? obstacleInGroup(pass);
}

/** What in the node's group blocks its replacement. */
export async function obstacleInGroup(pass: Pass): Promise<Obstacle | undefined> {
  const { ports, record } = pass;
  const group = record.group && (await ports.autoScaling.group(record.group));
  if (!group) return { why: "Auto Scaling does not know the node's group" };
  const suspended = group.suspendedProcesses.filter((name) => NEEDED_PROCESSES.includes(name));
  if (suspended.length > 0) {
    return { why: `group ${group.name} has suspended ${suspended.join(", ")}` };
  }
  if (await ports.autoScaling.isRefreshing(group.name)) {
    return { why: `an instance refresh of group ${group.name} runs` };
  }
  return obstacleAmongMembers(pass, group);
}

// All the instances that the group must have, except this one, have to be in service.
function obstacleAmongMembers({ record }: Pass, group: ScalingGroup): Obstacle | undefined {
  const { members, minSize, name } = group;
  const member = members.find(({ instanceId }) => instanceId === record.nodeId);
  if (member?.protectedFromScaleIn) return { why: "the instance is protected from scale-in" };
  const serving = members.filter(
    ({ instanceId, lifecycleState, healthy }) =>
      instanceId !== record.nodeId && lifecycleState === "InService" && healthy,
  );
  if (serving.length >= minSize - 1) return undefined;
  return {
    why: `group ${name} would have fewer instances in service than it must have`,
    detail: `${serving.length} others are in service, and its minimum is ${minSize}`,
  };
}

/** What blocks a voluntary replacement. */
export interface Obstacle {
  readonly why: string;
  /** Details that change from pass to pass. */
  readonly detail?: string;
  /** For the wait, if other programs have to recognize it. */
  readonly code?: string;
  /** The network or the servers are the cause, not this node. */
  readonly isOutage?: true;
}

/** An outage of the network or the servers: there is no quorum, or too much of the pool is unhealthy. */
export async function outage(pass: Pass): Promise<Obstacle | undefined> {
  return (await serverOutage(pass)) ?? poolOutage(pass);
}

async function serverOutage({ ports }: Pass): Promise<Obstacle | undefined> {
  const servers = await ports.nomad.recentServers();
  const voters = servers.filter(({ voter }) => voter);
  const healthy = voters.filter((server) => server.healthy).length;
  if (!servers.some(({ leader }) => leader)) {
    return { why: "Nomad has no leader: Drover replaces nothing voluntarily", isOutage: true };
  }
  if (healthy * 2 > voters.length) return undefined;
  const detail = `${healthy} of ${voters.length} voters are healthy`;
  return {
    why: "Nomad's servers have no quorum: Drover replaces nothing voluntarily",
    detail,
    isOutage: true,
  };
}

// Like Karpenter's node repair: when many nodes are unhealthy at once, the nodes are not the cause.
async function poolOutage(pass: Pass): Promise<Obstacle | undefined> {
  const pool = pass.node?.nodePool ?? pass.joinPolicy.nodePool;
  const roster = await readRoster(pass, pool, true);
  const failed = [...(await failedAgents(pass))].map(withoutDomain);
  const bad = new Set([...failed, ...(await impaired(pass, roster))]);
  const unhealthy = roster.nodes.filter((node) => {
    // An instance that starts, ends or has ended says nothing about the others.
    if (roster.isPassing(node)) return false;
    // Another group of the pool may do without a driver that Nomad does not detect.
    const isBroken = brokenDrivers(node, pass.joinPolicy.drivers).some(
      (name) => name in node.drivers,
    );
    return bad.has(withoutDomain(node.name)) || node.status !== "ready" || isBroken;
  });
  const count = unhealthy.length + roster.absent;
  const most = nodesOf(pass.policies.heal.breaker.unhealthy, roster.size);
  if (count <= most) return undefined;
  return {
    why: `too much of pool ${pool} is unhealthy at once: it is the network or the servers, not the nodes`,
    detail: `${count} of ${roster.size} nodes, and at most ${most} may be`,
    isOutage: true,
  };
}

// Node names of the instances in service with a failing status check.
async function impaired(pass: Pass, { serving }: Roster): Promise<readonly string[]> {
  const failing = await pass.ports.compute.impaired();
  const names = await agentNames(
    pass,
    [...failing].filter((id) => serving.has(id)),
  );
  return [...names.keys()];
}

// Nodes have the same name in Consul and Nomad. If Consul does not answer, Nomad's view is enough.
async function failedAgents(pass: Pass): Promise<ReadonlySet<string>> {
  try {
    return (await pass.ports.consul?.failed()) ?? new Set();
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    countFailure(error, pass);
    return new Set();
  }
}

/** The nodes and instances of a pool, or of the pool's part in one zone. */
export interface Roster {
  /** One for each machine of the groups; of the whole pool if none has a name by which EC2 knows it. */
  readonly nodes: readonly PooledNode[];
  /** All nodes of the pool: others run there, too, and a machine can have several. */
  readonly listed: readonly PooledNode[];
  /** Whether the node has the name of one of the groups' instances. */
  readonly isNamed: (node: PooledNode) => boolean;
  /** The groups whose instances belong to the pool. */
  readonly groups: readonly ScalingGroup[];
  /** Their instances in service. */
  readonly serving: ReadonlySet<string>;
  /** Their other instances: starting, ending, or in standby. */
  readonly others: ReadonlySet<string>;
  /** How many instances in service have no Nomad node. */
  readonly absent: number;
  /** Whether the node belongs to an instance that is not in service. */
  readonly isPassing: (node: PooledNode) => boolean;
  /** The pool's size when all nodes are there. */
  readonly size: number;
}

/**
 * Whether one of the pool's living nodes may be this instance's, although nothing identifies it: there are more of them
 * than other instances in service. Where nodes have the names of their instances, those do not count that say on which
 * instance they are. Elsewhere nobody could tell whether this node alone is missing, or all of them.
 */
export async function mayHaveUnknownNode(pass: Pass): Promise<boolean> {
  const { nodePool } = pass.joinPolicy;
  const { listed, serving, isPassing, isNamed } = await readRoster(pass, nodePool, false);
  const isLiving = (node: PooledNode) => node.status !== "down" && !isPassing(node);
  const others = serving.size - (serving.has(pass.instanceId) ? 1 : 0);
  if (onePerName(listed).filter(isLiving).length <= others) return false;
  if (!listed.some(isNamed)) return true;
  const anonymous = await pass.ports.nomad.anonymous(nodePool);
  return anonymous.some((node) => isLiving(node) && !isNamed(node));
}

/**
 * Reads the roster of a pool.
 * @param isRecentEnough whether an answer from the cache is good enough.
 * @param zone to read only this part of the pool.
 */
export async function readRoster(
  pass: Pass,
  pool: string,
  isRecentEnough: boolean,
  zone?: string,
): Promise<Roster> {
  const { nomad } = pass.ports;
  const listing = isRecentEnough ? nomad.recentPool(pool, zone) : nomad.pool(pool, zone);
  const [found, groups] = await Promise.all([listing, groupsOf(pass, pool)]);
  const members = groups.flatMap((group) => group.members).filter(isIn(zone));
  const serving = new Set<string>(members.filter(isServing).map(({ instanceId }) => instanceId));
  const ids = members.map(({ instanceId }) => instanceId);
  // Clients without EC2's fingerprint do not know their zone. Their names tell.
  const isBlind = zone !== undefined && found.length < serving.size;
  const all = isBlind ? await (isRecentEnough ? nomad.recentPool(pool) : nomad.pool(pool)) : found;
  const names = await agentNames(pass, ids, all);
  const inZone = new Set(found.map(({ id }) => id));
  const listed = all.filter(({ id, name }) => inZone.has(id) || names.has(withoutDomain(name)));
  const isPassing = (node: PooledNode) => {
    const name = withoutDomain(node.name);
    const id = names.get(name);
    return id ? !serving.has(id) : InstanceId.safeParse(name).success;
  };
  const isNamed = ({ name }: PooledNode) => names.has(withoutDomain(name));
  const named = listed.filter(isNamed);
  const nodes = onePerName(named.length > 0 ? named : listed);
  const there = nodes.filter((node) => !isPassing(node)).length;
  return {
    nodes,
    listed,
    isNamed,
    groups,
    serving,
    others: new Set(ids.filter((id) => !serving.has(id))),
    absent: Math.max(0, serving.size - there),
    isPassing,
    size: Math.max(nodes.length, serving.size),
  };
}

/** One node for each name, a ready one if there is one: whoever controls a machine can start more clients on it. */
function onePerName(nodes: readonly PooledNode[]): PooledNode[] {
  const found = new Map<string, PooledNode>();
  for (const node of nodes) {
    const name = withoutDomain(node.name);
    if (found.get(name)?.status !== "ready") found.set(name, node);
  }
  return [...found.values()];
}

/**
 * The node names that these instances may have.
 * @param listed the nodes that there are. An agent that could not reach EC2's metadata at its start bears the name of
 *   its host, so EC2 is asked about instances that no node is named after if there are nodes of other names.
 */
async function agentNames(
  { config, ports }: Pass,
  ids: readonly InstanceId[],
  listed: readonly PooledNode[] = [],
): Promise<Map<string, InstanceId>> {
  const names = new Map<string, InstanceId>(ids.map((id) => [id, id]));
  const found = new Set(listed.map(({ name }) => name));
  const hasOthers = listed.some(({ name }) => !names.has(name));
  const isByHost = config.nodeNames === "host-name";
  const open = isByHost ? ids : hasOthers ? ids.filter((id) => !found.has(id)) : [];
  for (const instance of await Promise.all(open.map((id) => ports.compute.instance(id)))) {
    for (const name of hostNamesOf(instance)) if (instance) names.set(name, instance.id);
  }
  return names;
}

export function isServing({ lifecycleState }: GroupMember): boolean {
  return lifecycleState === "InService";
}

/** Makes a filter for a zone, or for all zones. */
export function isIn(zone: string | undefined): (member: GroupMember) => boolean {
  return (member) => zone === undefined || member.zone === zone;
}

async function groupsOf({ ports, config, record }: Pass, pool: string): Promise<ScalingGroup[]> {
  const configured = config.groups.filter(({ join }) => join.nodePool === pool);
  const names = new Set(configured.map(({ name }) => name));
  if (record.group) names.add(record.group);
  const found = await Promise.all([...names].map((name) => ports.autoScaling.group(name)));
  return found.filter((group) => group !== undefined);
}
