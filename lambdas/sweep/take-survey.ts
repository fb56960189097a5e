import { BOOT_SECONDS } from "../../core/cluster/arrival.ts";
import { instanceOfAgent } from "../../core/cluster/consul-agents.ts";
import {
  hostNamesOf,
  indexHosts,
  instanceOf,
  isDownOrDisconnected,
} from "../../core/cluster/identity.ts";
import type { GroupInstance, Instance, LifecycleHook } from "../../core/cluster/ports/aws.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { type GroupName, type InstanceId, isHybrid } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import type { KnownLeader, SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { PortError } from "../../core/engine/ports/index.ts";
import { leaderAndTermOf } from "../../core/health/readers.ts";
import { readOutage } from "./causes/outage.ts";
import { findFullDisks } from "./disks.ts";
import { placeEntries, placeNodes } from "./place-nodes.ts";
import type { SweepPorts } from "./ports.ts";
import { WAITING } from "./rules.ts";
import { findSharedNodes } from "./shared-nodes.ts";
import { surveySites } from "./sites.ts";
import { isReady, type Survey } from "./survey.ts";
import { type Host, rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";
import { findLostTokens } from "./tokens.ts";

/**
 * Reads every source once, all at the same time, and then the details of single nodes.
 * @returns the survey, and the state for the next sweep.
 */
export async function takeSurvey(sweeper: Sweeper, memory: SweepMemory, tryCall: TryCall) {
  const { ports, config, hosts: known, details } = sweeper;
  const now = ports.clock.now();
  const seen = await readSources(ports, config, tryCall);
  const outside = seen.outside ?? [];
  const inside = seen.groups?.flatMap((group) => group.members);
  const members = inside && new Map([...inside, ...outside].map((each) => [each.instanceId, each]));
  // Started first: instances that wait at a hook have the least time.
  const waiting = [...(members?.values() ?? [])].filter((each) => WAITING[each.lifecycleState]);
  const hooks = readHooks(waiting, ports, tryCall);
  const listed = new Map([...(seen.notRunning ?? []), ...outside].map((each) => [each.id, each]));
  const hosts = await known.of(needingHosts(inside ?? [], seen), ports, tryCall);
  const described = new Map([...listed, ...hosts]);
  const byHost = indexHosts(described.values());
  const isKnown = (id: InstanceId) => members?.has(id) === true || listed.has(id);
  const matching = { config, byHost, details, isKnown, now };
  const placed = seen.nodes && (await placeNodes(seen.nodes, matching, ports, tryCall));
  const nodes = placed?.nodes;
  const sharedNodes = await findSharedNodes({ members, nodes }, memory, sweeper, tryCall);
  const { failed, critical } = seen;
  const entries =
    seen.entries && failed && placeEntries(seen.entries, { failed, critical }, byHost);
  const seenNodes = { members, nodes };
  const { absent, longAbsent, absences } = await findAbsences(
    { ...seenNodes, sharedNodes },
    memory.absences,
    { hosts: described, hasUnread: placed?.hasUnread === true },
    ports,
    tryCall,
  );
  // Without introductions, an instance registers its node without Drover's help, so a missing node is no reason for a
  // join.
  const needsIntroduction = nodes && config.introduction;
  const unintroduced = needsIntroduction ? absences.filter(({ since }) => since < now) : [];
  const neverEligible = [...(nodes ?? [])].filter(([, all]) => {
    const upNodes = all.filter((node) => !isDownOrDisconnected(node));
    return upNodes.length > 0 && upNodes.every((node) => node.isUndecided);
  });
  const unjoined = [
    ...unintroduced.map((each) => each.instanceId),
    ...neverEligible.map(([id]) => id),
  ];
  const late = unjoined.filter((id) => !isHybrid(id)).flatMap((id) => members?.get(id) ?? []);
  const instances =
    seen.notRunning &&
    (await lookUpInstances(
      { nodes, entries, absent },
      listed,
      seen.outside !== undefined,
      ports,
      tryCall,
    ));
  // If Nomad's servers can't be read, the stored leader is kept: its raft term will show later whether it has led
  // throughout. Consul reports no term, so its leader is forgotten in that case.
  const nomadLeader = seen.servers
    ? rememberLeader(memory.nomadLeader, leaderAndTermOf(seen.servers), now)
    : memory.nomadLeader;
  const consulLeader = rememberLeader(memory.consulLeader, seen.consulLeader, now);
  const [sites, lateHooks, fullDisks, { lostTokens, tokenHolders }] = await Promise.all([
    surveySites(
      seen.outside,
      { at: now, nodes, entries, silent: seen.silent },
      memory,
      { config, ports },
      tryCall,
    ),
    readHooks(late, ports, tryCall),
    findFullDisks(seenNodes, ports, tryCall),
    findLostTokens({ members, entries }, memory, { config, ports }, tryCall),
  ]);
  const matched = new Set([...(nodes?.values() ?? [])].flat().map(({ id }) => id));
  const unknown = seen.nodes?.filter((node) => isReady(node) && !matched.has(node.id));
  const survey: Survey = {
    at: now,
    config,
    members,
    hooks: new Map([...(await hooks), ...lateHooks]),
    instances,
    troubled: seen.troubled,
    marked: seen.marked,
    silent: seen.silent,
    nodes,
    isNomadSettled: seen.servers !== undefined && isSettled(nomadLeader, now),
    absent,
    longAbsent,
    poolsWithUnknownNodes: new Set(unknown?.map(({ nodePool }) => nodePool)),
    sharedNodes,
    unjoined,
    fullDisks,
    lostTokens,
    entries,
    isConsulSettled: isSettled(consulLeader, now),
    sites,
    outages: seen.outages,
  };
  const strays = sites.strays.length > 0 ? sites.strays : undefined;
  const after = {
    ...memory,
    nomadLeader,
    consulLeader,
    absences,
    tokenHolders,
    strays,
    sharedNodes: sharedNodes.length > 0 ? sharedNodes : undefined,
  };
  return { survey, groups: seen.groups, servers: seen.servers, memory: after };
}

async function readSources(ports: SweepPorts, config: Config, tryCall: TryCall) {
  const { instances, agents, nomad, consul } = ports;
  const names = config.groups.filter(({ site }) => !site).map(({ name }) => name);
  const errors: Partial<Record<Product, PortError>> = {};
  const noteFor =
    (product: Product) =>
    (error: PortError): void => {
      errors[product] = error;
    };
  const seen = await allOf({
    groups: tryCall("the Auto Scaling groups", () => ports.groups.groups(names)),
    notRunning: tryCall("EC2's instances", () => instances.notRunning(names)),
    outside: tryCall("the machines outside AWS", () => ports.sites.machines()),
    troubled: tryCall("EC2's status checks", () => instances.impairedOrScheduled()),
    marked: tryCall("EC2's Spot requests", () => instances.markedForInterruption()),
    silent: tryCall("Systems Manager's agents", () => agents.silent()),
    nodes: tryCall("Nomad's nodes", () => nomad.nodes()),
    servers: tryCall("Nomad's servers", () => nomad.servers(), noteFor("nomad")),
    access: tryCall("Nomad's permission to drain nodes", () => nomad.checkWriteAccess()),
    entries: consul && tryCall("Consul's catalog", () => consul.entries(), noteFor("consul")),
    failed: consul && tryCall("Consul's failed nodes", () => consul.failed()),
    critical: consul && tryCall("Consul's critical nodes", () => consul.critical()),
    consulLeader: consul && tryCall("Consul's leader", () => consul.leader()),
  });
  const [ofNomad, ofConsul] = await Promise.all([
    readOutage("nomad", errors.nomad, seen.nodes !== undefined, ports, tryCall),
    readOutage("consul", errors.consul, seen.consulLeader !== undefined, ports, tryCall),
  ]);
  return { ...seen, outages: { ...ofNomad, ...ofConsul } };
}

/** The members whose host name and address are needed, since no agent in Nomad, or none in Consul, has their id. */
function needingHosts(
  members: readonly GroupInstance[],
  { nodes, entries }: Pick<Awaited<ReturnType<typeof readSources>>, "nodes" | "entries">,
): InstanceId[] {
  const inNomad = nodes?.filter(isReady).map(({ name }) => instanceOf({ name }));
  const inConsul = entries?.map((entry) => instanceOfAgent(entry));
  const named = [inNomad, inConsul].flatMap((ids) => (ids ? [new Set(ids)] : []));
  return members.flatMap(({ instanceId: id }) => (named.every((ids) => ids.has(id)) ? [] : id));
}

/** Like `Promise.all`, for an object of promises. */
async function allOf<Promises extends Readonly<Record<string, unknown>>>(promises: Promises) {
  const answers = Object.entries(promises).map(async ([name, answer]) => [name, await answer]);
  return Object.fromEntries(await Promise.all(answers)) as {
    [Name in keyof Promises]: Awaited<Promises[Name]>;
  };
}

/** Reads the hooks of these instances' groups. A group that can't be read is left out. */
async function readHooks(
  members: readonly GroupInstance[],
  { groups }: Pick<SweepPorts, "groups">,
  tryCall: TryCall,
): Promise<ReadonlyMap<GroupName, readonly LifecycleHook[]>> {
  const names = [...new Set(members.map(({ group }) => group))];
  const found = await Promise.all(
    names.map(async (name) => {
      const hooks = await tryCall(`the hooks of group ${name}`, () => groups.hooks(name));
      return hooks ? [[name, hooks] as const] : [];
    }),
  );
  return new Map(found.flat());
}

type Hosts = ReadonlyMap<InstanceId, Host>;

/**
 * If more instances have no node, the nodes are not the problem: the servers lost their state, or Drover
 * reads another cluster.
 */
const MAX_ABSENT = 200;

/** Finds the instances in service that have had no Nomad node for ten minutes. */
async function findAbsences(
  { members, nodes, sharedNodes }: Pick<Survey, "members" | "nodes" | "sharedNodes">,
  before: SweepMemory["absences"],
  { hosts, hasUnread }: { readonly hosts: Hosts; readonly hasUnread: boolean },
  { nomad, metrics, log, clock }: SweepPorts,
  tryCall: TryCall,
): Promise<Pick<Survey, "absent" | "longAbsent"> & Pick<SweepMemory, "absences">> {
  if (!members || !nodes) return { absent: [], longAbsent: new Set(), absences: before };
  const now = clock.now();
  // An instance whose node shows another instance has a node. A restart or a replacement would only displace that instance.
  const sharing = new Set(sharedNodes.flatMap(({ users }) => users));
  const missing = [...members.values()].filter(
    ({ instanceId: id, lifecycleState }) =>
      isInService({ lifecycleState }) &&
      !nodes.has(id) &&
      !sharing.has(id) &&
      (hosts.has(id) || isHybrid(id)),
  );
  const since = new Map(before.map((each) => [each.instanceId, each.since]));
  const lasting = missing.slice(0, MAX_ABSENT).map(({ instanceId }) => ({
    instanceId,
    since: since.get(instanceId) ?? now,
  }));
  const due = lasting
    .filter((each) => secondsBetween(each.since, now) >= BOOT_SECONDS)
    .map(({ instanceId }) => instanceId);
  if (missing.length > MAX_ABSENT) {
    if (hasUnread) return { absent: [], longAbsent: new Set(), absences: lasting };
    metrics.count(METRICS.sweepBlind);
    const text =
      "too many instances have no Nomad node, so Drover replaces none of them for that: check that it reads the right Nomad cluster";
    log.warn(text, { instances: missing.length });
    const longAbsent = new Set(due.length > 0 ? missing.map(({ instanceId }) => instanceId) : []);
    return { absent: [], longAbsent, absences: lasting };
  }
  // If an instance's host name is not known yet, what the last sweep stored is kept.
  const unsure = before.filter(
    ({ instanceId: id }) => members.has(id) && !nodes.has(id) && !hosts.has(id) && !isHybrid(id),
  );
  // The node may have an unexpected name, and say in another field which instance it is on.
  const found = await tryCall("the Nomad nodes of unmatched instances", () =>
    Promise.all(due.map((id) => nomad.hasNodeOn(id, hostNamesOf(hosts.get(id))))),
  );
  const present = new Set(due.filter((_, index) => found?.[index]));
  const longAbsent = new Set(due.filter((id) => !present.has(id)));
  return {
    absent: found ? [...longAbsent] : [],
    longAbsent,
    // If Nomad does have a node on the instance, the timer restarts, so that it is checked again in ten minutes.
    absences: [...lasting, ...unsure].map((each) =>
      present.has(each.instanceId) ? { ...each, since: now } : each,
    ),
  };
}

const MAX_LOOKED_UP = 1_000;

/**
 * Asks EC2 about the instances of all nodes that look unhealthy: the list of instances does not show those
 * that are gone, and can be a moment old.
 * @returns the listed and the looked-up instances; null for an instance that it does not know.
 */
async function lookUpInstances(
  { nodes, entries, absent }: Pick<Survey, "nodes" | "entries" | "absent">,
  listed: ReadonlyMap<InstanceId, Instance>,
  areSitesListed: boolean,
  { instances, clock }: Pick<SweepPorts, "instances" | "clock">,
  tryCall: TryCall,
): Promise<ReadonlyMap<InstanceId, Instance | null>> {
  const unready = [...(nodes ?? [])].flatMap(([id, all]) => (all.some(isReady) ? [] : [id]));
  const failed = (entries ?? []).flatMap(({ instanceId, failed: isFailed, hasAgent }) =>
    isFailed || !hasAgent ? [instanceId] : [],
  );
  const unlisted = [...new Set([...unready, ...failed, ...absent])].filter((id) => !listed.has(id));
  const ids = rotatingSlice(
    unlisted.filter((id) => !isHybrid(id)),
    MAX_LOOKED_UP,
    clock.now(),
  );
  const found =
    ids.length > 0 ? await tryCall("some of EC2's instances", () => instances.byId(ids)) : [];
  const byId = new Map<InstanceId, Instance | null>(listed);
  if (areSitesListed) for (const id of unlisted.filter(isHybrid)) byId.set(id, null);
  if (!found) return byId;
  for (const id of ids) byId.set(id, null);
  for (const instance of found) byId.set(instance.id, instance);
  return byId;
}

/**
 * A new Nomad leader gives every client 300 s for its next heartbeat, and a new Consul leader may have stale data. The extra
 * minute covers the sweep noticing the change late.
 */
const SETTLE_SECONDS = 360;

/** The leader, and since when it has led. */
function rememberLeader(
  before: KnownLeader | undefined,
  who: string | undefined,
  now: Date,
): KnownLeader | undefined {
  if (!who) return undefined;
  return before?.who === who ? before : { who, since: now };
}

/** Whether the leader has been in office long enough for its view of the nodes to be reliable. */
function isSettled(leader: KnownLeader | undefined, now: Date): boolean {
  return leader !== undefined && secondsBetween(leader.since, now) > SETTLE_SECONDS;
}
