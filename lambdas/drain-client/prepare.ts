import { orUnread } from "../../core/cluster/failed-calls.ts";
import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import { groupName } from "../../core/cluster/job-names.ts";
import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { readRoster } from "../../core/cluster/read-roster.ts";
import { startedUnhealthy } from "../../core/cluster/replicas.ts";
import type { Roster } from "../../core/cluster/roster.ts";
import { isLive, isRunning, readServices } from "../../core/cluster/services.ts";
import type { NomadNodeId } from "../../core/contracts/ids.ts";
import { isLaunching } from "../../core/contracts/lifecycle.ts";
import { CAPACITY_VALID_SECONDS } from "../../core/contracts/stored/capacity.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { readPlacement } from "../../core/disruption/capacity.ts";
import { demandsOf, mayServe } from "../../core/disruption/moves.ts";
import { findLeaving } from "../../core/disruption/usage.ts";
import { next, OUT_OF_TIME, waitFor } from "../../core/engine/engine.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { SPOT_SECONDS } from "../../core/nodes/intents.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { retrySeconds } from "../../core/nodes/pass.ts";
import { drainEndsAt } from "./drain.ts";
import { abort } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn, waitsAt } from "./state.ts";
import { raiseCounts, surgeOf } from "./surge.ts";

/** Adds a second replica to single-replica services if the policy says so. A voluntary drain waits for these replicas. */
export const surge: DrainStep = {
  name: "surge",
  needsNomad: true,
  async run(pass) {
    const node = nodeToPrepare(pass);
    const why = node && !isPrepared(pass) && (await raiseCounts(pass, node));
    if (!why) return next;
    if (pass.pastDeadline) return abort(pass, `timed out: ${why}`);
    return waitFor(PREPARING, pass.policy.pollSeconds, why);
  },
};

/** A drain with a deadline spends a part of its time on waiting for capacity and on second replicas. */
export const prepare: DrainStep = {
  name: "prepare",
  async run(pass) {
    const node = nodeToPrepare(pass);
    if (!node || isPrepared(pass)) return next;
    const wait = await awaitCapacity(pass, node);
    if (wait) return waitFor(PREPARING, ...wait);
    if (pass.plan.intents.some(({ reason }) => reason === "spot-interruption")) {
      const why = await limitedTo(SPOT.readSeconds, pass.ports.clock, () =>
        // After a failed call the drain begins, since a retry would use up the time of all services.
        orUnread(pass, keepSingleReplicasUp(pass, node)),
      );
      return why ? waitFor(PREPARING, SPOT.pollSeconds, why) : next;
    }
    // A node that was added for a surge needs time to boot. So where scale-pools adds nodes, only a third of the time
    // is reserved for the drain, instead of two thirds.
    const maySurge = isScaledByDrover(pass, node)
      ? hasTimeToPrepare(pass, 1 / 3)
      : hasTimeToPrepare(pass);
    const why = maySurge && (await raiseCounts(pass, node));
    return why ? waitFor(PREPARING, pass.policy.pollSeconds, why) : next;
  },
  onError({ kind, message }, pass) {
    const isTransient = kind === "unavailable" || kind === "throttled";
    const mayWait =
      hasTimeToPrepare(pass) || (secondsSpent(pass) < RETRY_SECONDS && hasTimeForBriefWait(pass));
    return isTransient && mayWait ? waitFor(PREPARING, retrySeconds(pass), message) : next;
  },
};

const PREPARING = CODES.preparing;
/** How long failed calls are retried when time is short. A Spot warning leaves time for only one or two retries. */
const RETRY_SECONDS = 4;

function nodeToPrepare(pass: DrainPass): NomadNode | undefined {
  const { node, instanceEnds } = pass;
  const isAhead = node && !node.drain && isIn(pass, "pending", "cordoned");
  return isAhead && !isDownOrDisconnected(node) && !instanceEnds ? node : undefined;
}

/**
 * Whether the previous pass finished the preparation, and ran out of time before starting the drain. If Nomad is slow, a
 * pass that repeated the preparation would run out of time too.
 */
function isPrepared(pass: DrainPass): boolean {
  return pass.record.waiting?.code === OUT_OF_TIME && waitsAt(pass, "drain");
}

const CAPACITY_PAUSE_SECONDS = 15;
/** The time in which a roll usually notices a terminating instance and makes its cordoned nodes eligible. */
const UNCORDON_SECONDS = 8;

/** Maximum number of other leaving nodes for whose allocations capacity is reserved. Each node costs a request. */
const MAX_NEIGHBOURS = 10;

