import { isSilent } from "../cluster/identity.ts";
import { groupName, jobName } from "../cluster/job-names.ts";
import type { Allocation, NomadNode } from "../cluster/ports/cluster.ts";
import type { Host } from "../cluster/ports/hosts.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import {
  confirmed,
  contradiction,
  isLive,
  isSameGroup,
  readServices,
  refOf,
  type Service,
  standInsOf,
} from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { isInService } from "../contracts/lifecycle.ts";
import { needsChange } from "../contracts/stored/run-item.ts";
import { CODES } from "../contracts/stored/table.ts";
import { listed, redact } from "../contracts/util/text.ts";
import { addSeconds, secondsBetween } from "../contracts/util/time.ts";
import { hasData } from "../data/task-group.ts";
import {
  demandOf,
  demandsOf,
  describeBlocker,
  isDegraded,
  isGuarded,
  leftDataOf,
  type Move,
  movesOf,
  type NamedMove,
  plannedMove,
  type Snapshot,
  serves,
  withFewerSurges,
  withoutSurge,
} from "../disruption/moves.ts";
import {
  type Demand,
  MAX_HOSTS,
  needsAllHosts,
  type Placement,
  poolsOf,
  simulatePlacement,
  TOO_MANY_HOSTS,
  whyInfeasible,
} from "../disruption/placement.ts";
import { singleReplicaStrategy } from "../disruption/strategy.ts";
import { hasCsiVolumes } from "../disruption/volumes.ts";
import { ifUnreadable } from "../engine/stored.ts";
import { isAccepted, remember, shortId } from "./harm.ts";
import { readAllocations, readStakeAfterDrain } from "./node.ts";
import type { Obstacle } from "./obstacles.ts";
import { FAILED_CALL, orUnread, type Pass } from "./pass.ts";
import type { Neighbours } from "./slots.ts";

interface Options {
  /** Healing has given the node up. */
  readonly isFailing?: boolean;
  /** The instance outlives the drain, and with it the data of earlier allocations. */
  readonly keepsInstance?: boolean;
  /** Changes the moves that the caller can't accept, or need not wait for. */
  readonly review?: (moves: readonly Move[]) => readonly Move[];
}

/**
 * Reads what the disruption check needs about the node, and asks it. The record gets the blockers, or else what was
 * broken before the drain. docs/tasks/availability.md explains the rules.
 * @returns what blocks the drain.
 */
export async function checkAvailability(
  pass: Pass,
  neighbours: Neighbours,
  { isFailing = false, keepsInstance = false, review = (moves) => moves }: Options = {},
): Promise<Obstacle | undefined> {
  const { node } = pass;
  if (node?.status === "disconnected" && !isFailing) {
    const obstacle = await dataOutOfReach(pass, node);
    if (obstacle) return obstacle;
  }
  const isDown = !node || isSilent(node);
  // A node that is down may only be rebooting. Healing has given it time for that.
  if (isDown && (isFailing || keepsInstance)) return void pass.progress({ checkedAt: pass.now });
  const stake = await readStakeAfterDrain(pass);
  if (stake.kind === "unreadable") return { why: stake.why };
  const kept = keepsInstance ? [] : stake.items;
  if (isDown) {
    const left = leftDataOf(kept, { services: [], isFailing });
    return left.length > 0 ? noteBlockers(pass, left) : void pass.progress({ checkedAt: pass.now });
  }
  const snapshot = await takeSnapshot(pass, node, neighbours, isFailing);
  const moves = review(movesOf(snapshot, pass.policies.disruption));
  const obstacle = noteBlockers(pass, [...moves, ...leftDataOf(kept, snapshot)]);
  if (!obstacle) notePassed(pass, snapshot, moves);
  return obstacle;
}

function noteBlockers(pass: Pass, moves: readonly NamedMove[]): Obstacle | undefined {
  if (pass.isDryRun) noteMoves(pass, moves);
  const blockers = moves.flatMap((move) =>
    move.how === "blocked"
      ? {
          ...refOf(move.group),
          blocker: move.blocker,
          why: describeBlocker(move),
          ...(needsChange(move) && { isLasting: true }),
        }
      : [],
  );
  pass.progress({ blockers: blockers.length > 0 ? blockers.slice(0, MAX_BLOCKERS) : undefined });
  if (blockers.length === 0) return undefined;
  const sentences = blockers.map(({ why }) => why);
  return { why: listed(sentences, "; "), code: CODES.blockedByJob };
}

