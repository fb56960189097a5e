import type { InstanceId } from "../contracts/ids.ts";
import { isInService } from "../contracts/lifecycle.ts";
import type { GroupMember, ScalingGroup } from "../engine/ports/aws.ts";
import type { PooledNode } from "../engine/ports/cluster.ts";
import type { Pass } from "../nodes/pass.ts";
import { type HostIndex, indexHosts, instanceOf, withoutDomain } from "./identity.ts";

/** The nodes and instances of a pool, or of the pool's part in one zone. */
export interface Roster {
  readonly zone: string | undefined;
  /** One for each machine of the groups; of the whole pool if none has a name by which EC2 knows it. */
  readonly nodes: readonly PooledNode[];
  /** All nodes of the pool: others run there, too, and a machine can have several. */
  readonly listed: readonly PooledNode[];
  /** The instance of the groups whose name the node has. */
  readonly instanceOf: (node: PooledNode) => InstanceId | undefined;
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
  const { listed, serving, isPassing, instanceOf } = await readRoster(pass, nodePool, false);
  const isLiving = (node: PooledNode) => node.status !== "down" && !isPassing(node);
  const others = serving.size - (serving.has(pass.instanceId) ? 1 : 0);
  if (onePerName(listed).filter(isLiving).length <= others) return false;
  if (!listed.some(instanceOf)) return true;
  const anonymous = await pass.ports.nomad.anonymous(nodePool);
  return anonymous.some((node) => isLiving(node) && !instanceOf(node));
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
  // Clients without EC2's fingerprint do not know their zone. Their names tell.
  const isBlind = zone !== undefined && found.length < members.filter(isInService).length;
  const all = isBlind ? await (isRecentEnough ? nomad.recentPool(pool) : nomad.pool(pool)) : found;
  const ids = members.map(({ instanceId }) => instanceId);
  const names = await agentNames(pass, ids, all);
  const inZone = new Set(found.map(({ id }) => id));
  const listed = all.filter(({ id, name }) => inZone.has(id) || names.has(withoutDomain(name)));
  return rosterOf(listed, groups, names, zone);
}

/**
 * Matches the nodes of a pool with the instances of its groups.
 */
export function rosterOf(
  listed: readonly PooledNode[],
  groups: readonly ScalingGroup[],
  hosts: HostIndex,
  zone?: string,
): Roster {
  const members = groups.flatMap((group) => group.members).filter(isIn(zone));
  const serving = new Set<string>(members.filter(isInService).map(({ instanceId }) => instanceId));
  const ids = new Map<string | undefined, InstanceId>(
    members.map(({ instanceId: id }) => [id, id]),
  );
  // By name alone: the budget also counts nodes that are down, whose address may have been reused.
  const memberOf = ({ name }: PooledNode): InstanceId | undefined =>
    ids.get(instanceOf({ name }, hosts));
  const isPassing = ({ name }: PooledNode): boolean => {
    const id = instanceOf({ name }, hosts);
    return id !== undefined && !serving.has(id);
  };
  const named = listed.filter(memberOf);
  const nodes = onePerName(named.length > 0 ? named : listed);
  const there = nodes.filter((node) => !isPassing(node)).length;
  return {
    zone,
    nodes,
    listed,
    instanceOf: memberOf,
    groups,
    serving,
    others: new Set(members.map(({ instanceId }) => instanceId).filter((id) => !serving.has(id))),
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
export async function agentNames(
  { config, ports }: Pass,
  ids: readonly InstanceId[],
  listed: readonly PooledNode[] = [],
): Promise<HostIndex> {
  const known = new Set<string>(ids);
  const found = new Set(listed.map(({ name }) => name));
  const hasOthers = listed.some(({ name }) => !known.has(name));
  const isByHost = config.nodeNames === "host-name";
  const open = isByHost ? ids : hasOthers ? ids.filter((id) => !found.has(id)) : [];
  const instances = await Promise.all(open.map((id) => ports.compute.instance(id)));
  return indexHosts([...ids.map((id) => ({ id })), ...instances.flatMap((each) => each ?? [])]);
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