/**
 * Waits for the nodes that scale-pools adds for this drain. For a single replica, a migrating disk, or a group that is
 * emptied, also waits for other new or cordoned nodes. Otherwise Nomad would stop the allocation with nowhere to place it, and Nomad copies no disk
 * to a replacement that is placed late.
 */
async function awaitCapacity(
  pass: DrainPass,
  node: NomadNode,
): Promise<[seconds: number, why: string] | undefined> {
  const services = await readMovable(pass, node);
  const isEmptied = services.length > 0 && hasTimeToPrepare(pass) && (await isGroupEmptied(pass));
  const isFragile = ({ outline }: Allocation): boolean =>
    isEmptied || outline.count === 1 || outline.disk === "migrate";
  const hasDisk = services.some(({ outline }) => outline.disk === "migrate");
  const mayGrow = services.length > 0 && hasTimeForBoot(pass) && (await mayGetNodes(pass, node));
  const mayWaitLong = mayGrow || hasTimeToPrepare(pass);
  const mayWait =
    services.some(isFragile) && (mayWaitLong || (hasDisk && hasTimeForBriefWait(pass)));
  if (!mayGrow && !mayWait) return undefined;
  const roster = await readRoster(pass, node.nodePool, pass.isCrowded);
  const { groups, serving, absent, nodes, isInTransition } = roster;
  const desired = groups.reduce((sum, { desiredCapacity }) => sum + desiredCapacity, 0);
  const joined = serving.size - absent - Number(serving.has(pass.instanceId));
  const hasCordoned = nodes.some(
    (each) =>
      each.id !== node.id &&
      each.status === "ready" &&
      !each.eligible &&
      !each.draining &&
      !isInTransition(each),
  );
  // Other leaving nodes may take the capacity that is free now, and Drover can't evaluate every constraint.
  if (hasCordoned && hasDisk && secondsSpent(pass) < UNCORDON_SECONDS) {
    return [
      1,
      "a cordoned node may become eligible again, and take an allocation with a migrating disk",
    ];
  }
  if (!mayGrow && !hasCordoned && (joined >= desired || !mayWaitLong)) return undefined;
  // Nomad moves all jobs at once, so the other jobs may take the capacity first.
  const demands = (await readServices(pass, services, startedUnhealthy)).flatMap((service) =>
    demandsOf(service, pass.policies.disruption).map((demand) => ({
      ...demand,
      isReserved: !mayGrow && !service.own.some(isFragile),
    })),
  );
  const reserving = new Set((await findNeighbours(pass, roster)).slice(0, MAX_NEIGHBOURS));
  const { unplaced } = await readPlacement(pass, node, demands, reserving);
  if (unplaced.length === 0) return undefined;
  const lacking = new Set(unplaced.map(({ group, why }) => `${groupName(group)}: ${why}`));
  const why = `a node may soon join or be uncordoned, and provide capacity for ${listed([...lacking], "; ")}`;
  return [mayWaitLong ? CAPACITY_PAUSE_SECONDS : pass.policy.pollSeconds, why];
}

/** The limits of the waits after a Spot warning. */
const SPOT = {
  /** How long after the warning a surge may delay the drain, and with it the migration of the other services. */
  surgeSeconds: 60,
  /** Nomad has no deadline until the drain begins. So a wait ends this long before the tasks must stop, in case a pass is late. */
  marginSeconds: 15,
  /** The time for the requests of one pass. Together with `pollSeconds`, it fits into the margin. */
  readSeconds: 5,
  pollSeconds: 2,
} as const;

/**
 * Uses a Spot warning's two minutes for single replicas, which a drain would stop at once.
 * @returns what to wait for; undefined when the drain has to begin.
 */
async function keepSingleReplicasUp(pass: DrainPass, node: NomadNode): Promise<string | undefined> {
  const { record, policy, now } = pass;
  const movable = await readMovable(pass, node);
  const hasSingle = movable.some((each) => each.outline.count === 1 || surgeOf(pass, each));
  // A disk is copied only after its allocation has stopped, and may need all of the time.
  const hasDisk = movable.some(({ outline }) => outline.disk === "migrate");
  const stopAt = drainEndsAt(record.deadlineAt, now, policy, pass.allocations);
  const hasTime = secondsBetween(now, stopAt) > SPOT.marginSeconds;
  if (!hasSingle || hasDisk || !hasTime) return undefined;
  // In a storm, ticks are late, and a second replica may land on a node whose warning is still queued. Some of a storm's
  // messages arrive in small batches, so the leaving nodes are counted too.
  if (pass.isCrowded) return undefined;
  const roster = await readRoster(pass, node.nodePool, true);
  if ((await findNeighbours(pass, roster)).length > MAX_NEIGHBOURS) return undefined;
  const maySurge = SPOT_SECONDS - secondsLeft(pass) < SPOT.surgeSeconds;
  const why = maySurge && (await raiseCounts(pass, node));
  return why || awaitNewNode(pass, node, movable.filter(isLive), roster);
}