/** The record has to stay small. */
const MAX_BLOCKERS = 50;

/** Writes the plan of a dry run into its journal. System jobs stop with the node, and are left out unless they block. */
function noteMoves(pass: Pass, moves: readonly NamedMove[]): void {
  const live = (pass.allocations ?? []).filter((each) => isLive(each) && each.jobType !== "system");
  for (const move of moves) {
    const isBlocked = move.how === "blocked";
    if (!isBlocked && !live.some((each) => isSameGroup(each, refOf(move.group)))) continue;
    const text = isBlocked ? describeBlocker(move) : `${groupName(move.group)} would ${move.how}`;
    pass.saw(text, CODES.move, { move: plannedMove(move) });
  }
  const unchecked = live.filter((each) => isAccepted(pass, each) || each.jobType !== "service");
  for (const [name, [first]] of Map.groupBy(
    unchecked,
    (each) => `${jobName(each)} (group ${each.group})`,
  )) {
    if (!first) continue;
    const [how, text] = isAccepted(pass, first)
      ? ["accepted", `${name} may go down: that is accepted`]
      : ["finish", `${name} would get time to finish`];
    pass.saw(text, CODES.move, { move: { job: jobName(first), group: first.group, how } });
  }
}

/**
 * The check for a node that has to go in the end. Its services delay that only until `isOverdue`, unless one of them
 * has data or its replacement could not start.
 */
export function checkFailingNode(
  pass: Pass,
  neighbours: Neighbours,
  isOverdue: () => boolean,
): Promise<Obstacle | undefined> {
  const mustWait = (move: Move): boolean =>
    hasData(move.group, pass.policies.disruption) ||
    (move.how === "blocked" && move.blocker === "dependency");
  const review = (moves: readonly Move[]): readonly Move[] => {
    const isBlocked = moves.some(({ how }) => how === "blocked");
    return isBlocked && !moves.some(mustWait) && isOverdue() ? [] : moves;
  };
  return checkAvailability(pass, neighbours, { isFailing: true, review });
}

/** A cordon takes the node's free capacity from the drains that run. @returns an obstacle if one of them needs it. */
export async function checkRunningDrains(
  pass: Pass,
  { draining, known }: Neighbours,
): Promise<Obstacle | undefined> {
  const { node } = pass;
  if (!node?.eligible || isSilent(node) || draining.length === 0) return undefined;
  const [demands, hosts] = await Promise.all([
    readDemands(pass, draining, known),
    readHosts(pass, [node.id]),
  ]);
  // A drain that was just admitted has not cordoned its node yet. Its allocations are the demands, so none is reserved.
  const allocations = new Map(draining.map((id) => [id, Promise.resolve([])]));
  const { unplaced } = await readPlacement(pass, node, demands, new Set(draining), [], {
    allocations,
  });
  const needed = unplaced.filter((each) => hosts.some((host) => !whyInfeasible(each, host)));
  if (needed.length === 0) return undefined;
  const names = new Set(needed.map(({ group }) => groupName(group)));
  return { why: `the drain of another node needs this node's capacity for ${listed([...names])}` };
}

/** A disconnected replica may come back with its data, unless a drain has marked it. Nothing can be copied meanwhile. */
async function dataOutOfReach(pass: Pass, node: NomadNode): Promise<Obstacle | undefined> {
  const waiting = (await readAllocations(pass, node.id)).filter(
    (each) =>
      each.jobType === "service" && each.clientStatus === "unknown" && !isAccepted(pass, each),
  );
  const names = (await readServices(pass, waiting, () => false))
    .filter(({ group }) => hasData(group, pass.policies.disruption))
    .map(({ group }) => groupName(group));
  const why = `the node is disconnected, and may come back with the data of ${listed(names)}`;
  return names.length > 0 ? { why, code: CODES.blockedByJob } : undefined;
}

