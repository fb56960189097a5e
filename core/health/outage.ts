import { withoutDomain } from "../cluster/identity.ts";
import type { ScalingGroup } from "../cluster/ports/aws.ts";
import type { PooledNode } from "../cluster/ports/cluster.ts";
import type { Roster } from "../cluster/roster.ts";
import { nodesOf } from "../contracts/config/groups.ts";
import type { InstanceId, NodeId } from "../contracts/ids.ts";
import { isInService, isLaunching } from "../contracts/lifecycle.ts";
import { hasFailedToJoin } from "../contracts/stored/node-item.ts";
import { ifUnreadable } from "../engine/stored.ts";
import { conditionsOf } from "../health/conditions.ts";
import { type Signs, signsInNomad, signsOfChecks } from "../health/signs.ts";
import { orUnread, type Pass } from "./pass.ts";
import { agentNames, locationIn, readRoster } from "./roster.ts";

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
    (each) => each.instanceId !== record.nodeId && isInService(each) && each.healthy,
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
  /** The outage is only inferred from the number of unhealthy nodes, so a trial can refute it. */
  readonly inferred?: {
    /** The zone of the unhealthy nodes, if all are in one. */
    readonly zone: string | undefined;
    /** A new instance of the node's group that has not joined. */
    readonly probe: InstanceId | undefined;
  };
}

/** An outage of the network or the servers: there is no quorum, or too much of the pool is unhealthy. */
export async function outage(pass: Pass): Promise<Obstacle | undefined> {
  const [ofServers, ofPool] = await Promise.all([serverOutage(pass), poolOutage(pass)]);
  return ofServers ?? ofPool;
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
  const isRepair = pass.record.intents.some(({ reason }) => reason === "replace");
  if (isRepair && pass.healing.isLetThrough) return undefined;
  const pool = pass.node?.nodePool ?? pass.joinPolicy.nodePool;
  const { name: where, roster } = locationIn(await readRoster(pass, pool, true), pool, pass);
  const signsOf = await readSigns(pass, roster);
  // An instance that starts, ends or has ended says nothing about the others.
  const unhealthy = roster.nodes.filter(
    (node) =>
      !roster.isPassing(node) && conditionsOf(signsOf(node)).some((each) => each.countsForBreaker),
  );
  const all = unhealthy.length + roster.absent;
  const most = nodesOf(pass.policies.heal.breaker.unhealthy, roster.size);
  const unjoined = all > most ? await findUnjoined(pass, roster, unhealthy) : [];
  const count = all - unjoined.length;
  const others = roster.nodes.filter((node) => !unhealthy.includes(node));
  // Where no node works and new ones don't join, a replacement would only end the last tasks.
  const isCutOff = count > 0 && unjoined.length > 0 && others.every(roster.isPassing);
  if (count <= most && !isCutOff) return undefined;
  const healthy = others.map(roster.instanceOf);
  const members = roster.groups.flatMap((group) => group.members);
  const failed = members.filter(
    (each) => isInService(each) && ![...healthy, ...unjoined].includes(each.instanceId),
  );
  const [zone, ...otherZones] = new Set(failed.map((each) => each.zone));
  const probe = roster.groups
    .find(({ name }) => name === pass.record.group)
    ?.members.find((each) => isLaunching(each) || unjoined.includes(each.instanceId));
  return {
    why: `too much of ${where} is unhealthy at once: it is the network or the servers, not the nodes`,
    detail: `${count > most ? count : all} of ${roster.size} nodes, and at most ${most} may be`,
    isOutage: true,
    inferred: { zone: otherZones.length === 0 ? zone : undefined, probe: probe?.instanceId },
  };
}

/** What the lists of Nomad, Consul and EC2 show of each node. If Consul does not answer, the others are enough. */
async function readSigns(
  pass: Pass,
  roster: Roster,
): Promise<(node: PooledNode) => Partial<Signs>> {
  const { consul } = pass.ports;
  const { checks = [] } = pass.policies.heal;
  const failed = [...((consul && (await orUnread(pass, consul.failed()))) ?? [])].map(
    withoutDomain,
  );
  const critical = (consul && checks.length > 0 && (await orUnread(pass, consul.critical()))) || [];
  const checksOf = new Map([...critical].map(([name, all]) => [withoutDomain(name), all]));
  const failing = await impaired(pass, roster);
  return (node) => {
    // Nodes have the same name in Consul and Nomad.
    const name = withoutDomain(node.name);
    // Another group of the pool may do without a driver that Nomad does not detect.
    const needed = pass.joinPolicy.drivers?.filter((driver) => driver in node.drivers);
    return {
      ...signsInNomad(node, needed),
      ...signsOfChecks(checksOf.get(name) ?? [], checks),
      ...(failed.includes(name) && { consul: "failed" }),
      ...(failing.includes(name) && { instance: "impaired" }),
    };
  };
}

/** Each instance costs a request. */
const MAX_UNJOINED = 50;

/** An instance that never joined has its own breaker, and says nothing about the nodes that did join. */
async function findUnjoined(
  { ports }: Pass,
  roster: Roster,
  unhealthy: Roster["nodes"],
): Promise<NodeId[]> {
  const others = roster.nodes.filter((node) => node.eligible || !unhealthy.includes(node));
  const ruledOut = new Set(others.map(roster.instanceOf));
  const records = roster.groups
    .flatMap(({ members }) => members.filter(isInService))
    .filter(({ instanceId }) => !ruledOut.has(instanceId))
    .slice(0, MAX_UNJOINED)
    .map(({ instanceId }) => ports.nodes.get(instanceId).catch(ifUnreadable(undefined)));
  return (await Promise.all(records)).flatMap((each) =>
    each && hasFailedToJoin(each) ? each.nodeId : [],
  );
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
