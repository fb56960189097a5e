import { withoutStandby } from "../contracts/config/volumes.ts";
import { type InstanceId, isHybrid } from "../contracts/ids.ts";
import { isInService, isLaunching } from "../contracts/lifecycle.ts";
import { type HostIndex, indexHosts, withoutDomain } from "./identity.ts";
import type { ScalingGroup } from "./ports/aws.ts";
import type { PooledNode } from "./ports/cluster.ts";
import { isIn, onePerName, type Roster, rosterOf } from "./roster.ts";
import type { Subject } from "./subject.ts";

/**
 * Reads the roster of a pool.
 * @param allowCached whether a cached list of nodes is good enough.
 * @param zone to read only this part of the pool.
 */
export async function readRoster(
  subject: Subject,
  pool: string,
  allowCached: boolean,
  zone?: string,
): Promise<Roster> {
  const { nomad } = subject.ports;
  const listing = allowCached ? nomad.recentPool(pool, zone) : nomad.pool(pool, zone);
  const [found, groups] = await Promise.all([listing, groupsOf(subject, pool)]);
  const members = groups.flatMap((group) => group.members).filter(isIn(zone));
  // Clients without EC2's fingerprint do not know their zone, so they are matched to the zone's instances by name.
  const mayLackZones = zone !== undefined && found.length < members.filter(isInService).length;
  const all = mayLackZones
    ? await (allowCached ? nomad.recentPool(pool) : nomad.pool(pool))
    : found;
  const ids = members.map(({ instanceId }) => instanceId);
  const names = await agentNames(subject, ids, all);
  const inZone = new Set(found.map(({ id }) => id));
  const listed = all.filter(({ id, name }) => inZone.has(id) || names.has(withoutDomain(name)));
  return rosterOf(listed, groups, names, zone);
}

/**
 * A pool's part at one site, or in AWS. The disruption budget and the circuit breaker count each part separately, because a
 * site that has lost its network link says nothing about the nodes in AWS.
 */
export interface Location {
  /** Such as `pool web`, or `pool web in AWS` if a site shares it. */
  readonly name: string;
  readonly roster: Roster;
  readonly has: (nodeId: string) => boolean;
}

/** The part of the pool to which the subject's node belongs. @param whole the roster of the whole pool. */
export function locationIn(whole: Roster, pool: string, { config, group }: Subject): Location {
  const siteOf = (groupName: string | undefined): string | undefined =>
    config.groups.find(({ name, site }) => site && name === groupName)?.join.datacenter;
  const site = siteOf(group);
  const groups = whole.groups.filter(({ name }) => siteOf(name) === site);
  if (groups.length === whole.groups.length)
    return { name: `pool ${pool}`, roster: whole, has: () => true };
  const members = new Set<string>(groups.flatMap((each) => each.members).map((m) => m.instanceId));
  const has = (id: string): boolean => (site ? members.has(id) : !isHybrid(id));
  return { name: `pool ${pool} in ${site ?? "AWS"}`, roster: whole.only(groups, has), has };
}

/**
 * Whether an unidentified Nomad node could belong to this instance. That requires more live nodes in the pool than other
 * in-service instances. If no node can be matched to an instance, assume that it could: one missing node then looks the same
 * as all of them missing. Otherwise there has to be a live node that names no instance.
 */
export async function mayHaveUnknownNode(subject: Subject): Promise<boolean> {
  const { nodePool } = subject.policies.join;
  const { roster } = locationIn(await readRoster(subject, nodePool, false), nodePool, subject);
  const { listed, serving, isInTransition, instanceOf } = roster;
  const isLive = (node: PooledNode) => node.status !== "down" && !isInTransition(node);
  const others = serving.size - (serving.has(subject.instanceId) ? 1 : 0);
  if (onePerName(listed).filter(isLive).length <= others) return false;
  if (!listed.some(instanceOf)) return true;
  const anonymous = await subject.ports.nomad.anonymous(nodePool);
  return anonymous.some((node) => isLive(node) && !instanceOf(node));
}

/**
 * The node names that these instances may have.
 * @param listed the registered nodes. An agent that could not reach EC2's metadata at startup is named after its host. So if
 *   some nodes are not named after these instances, EC2 is asked for the host names of the unmatched instances.
 */
export async function agentNames(
  { config, ports }: Subject,
  ids: readonly InstanceId[],
  listed: readonly PooledNode[] = [],
): Promise<HostIndex> {
  const known = new Set<string>(ids);
  const found = new Set(listed.map(({ name }) => name));
  const hasUnmatchedNodes = listed.some(({ name }) => !known.has(name));
  const isByHost = config.nodeNames === "host-name";
  const toLookUp = isByHost ? ids : hasUnmatchedNodes ? ids.filter((id) => !found.has(id)) : [];
  const instances = await Promise.all(toLookUp.map((id) => ports.compute.instance(id)));
  return indexHosts([...ids.map((id) => ({ id })), ...instances.flatMap((each) => each ?? [])]);
}

async function groupsOf(
  { ports, config, group: ownGroup }: Subject,
  pool: string,
): Promise<ScalingGroup[]> {
  const configured = config.groups.filter(({ join }) => join.nodePool === pool);
  const names = new Set(configured.map(({ name }) => name));
  if (ownGroup) names.add(ownGroup);
  const found = await Promise.all([...names].map((name) => ports.autoScaling.group(name)));
  return found
    .filter((group) => group !== undefined)
    .map((group) => {
      const desiredCapacity = withoutStandby(config, group.name, group.desiredCapacity);
      if (desiredCapacity === group.desiredCapacity) return group;
      return {
        ...group,
        desiredCapacity,
        members: group.members.filter((each) => !isLaunching(each)),
      };
    });
}