async function takeSnapshot(
  pass: Pass,
  node: NomadNode,
  { leaving, draining, poolSize, isRolling, known }: Neighbours,
  isFailing: boolean,
): Promise<Snapshot> {
  const { nomad } = pass.ports;
  const policy = pass.policies.disruption;
  const allocations = await readAllocations(pass, node.id);
  const isRemoved = pass.record.intents.some(({ scaleIn, asked }) => scaleIn || asked?.decrement);
  const guarded = allocations.filter(
    (each) => !isAccepted(pass, each) && isGuarded(each, poolSize <= 1 && !isRemoved),
  );
  known.services ??= await readGuarded(pass, node.id, guarded, isFailing);
  const found = known.services;
  const judged = found.filter(({ checks }) => isFailing || checks !== "failed");
  const broken = findBroken(pass, node.id, judged, leaving);
  const surges = ({ group }: Service) => singleReplicaStrategy(group, policy).how === "surge";
  const accepted = allocations.filter((each) => isAccepted(pass, each));
  const hasDisk = found.some(({ group }) => group.disk === "migrate");
  const place = async (wanted: readonly Service[]): Promise<[readonly Service[], Placement]> => {
    const demands = wanted.flatMap((service) => demandsOf(service, policy));
    const placement = await readPlacement(pass, node, demands, leaving, accepted, known);
    // Capacity that is only taken for a moment, or that the pool can add, is worth the wait.
    const fewer = !isRolling && draining.length === 0 && withFewerSurges(wanted, placement, policy);
    return fewer && !(await mayGrow(pass, node)) ? place(fewer) : [wanted, placement];
  };
  const [checked, [placed, placement], failing, diskCollection] = await Promise.all([
    Promise.all(
      found.map(async (service) => ({
        ...service,
        isBroken: broken.includes(service),
        isSurgedByOther: await isSurgedByOther(pass, service, leaving),
        mayScale: surges(service) && (await nomad.mayScale(service.group.namespace)),
      })),
    ),
    Promise.all(
      found.map(async (each) =>
        surges(each) && !(await nomad.mayScale(each.group.namespace))
          ? withoutSurge(each, policy)
          : each,
      ),
    ).then(place),
    findFailing(pass, node, new Set(found.flatMap(({ group }) => group.needs))),
    hasDisk ? nomad.diskCollection(node.id) : undefined,
  ]);
  const services = checked.map((each, index) => ({ ...each, ...placed[index] }));
  const unsurged = placed.filter((each) => !found.includes(each)).map(({ group }) => refOf(group));
  pass.progress({ unsurged: unsurged.length > 0 ? unsurged : undefined });
  const nodeId = node.id;
  return { nodeId, isFailing, services, leaving, placement, isRolling, failing, diskCollection };
}

/** Whether a group of the node's pool can grow, or has instances on their way. */
async function mayGrow({ config, ports }: Pass, { nodePool }: NomadNode): Promise<boolean> {
  const owned = config.groups.filter(
    ({ capacity, join }) => capacity && join.nodePool === nodePool,
  );
  const groups = await Promise.all(owned.map(({ name }) => ports.autoScaling.group(name)));
  return groups.some(
    (each) => each && each.members.filter(isInService).length < (each.maxSize ?? 0),
  );
}

/**
 * A service that lacks replicas by Nomad's verdicts blocks the drain whatever the checks of the others say, so those are
 * not read. During a roll that is the usual reason to wait.
 */
async function readGuarded(
  pass: Pass,
  nodeId: NomadNodeId,
  guarded: readonly Allocation[],
  isFailing: boolean,
): Promise<Service[]> {
  const { incomplete = [] } = pass.record.progress;
  const mayBeBroken = incomplete.some(
    ({ since }) => secondsBetween(since, pass.now) >= pass.policy.timeoutSeconds / 2,
  );
  const checked = guarded.filter(({ outline }) => outline.checkedBy);
  if (checked.length >= MANY_CHECKED && !mayBeBroken && !isFailing && !pass.isDryRun) {
    const services = await readServices(pass, guarded, ({ healthy }) => healthy === false);
    if (services.some((service) => isDegraded(nodeId, service))) return services;
  }
  return readServices(pass, guarded);
}

