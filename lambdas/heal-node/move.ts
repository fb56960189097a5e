import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { Service } from "../../core/cluster/services.ts";
import { findScalingHazard, isLive, readService } from "../../core/cluster/services.ts";
import { CODES, PERSIST_BEFORE_ACTING } from "../../core/contracts/stored/table.ts";
import { addSeconds, formatTime, later, secondsBetween } from "../../core/contracts/util/time.ts";
import { hasData } from "../../core/data/task-group.ts";
import { readPlacement } from "../../core/disruption/capacity.ts";
import { pinOf } from "../../core/disruption/pinning.ts";
import { migrationBlocker, singleReplicaStrategy } from "../../core/disruption/strategy.ts";
import { holdOnDisruption, systemJobsIn } from "../../core/disruption/system-updates.ts";
import type { Again } from "../../core/engine/engine.ts";
import { again, next, waitFor } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { outage } from "../../core/health/outage.ts";
import { describeFailingChecks } from "../../core/health/symptoms.ts";
import { claimOf, cordonNode, reopenClaim } from "../../core/nodes/cordons.ts";
import { shortId } from "../../core/nodes/harm.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { liftCordon } from "./cordon.ts";
import { awaitsPurge } from "./fail-over.ts";
import type { HealPass, HealStep } from "./state.ts";
import { noteMove } from "./state.ts";

// Nomad never moves a running replica that fails its checks. Moving a stateless replica costs a restart, and no node replacement.

const NAME = "move failing replicas";
/** Nomad usually places a replacement within this time. */
const PLACEMENT_SECONDS = 2;
/** The longest cordon for a move. */
const MOVE_SECONDS = 30;
/** How long checks have to fail before a move. After an agent restart, checks fail briefly until they have run again. */
const CONFIRM_SECONDS = 60;
/** How long a move waits for the pool to grow. */
const CAPACITY_SECONDS = 900;
/** Maximum number of replicas examined in one pass, since each costs requests. */
const MAX_EXAMINED = 5;

/** Stops the failing replicas on a cordoned node that has failed its probe, so that they need not wait for the drain. */
export const evacuate: HealStep = {
  name: NAME,
  isOptional: true,
  async run(pass) {
    const { node, verdict, healing, policies } = pass;
    const isFailed = verdict.name === "tasks-failing" && healing.tasks?.isProbed;
    if (!isFailed || node?.eligible !== false || !policies.heal.enabled) return next;
    const restartedAt = healing.restart?.endedAt;
    const confirmed = movable(pass, node).filter(
      ({ since, isRead }) =>
        isRead && secondsBetween(later(since, restartedAt ?? since), pass.now) >= CONFIRM_SECONDS,
    );
    for (const { allocation } of confirmed.slice(0, MAX_EXAMINED)) await stop(pass, allocation);
    return next;
  },
};

/**
 * On a node that has not failed a probe, moves a replica that keeps failing its checks, once for each version of its job.
 * The node is cordoned for a few seconds, so that Nomad chooses another node.
 */
export const moveOnce: HealStep = {
  name: NAME,
  async run(pass) {
    const { node, verdict } = pass;
    if (!node || verdict.cordons || awaitsPurge(pass)) return next;
    const wait = awaitReplacement(pass, node);
    if (wait) return wait;
    const choice = mayMove(pass) ? await choose(pass, node) : undefined;
    if (choice?.kind === "move") return move(pass, node, choice);
    if (choice || claimOf(pass) === "open") await liftCordon(pass, node);
    return choice ?? next;
  },
};

function mayMove(pass: HealPass): boolean {
  const { verdict, policies, record, pastDeadline } = pass;
  const isSound = verdict.weight === "well" || verdict.weight === "reported";
  const isReported = record.intents.some(({ reason }) => reason === "unhealthy");
  // An operator's request is deferred until healing has ended, and a move would delay it further.
  const hasDeferredRequest = record.later?.some(({ asked }) => asked) ?? false;
  return isSound && isReported && policies.heal.enabled && !pastDeadline && !hasDeferredRequest;
}

interface Failing {
  readonly allocation: Allocation;
  readonly since: Date;
  /** Its checks were read in this pass. */
  readonly isRead: boolean;
}

/** The service replicas that fail their checks and may leave the node. A canary is left to its deployment. */
function movable(
  { allocations = [], healing, policies, symptoms }: HealPass,
  node: NomadNode,
): Failing[] {
  return allocations.flatMap((allocation) => {
    const { jobType, isCanary, outline } = allocation;
    const isBlocked =
      hasData(outline, policies.disruption) ||
      singleReplicaStrategy(outline, policies.disruption).how === "blocked" ||
      migrationBlocker(outline) ||
      pinOf(outline, { nodeId: node.id, nodeName: node.name });
    const { since } = healing.failingChecks?.find(({ id }) => id === shortId(allocation)) ?? {};
    if (!since || isBlocked || jobType !== "service" || isCanary || !isLive(allocation)) return [];
    return {
      allocation,
      since,
      isRead: symptoms.some((each) => each.allocationId === allocation.id),
    };
  });
}

interface Move {
  readonly kind: "move";
  readonly allocation: Allocation;
  /** The replica's name with the version of its job. */
  readonly key: string;
}