/** Lets single replicas serve while a node is on its way, unless a drain could move any of the allocations now. */
async function awaitNewNode(
  pass: DrainPass,
  node: NomadNode,
  allocations: readonly Allocation[],
  { groups, absent }: Roster,
): Promise<string | undefined> {
  const isBooting = absent > 0 || groups.some(({ members }) => members.some(isLaunching));
  if (!isBooting && !(await mayGetNodes(pass, node))) return undefined;
  const services = await readServices(pass, allocations, startedUnhealthy);
  const single = services.filter((each) => each.group.count === 1 && mayServe(each).length > 0);
  if (single.length === 0) return undefined;
  const demands = services.flatMap(({ group, own }) => own.map(({ name }) => ({ name, group })));
  const { unplaced } = await readPlacement(pass, node, demands);
  if (unplaced.length < demands.length) return undefined;
  const names = listed(single.map(({ group }) => groupName(group)));
  return `no other node has capacity for ${names}: the drain begins when a node joins, or when the tasks must stop`;
}

/** The node's service allocations that a drain moves to other nodes. */
async function readMovable(pass: DrainPass, node: NomadNode): Promise<Allocation[]> {
  return (await readAllocations(pass, node.id)).filter(
    (each) => each.jobType === "service" && isRunning(each) && !pass.hasKeptData(each),
  );
}

/** The other leaving nodes of the pool whose allocations have yet to move. */
async function findNeighbours(pass: DrainPass, roster: Roster): Promise<NomadNodeId[]> {
  const leaving = await findLeaving(pass, pass.record.nomadNodeId, roster, []);
  return roster.listed
    .filter(({ id, status, drained }) => leaving.has(id) && status === "ready" && !drained)
    .map(({ id }) => id);
}

/** Terraform empties a group as soon as the instances of its replacement are in service, which is before their nodes register. */
async function isGroupEmptied({ group, ports }: DrainPass): Promise<boolean> {
  const found = group && (await ports.autoScaling.group(group));
  return found?.desiredCapacity === 0;
}

/** Whether scale-pools adds nodes for this drain, or has not seen the drain yet. */
async function mayGetNodes(pass: DrainPass, node: NomadNode): Promise<boolean> {
  const { ports, record } = pass;
  if (!isScaledByDrover(pass, node) || pass.mode !== "act") return false;
  const { checkedAt, drains } = (await ports.capacity?.get("capacity")) ?? {};
  if (!checkedAt || secondsBetween(checkedAt, pass.now) > CAPACITY_VALID_SECONDS) return false;
  const answer = drains?.find(({ nodeId }) => nodeId === record.nodeId);
  return answer?.getsCapacity ?? secondsSpent(pass) < CAPACITY_VALID_SECONDS;
}

function isScaledByDrover({ config }: DrainPass, { nodePool }: NomadNode): boolean {
  return config.groups.some(({ capacity, join }) => capacity && join.nodePool === nodePool);
}

/** Minimum time that the preparation leaves for the drain itself. */
const DRAIN_SECONDS = 120;

/** Whether the preparation may continue. @param share the share of the total time that is reserved for the drain itself. */
function hasTimeToPrepare(pass: DrainPass, share = 2 / 3): boolean {
  const isHeld = pass.plan.class !== "forced" || pass.isHeldByHooks;
  const left = secondsLeft(pass);
  return isHeld && left > Math.max(DRAIN_SECONDS, share * (left + secondsSpent(pass)));
}

function hasTimeForBoot(pass: DrainPass): boolean {
  return hasTimeToPrepare(pass, 1 / 3) && secondsLeft(pass) > 2 * secondsToStop(pass);
}

/** Whether a brief wait fits, even after a Spot warning. The tasks must need less than half of the remaining time to stop. */
function hasTimeForBriefWait(pass: DrainPass): boolean {
  return secondsLeft(pass) > Math.max(3 * secondsSpent(pass), 2 * secondsToStop(pass));
}

function secondsToStop({ allocations = [], policy }: DrainPass): number {
  const needed = allocations
    .filter(isRunning)
    .map((each) => each.stopSeconds(policy.maxKillTimeoutSeconds));
  return Math.max(UNCORDON_SECONDS, ...needed);
}

function secondsSpent(pass: DrainPass): number {
  return pass.secondsWaitedFor(PREPARING);
}

function secondsLeft({ record, now }: DrainPass): number {
  return secondsBetween(now, record.deadlineAt);
}