/** With fewer allocations, reading the services twice costs more than their checks. */
const MANY_CHECKED = 5;

/** Keeps the time since when each service has been degraded. @returns those for which that is longer than a drain. */
function findBroken(
  pass: Pass,
  nodeId: NomadNodeId,
  services: readonly Service[],
  leaving: ReadonlySet<NomadNodeId>,
): Service[] {
  const { incomplete = [] } = pass.record.progress;
  const sinceOf = ({ group, replicas }: Service): Date => {
    const noted = incomplete.find(({ job }) => job === jobName(group));
    // What another drain is moving is not broken.
    if (!noted || replicas.some((replica) => leaving.has(replica.nodeId))) return pass.now;
    return addSeconds(noted.since, pass.secondsWaitedFor(FAILED_CALL));
  };
  const degraded = services
    .filter((service) => isDegraded(nodeId, service))
    .map((service) => ({ service, job: jobName(service.group), since: sinceOf(service) }));
  pass.progress({ incomplete: degraded.map(({ job, since }) => ({ job, since })) });
  return degraded
    .filter(({ since }) => secondsBetween(since, pass.now) >= pass.policy.timeoutSeconds)
    .map(({ service }) => service);
}

async function isSurgedByOther(
  { ports, record: own, policies }: Pass,
  { job, group }: Service,
  leaving: ReadonlySet<NomadNodeId>,
): Promise<boolean> {
  const { how } = singleReplicaStrategy({ ...group, count: 1 }, policies.disruption);
  if (group.count !== 2 || how !== "surge") return false;
  const scalings = await ports.nomad.scalings(group);
  const latest = scalings.find((each) => each.group === group.name);
  const isResubmitted = scalings.every(({ index }) => index < job.index);
  if (!latest?.drainId || latest.drainId === own.drainId || latest.count !== 2 || isResubmitted) {
    return false;
  }
  if (!latest.nodeId) return leaving.size > 0;
  // Once that drain has given up restoring the count, both replicas stay.
  const record = await ports.nodes.get(latest.nodeId).catch(ifUnreadable("unreadable"));
  if (record === "unreadable") return true;
  if (record?.drainId !== latest.drainId || record.finished) return false;
  return record.progress.surges?.some((each) => isSameGroup(each, refOf(group))) ?? false;
}

/** Asks each of these servers something that it can only answer if it works. */
async function findFailing(
  pass: Pass,
  node: NomadNode,
  servers: ReadonlySet<"consul" | "vault">,
): Promise<TaskGroup["needs"]> {
  const { consul, pingVault } = pass.ports;
  const ask = async (server: "consul" | "vault"): Promise<"answered"> => {
    await (server === "consul" ? consul?.checks(node.name) : pingVault?.());
    return "answered";
  };
  const failing = [...servers].map(async (each) =>
    (await orUnread(pass, ask(each))) ? [] : [each],
  );
  return (await Promise.all(failing)).flat();
}

/** Each node costs a request, so they are read a few at a time until everything fits. */
const HOSTS_AT_ONCE = 25;

/**
 * Predicts the placement of a node's allocations on the other eligible nodes.
 * @param accepted may stay unplaced, but Nomad moves them too, and they may take the capacity first.
 */