/** @returns the next move, or what a move is waiting for; undefined if no replica is going to move. */
async function choose(pass: HealPass, node: NomadNode): Promise<Move | Again | undefined> {
  const failing = movable(pass, node).sort((a, b) => a.since.getTime() - b.since.getTime());
  const found = await Promise.all(
    failing.slice(0, MAX_EXAMINED).map((each) => examine(pass, node, each)),
  );
  const due = found.find((each) => each?.kind === "move");
  // If no move is due, a wait for capacity takes precedence, since scale-pools reads that wait's code and grows the
  // pool.
  if (!due) return found.find((each) => each?.kind === "again" && each.code) ?? found.find(Boolean);
  const [obstacle, systemJobs] = await Promise.all([outage(pass), pass.ports.nomad.systemJobs()]);
  // Lifting the cordon would roll a system job's unfinished update out to this node.
  const hold = holdOnDisruption(systemJobsIn(node.nodePool, systemJobs), pass.now);
  return obstacle || hold ? undefined : due;
}

async function examine(
  pass: HealPass,
  node: NomadNode,
  { allocation, since, isRead }: Failing,
): Promise<Move | Again | undefined> {
  const { policies, ports, config, now } = pass;
  const { name } = allocation;
  if (!isRead) return awaitChecks(pass, name, since);
  const service = await readService(pass, allocation, [allocation]);
  const replica = service?.replicas.find(({ id }) => id === allocation.id);
  if (!service || !replica || !failsOnlyHere(service, node)) return undefined;
  const { group } = service;
  const key = `${allocation.namespace}/${allocation.name}/${replica.version}`;
  // A replica moves only once. If the stored id is this allocation's, an earlier pass has crashed before the stop.
  if (((await ports.movedReplicas.get(key)) ?? allocation.id) !== allocation.id) return undefined;
  const dueAt = later(
    addSeconds(since, policies.heal.toleranceSeconds),
    addSeconds(replica.createdAt, group.healthyDeadlineSeconds),
  );
  if (now < dueAt) {
    const why = `${name} ${signOf(pass, allocation)}, and will be moved at ${formatTime(dueAt)} unless it recovers`;
    return again(Math.min(policies.heal.pollSeconds, secondsBetween(now, dueAt)), why);
  }
  const [unplaced] = (await readPlacement(pass, node, [{ name, group }])).unplaced;
  if (!unplaced) return { kind: "move", allocation, key };
  const mayGrow = config.groups.some(
    ({ capacity, join }) => capacity && join.nodePool === node.nodePool,
  );
  if (!mayGrow || secondsBetween(dueAt, now) >= CAPACITY_SECONDS) return undefined;
  const why = `${name} ${signOf(pass, allocation)}, and no other node has capacity for it`;
  return waitFor(CODES.blockedByJob, policies.heal.pollSeconds, why, unplaced.why);
}

/** Waits for unreadable checks, but only until the move would have been given up anyway. */
function awaitChecks(
  { policies: { heal }, now }: HealPass,
  name: string,
  since: Date,
): Again | undefined {
  const hasTimedOut = secondsBetween(since, now) >= heal.toleranceSeconds + CAPACITY_SECONDS;
  return hasTimedOut
    ? undefined
    : again(heal.pollSeconds, `the health checks of ${name} can't be read`);
}

/** Whether the job passes its checks on all other nodes, and is not being deployed. Otherwise the job is the likely cause. */
function failsOnlyHere(service: Service, { id }: NomadNode): boolean {
  const { replicas, responding, checks } = service;
  const elsewhere = replicas.filter(({ nodeId }) => nodeId !== id);
  return (
    checks === "read" &&
    elsewhere.every((each) => responding.includes(each)) &&
    !findScalingHazard(service)
  );
}

async function move(
  pass: HealPass,
  node: NomadNode,
  { allocation, key }: Move,
): Promise<StepResult> {
  if (pass.mode !== "act") {
    await stop(pass, allocation);
    return next;
  }
  if (node.eligible && claimOf(pass) !== "open") {
    reopenClaim(pass);
    return again(0, PERSIST_BEFORE_ACTING);
  }
  await pass.ports.movedReplicas.put(key, allocation.id);
  if (node.eligible) await cordonNode(pass, node.id, "cordoned the node while a replica moves");
  noteMove(pass, shortId(allocation));
  try {
    await stop(pass, allocation);
  } catch (error) {
    if (!(error instanceof PortError) || error.kind !== "denied") throw error;
    pass.saw(`${allocation.name} is not moved: ${error.message}`);
    // Marks the replica as moved. Otherwise every healing operation would cordon the node for this replica again.
    await pass.ports.movedReplicas.put(key, "denied");
  }
  return MOVING;
}

const MOVING = again(
  PLACEMENT_SECONDS,
  "the node stays cordoned until Nomad has placed the replica elsewhere",
);

/**
 * Waits until the replacement is placed, and until Nomad shows the cordon. If a stale response showed the node as
 * eligible, Drover would drop its claim without lifting the cordon, which would then look like an operator's.
 */
function awaitReplacement(pass: HealPass, node: NomadNode): Again | undefined {
  const {
    healing: { moving },
    allocations = [],
    now,
  } = pass;
  if (!moving) return undefined;
  const isPlaced = allocations.some((each) => shortId(each) === moving.id && each.nextId);
  if ((!isPlaced || node.eligible) && secondsBetween(moving.at, now) < MOVE_SECONDS) return MOVING;
  noteMove(pass, undefined);
  return undefined;
}

function signOf({ healing }: HealPass, allocation: Allocation): string {
  return describeFailingChecks(
    healing.failingChecks?.find(({ id }) => id === shortId(allocation)) ?? {},
  );
}

function stop(pass: HealPass, allocation: Allocation): Promise<unknown> {
  const sign = signOf(pass, allocation);
  const text = `stopped ${allocation.name} (${shortId(allocation)}), which ${sign}, so that Nomad replaces it`;
  const repair = pass.asRepair(`moved ${allocation.name}, which ${sign}`);
  return pass.act(text, () => pass.ports.nomad.stopAllocation(allocation, allocation.id), {
    ...repair,
    action: "move",
    allocations: 1,
  });
}
