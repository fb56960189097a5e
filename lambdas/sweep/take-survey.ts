import {
  type HostIndex,
  hostNamesOf,
  indexHosts,
  instanceNamed,
  instanceOf,
  isDownOrDisconnected,
  nodesByInstance,
} from "../../core/cluster/identity.ts";
import type { GroupInstance, Instance, LifecycleHook } from "../../core/cluster/ports/aws.ts";
import type { CriticalChecks, NodePlace } from "../../core/cluster/ports/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { GroupName, InstanceId, isHybrid, type NomadNodeId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { KnownLeader, SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { leaderAndTermOf } from "../../core/health/readers.ts";
import { findFullDisks } from "./disks.ts";
import type {
  SurveyedEntry,
  SurveyedGroup,
  SurveyedNode,
  SweepNomadClient,
  SweepPorts,
} from "./ports.ts";
import { WAITING } from "./rules.ts";
import { surveySites } from "./sites.ts";
import {
  completedDroverDrainId,
  isReady,
  type PlacedEntry,
  type PlacedNode,
  type Survey,
} from "./survey.ts";
import { type Host, rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";
import { findLostTokens } from "./tokens.ts";

/**
 * Reads every source once, all at the same time, and then the details of single nodes.
 * @returns the survey, and the state for the next sweep.
 */
export async function takeSurvey(
  { ports, config, hosts: known }: Sweeper,
  memory: SweepMemory,
  tryCall: TryCall,
) {
  const now = ports.clock.now();
  const seen = await readSources(ports, config, tryCall);
  const outside = seen.outside ?? [];
  const inside = seen.groups?.flatMap((group) => group.members);
  const members = inside && new Map([...inside, ...outside].map((each) => [each.instanceId, each]));
  // Started first: instances that wait at a hook have the least time.
  const waiting = [...(members?.values() ?? [])].filter((each) => WAITING[each.lifecycleState]);
  const hooks = readHooks(waiting, ports, tryCall);
  const listed = new Map([...(seen.notRunning ?? []), ...outside].map((each) => [each.id, each]));
  const isByHost = config.nodeNames === "host-name";
  const ids = isByHost ? inside?.map(({ instanceId }) => instanceId) : undefined;
  const hosts = ids && (await known.of(ids, ports, tryCall));
  const byHost = indexHosts(new Map([...listed, ...(hosts ?? [])]).values());
  const isKnown = (id: InstanceId) => members?.has(id) === true || listed.has(id);
  const matching = { config, byHost, isKnown, now };
  const nodes = seen.nodes && (await placeNodes(seen.nodes, matching, ports, tryCall));
  const { failed, critical } = seen;
  const entries =
    seen.entries && failed && matchEntriesToInstances(seen.entries, { failed, critical }, byHost);
  const seenNodes = { members, nodes };
  const { absent, absences } = await findAbsences(
    seenNodes,
    memory.absences,
    hosts,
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
    unjoined,
    fullDisks,
    lostTokens,
    entries,
    isConsulSettled: isSettled(consulLeader, now),
    sites,
  };
  const strays = sites.strays.length > 0 ? sites.strays : undefined;
  const after = { ...memory, nomadLeader, consulLeader, absences, tokenHolders, strays };
  return { survey, groups: seen.groups, servers: seen.servers, memory: after };
}

async function readSources(ports: SweepPorts, config: Config, tryCall: TryCall) {
  const { instances, agents, nomad, consul } = ports;
  const names = config.groups.filter(({ site }) => !site).map(({ name }) => name);
  return allOf({
    groups: tryCall("the Auto Scaling groups", () => readGroups(names, ports)),
    notRunning: tryCall("EC2's instances", () => instances.notRunning(names)),
    outside: tryCall("the machines outside AWS", () => ports.sites.machines()),
    troubled: tryCall("EC2's status checks", () => instances.impairedOrScheduled()),
    marked: tryCall("EC2's Spot requests", () => instances.markedForInterruption()),
    silent: tryCall("Systems Manager's agents", () => agents.silent()),
    nodes: tryCall("Nomad's nodes", () => nomad.nodes()),
    servers: tryCall("Nomad's servers", () => nomad.servers()),
    access: tryCall("Nomad's permission to drain nodes", () => nomad.checkWriteAccess()),
    entries: consul && tryCall("Consul's catalog", () => consul.entries()),
    failed: consul && tryCall("Consul's failed nodes", () => consul.failed()),
    critical: consul && tryCall("Consul's critical nodes", () => consul.critical()),
    consulLeader: consul && tryCall("Consul's leader", () => consul.leader()),
  });
}

/** Like `Promise.all`, for an object of promises. */
async function allOf<Promises extends Readonly<Record<string, unknown>>>(promises: Promises) {
  const answers = Object.entries(promises).map(async ([name, answer]) => [name, await answer]);
  return Object.fromEntries(await Promise.all(answers)) as {
    [Name in keyof Promises]: Awaited<Promises[Name]>;
  };
}

// If Auto Scaling knows none of the groups, the account or Region is wrong: that is an error, not an empty
// answer.
async function readGroups(
  names: readonly GroupName[],
  { groups, log }: Pick<SweepPorts, "groups" | "log">,
): Promise<SurveyedGroup[]> {
  const found = await groups.groups(names);
  const known = new Set(found.map(({ name }) => name));
  const unknown = names.filter((name) => !known.has(name));
  const why = `Auto Scaling knows no group ${unknown.join(", ")}: check groups[].name, account and region`;
  if (found.length === 0) throw new PortError("auto-scaling", "invalid", why);
  if (unknown.length > 0) log.warn(why);
  return found;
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

/** How many nodes' details are read in one sweep, and how many of them concurrently. */
const MAX_READ = 100;
const CONCURRENCY = 5;
/** If Nomad is slow, the nodes not read within this time are left to the next sweep. */
const DETAILS_SECONDS = 4;

/** The data by which a node is matched to its instance. */
interface MatchingContext {
  readonly config: Config;
  readonly byHost: HostIndex;
  /** Whether Auto Scaling or EC2 has an instance of that id. */
  readonly isKnown: (id: InstanceId) => boolean;
  readonly now: Date;
}

/**
 * Finds the instance of each node, by the name of the node or its host. Reads a node's details in two cases: if the node is
 * down or disconnected, because its host name or address may belong to another host by now; and if it is ineligible, to see
 * whether someone cordoned it on purpose.
 */
export async function placeNodes(
  nodes: readonly SurveyedNode[],
  matching: MatchingContext,
  { nomad, clock }: Pick<SweepPorts, "clock"> & { readonly nomad: Pick<SweepNomadClient, "place"> },
  tryCall: TryCall,
): Promise<Map<InstanceId, PlacedNode[]>> {
  const needingDetails = nodes.filter((node) => needsNodeDetails(node, matching));
  const places = new Map<NomadNodeId, NodePlace>();
  const queue = [...rotatingSlice(needingDetails, MAX_READ, matching.now)];
  const until = addSeconds(clock.now(), DETAILS_SECONDS);
  while (queue.length > 0 && clock.now() < until) {
    const some = queue.splice(0, CONCURRENCY);
    const read = await tryCall("a Nomad node", () =>
      Promise.all(some.map(({ id }) => nomad.place(id))),
    );
    for (const [index, { id }] of some.entries()) {
      const place = read?.[index];
      if (place) places.set(id, place);
    }
    if (!read) break;
  }
  const identities = nodes.flatMap((node) => {
    const { name } = node;
    const place = places.get(node.id);
    const listed = {
      name,
      address: isDownOrDisconnected(node) ? undefined : node.address,
      node,
      place,
    };
    // Each sweep reads the details of different nodes. If the list identifies a node, its details must not change the result.
    if (isDownOrDisconnected(node) ? instanceNamed(name) : instanceOf(listed, matching.byHost))
      return listed;
    return place ? { ...listed, instanceId: place.instanceId } : [];
  });
  const placed = new Map<InstanceId, PlacedNode[]>();
  for (const [id, instanceNodes] of nodesByInstance(identities, matching.byHost)) {
    const instanceId = InstanceId.parse(id);
    const described = instanceNodes.map(({ node, place }) => ({
      ...node,
      instanceId,
      mayBeOurs: place !== undefined && matchesOurRegionAndPool(node, place, matching.config),
      isOnlyDrained: place?.isOnlyDrained === true,
      isUndecided: isIneligibleWithoutDrain(node) && place?.isAsRegistered === true,
    }));
    placed.set(instanceId, described);
  }
  return placed;
}

function needsNodeDetails(node: SurveyedNode, { isKnown }: MatchingContext): boolean {
  if (!isDownOrDisconnected(node))
    return isIneligibleWithoutDrain(node) || completedDroverDrainId(node) !== undefined;
  const named = instanceNamed(node.name);
  return !named || !isKnown(named);
}

/** Whether the node is up and ineligible without ever having been drained. */
function isIneligibleWithoutDrain({ status, eligible, lastDrain }: SurveyedNode): boolean {
  return status === "ready" && !eligible && !lastDrain;
}

function matchesOurRegionAndPool(
  { nodePool }: SurveyedNode,
  { zone }: NodePlace,
  config: Config,
): boolean {
  const isInRegion = zone?.startsWith(config.region) === true;
  return isInRegion && config.groups.some(({ join }) => join.nodePool === nodePool);
}

/**
 * Finds the instance of each node in Consul's catalog: by the metadata that Drover wrote, or by the name of the node or its
 * host. External nodes are left to whoever registered them.
 * @param names the nodes whose agent has failed, and the other critical checks by node.
 */
function matchEntriesToInstances(
  entries: readonly SurveyedEntry[],
  names: {
    readonly failed: ReadonlySet<string>;
    readonly critical?: CriticalChecks | undefined;
  },
  byHost: HostIndex,
): PlacedEntry[] {
  return entries.flatMap(({ name, hasAgent, meta }) => {
    if (meta["external-node"] === "true") return [];
    const claimed = InstanceId.safeParse(meta.instance_id).data;
    const instanceId = InstanceId.safeParse(instanceOf({ name, instanceId: claimed }, byHost)).data;
    if (!instanceId) return [];
    const group = GroupName.safeParse(meta.group).data;
    const critical = names.critical?.get(name) ?? [];
    return [{ name, instanceId, failed: names.failed.has(name), critical, hasAgent, group }];
  });
}

type Hosts = ReadonlyMap<InstanceId, Host>;

/** How long an in-service instance must be without a Nomad node to count as absent. */
const ABSENT_SECONDS = 600;
/**
 * If more instances have no node, the nodes are not the problem: the servers lost their state, or the node
 * names are not as configured.
 */
const MAX_ABSENT = 200;

/** Finds the instances in service that have had no Nomad node for ten minutes. */
async function findAbsences(
  { members, nodes }: Pick<Survey, "members" | "nodes">,
  before: SweepMemory["absences"],
  hosts: Hosts | undefined,
  { instances, nomad, metrics, log, clock }: SweepPorts,
  tryCall: TryCall,
): Promise<Pick<Survey, "absent"> & Pick<SweepMemory, "absences">> {
  if (!members || !nodes) return { absent: [], absences: before };
  const now = clock.now();
  const missing = [...members.values()].filter(
    ({ instanceId: id, lifecycleState }) =>
      isInService({ lifecycleState }) &&
      !nodes.has(id) &&
      (!hosts || hosts.has(id) || isHybrid(id)),
  );
  const since = new Map(before.map((each) => [each.instanceId, each.since]));
  const lasting = missing.slice(0, MAX_ABSENT).map(({ instanceId }) => ({
    instanceId,
    since: since.get(instanceId) ?? now,
  }));
  if (missing.length > MAX_ABSENT) {
    metrics.count(METRICS.sweepBlind);
    const text =
      "too many instances have no Nomad node, so Drover replaces none of them for that: check that it reads the right Nomad cluster";
    log.warn(text, { instances: missing.length });
    return { absent: [], absences: lasting };
  }
  // If an instance's host name is not known yet, what the last sweep stored is kept.
  const unsure = before.filter(
    ({ instanceId: id }) => members.has(id) && hosts && !hosts.has(id) && !isHybrid(id),
  );
  const due = lasting
    .filter((each) => secondsBetween(each.since, now) >= ABSENT_SECONDS)
    .map(({ instanceId }) => instanceId);
  // The node may have an unexpected name, and say in another field which instance it is on.
  const found = await tryCall("the Nomad nodes of unmatched instances", async () => {
    const named = hosts?.values() ?? (due.length > 0 ? await instances.byId(due) : []);
    const byId = new Map([...named].map((host) => [host.id, host]));
    return Promise.all(due.map((id) => nomad.hasNodeOn(id, hostNamesOf(byId.get(id)))));
  });
  const present = new Set(due.filter((_, index) => found?.[index]));
  return {
    absent: found ? due.filter((id) => !present.has(id)) : [],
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