export async function readPlacement(
  pass: Pass,
  node: NomadNode,
  demands: readonly Demand[],
  leaving: ReadonlySet<NomadNodeId> = new Set(),
  accepted: readonly Allocation[] = [],
  known: Neighbours["known"] = { allocations: new Map() },
): Promise<Placement> {
  const { nomad } = pass.ports;
  let placement = simulatePlacement(demands, []);
  if (demands.length === 0) return placement;
  const lists = poolsOf(demands).map((pool) => confirmed(() => nomad.pool(pool)));
  const others = (await Promise.all(lists))
    .flat()
    .filter(({ id, status }) => status === "ready" && id !== node.id);
  const ids = others.filter(({ id, eligible }) => eligible && !leaving.has(id)).map(({ id }) => id);
  const draining = others.map(({ id }) => id).filter((id) => leaving.has(id));
  const readPage = (from: number): Promise<Host[]> =>
    readHosts(pass, ids.slice(from, from + HOSTS_AT_ONCE));
  const [promised, [origin], firstPage] = await Promise.all([
    readDemands(pass, draining, known, accepted),
    readHosts(pass, [node.id]),
    readPage(0),
  ]);
  const reserved = promised.map((demand) => ({ ...demand, isReserved: true }));
  const needsAll = needsAllHosts(demands);
  const hosts: Host[] = [];
  while (hosts.length < ids.length && (needsAll || placement.unplaced.length > 0)) {
    if (hosts.length >= MAX_HOSTS) {
      const open = needsAll ? demands : placement.unplaced;
      const doubts = open.map((each) => ({ ...each, what: TOO_MANY_HOSTS }));
      return { hosts, unplaced: [], unverified: [...placement.unverified, ...doubts] };
    }
    hosts.push(...(hosts.length === 0 ? firstPage : await readPage(hosts.length)));
    placement = simulatePlacement([...reserved, ...demands], hosts, { origin });
  }
  return placement;
}

async function readHosts({ ports }: Pass, ids: readonly NomadNodeId[]): Promise<Host[]> {
  const hosts = await ports.nomad.hosts(ids);
  if (hosts.length < ids.length) throw contradiction("it lists a node that it does not know");
  return hosts;
}

/** The capacity that the services of other leaving nodes, and some more, are going to take. A job is read only for the zones of its CSI volumes. */
async function readDemands(
  pass: Pass,
  ids: readonly NomadNodeId[],
  known: Neighbours["known"],
  more: readonly Allocation[] = [],
): Promise<Demand[]> {
  const lists = ids.map((id) => {
    const list = known.allocations.get(id) ?? pass.ports.nomad.allocations(id);
    known.allocations.set(id, list);
    return list;
  });
  const allocations = (await Promise.all(lists)).flat();
  const waiting = [...allocations, ...more].filter(
    (each) => each.jobType === "service" && isLive(each),
  );
  return Promise.all(
    waiting.map(async ({ name, outline }) => {
      const job = hasCsiVolumes(outline) ? await pass.ports.nomad.job(outline) : undefined;
      const group = job?.groups.find((each) => each.name === outline.name) ?? outline;
      return demandOf(name, group, pass.policies.disruption);
    }),
  );
}

/** Writes what was broken before the drain into the record, and what can't be foreseen into the journal. */
function notePassed(pass: Pass, snapshot: Snapshot, moves: readonly Move[]): void {
  const { nodeId, services, placement } = snapshot;
  const doubts = new Set([
    ...placement.unverified.map(({ group, what }) => `${groupName(group)} can be placed (${what})`),
    ...services
      .filter(({ checks }) => checks !== "read")
      .map(({ group }) => `${groupName(group)} still passes its checks`),
  ]);
  const restarts = moves
    .filter(({ how }) => how === "restart")
    .map(({ group }) => groupName(group));
  if (!pass.record.progress.checkedAt) {
    if (restarts.length > 0) pass.saw(`restarts ${restarts.join(", ")}`, CODES.restarts);
    const why = redact(`Drover can't tell whether ${listed([...doubts], ", or whether ")}`);
    if (doubts.size > 0) pass.saw(why, CODES.unverified, { why });
  }
  const unwell = services.flatMap((each) => each.own.filter((own) => !serves(each, own)));
  const degraded = services.filter((each) => isDegraded(nodeId, each)).map(({ group }) => group);
  const broken = [...unwell.filter(({ isCanary }) => !isCanary), ...degraded];
  // A replica may have recovered since an earlier check.
  const own = services.flatMap((each) => each.own.map(shortId));
  const settled = pass.record.progress.settled?.filter((id) => !own.includes(id));
  pass.progress({ checkedAt: pass.now, brokenJobs: [...new Set(broken.map(jobName))], settled });
  remember(pass, "settled", [...unwell, ...standInsOf(pass.allocations ?? [])]);
}
