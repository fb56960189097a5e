import type { Allocation, PooledNode } from "../cluster/ports/cluster.ts";
import type { SlotHolder } from "../cluster/ports/index.ts";
import type { Roster } from "../cluster/roster.ts";
import type { Service } from "../cluster/services.ts";
import { nodesOf, type Share } from "../contracts/config/groups.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { addSeconds, secondsBetween } from "../contracts/util/time.ts";
import { countUnavailable, isNodeOf, isTaken } from "../disruption/budget.ts";
import { hasForcedReason } from "../disruption/plan.ts";
import { next } from "../engine/engine.ts";
import { reserving } from "../engine/ports/deadline.ts";
import { PortError } from "../engine/ports/index.ts";
import { ifUnreadable } from "../engine/stored.ts";
import type { Obstacle } from "./obstacles.ts";
import type { Pass, Step } from "./pass.ts";
import { locationIn, readRoster } from "./roster.ts";

/** A slot that is never released becomes free this long after the drain should have ended. */
const AFTER_DEADLINE_SECONDS = 3_600;
/** How often a waiting node asks for a slot. Many may wait, so the pauses get longer. */
const PAUSE_SECONDS = { least: 15, most: 60 };
const PAUSE_SHARE = 1 / 8;
/** The time that a check leaves for releasing its slot. */
const RELEASE_SECONDS = 1;

/**
 * Notes in the record in which pool's budget a slot will be taken. It has to be stored first, so that the
 * slot is released even if the pass dies.
 * @returns whether the record has to be stored now.
 */
export function planSlot(pass: Pass): boolean {
  if (pass.mode !== "act" || pass.record.progress.slot) return false;
  pass.progress({ slot: { pool: poolOf(pass) } });
  return true;
}

/** The other nodes of the pool at the moment when a slot is given. */
export interface Neighbours {
  /** Their allocations are about to go. */
  readonly leaving: ReadonlySet<NomadNodeId>;
  /** The nodes from which Nomad is moving allocations, or will in a moment. */
  readonly draining: readonly NomadNodeId[];
  readonly poolSize: number;
  /** The roll that asks keeps some of them cordoned. */
  readonly isRolling: boolean;
  /** What the condition has read for this request, and need not read again when it is asked about more neighbours. */
  readonly known: {
    services?: Service[];
    readonly allocations: Map<NomadNodeId, Promise<Allocation[]>>;
  };
}

type Condition = (neighbours: Neighbours) => Promise<Obstacle | undefined>;

/**
 * Takes a slot in the disruption budget of the node's pool. A node that has one is judged again, and may lose it.
 * @param condition is asked last, and knows every node that got its slot earlier. So two nodes never rely on each other.
 * @returns what stands in the way, or undefined when the node has a slot.
 */
export async function takeSlot(pass: Pass, condition?: Condition): Promise<Obstacle | undefined> {
  const { ports, record, node } = pass;
  const { pool = poolOf(pass), takenAt } = record.progress.slot ?? {};
  const holder = { nodeId: record.nodeId, nomadNodeId: node?.id };
  if (pass.isDryRun) {
    const held = await ports.budget.holders(pool, holder.nodeId);
    const usage = await readUsage(pass, pool, false);
    const unmet = await condition?.(await usage.neighbours(held));
    return usage.whyFull(held) ?? unmet;
  }
  const answer = await pass.act(
    `reserved a slot in the disruption budget of pool ${pool}`,
    async () => {
      const obstacle = await reserve(pass, pool, holder, condition);
      if (obstacle) await ports.budget.release(pool, holder.nodeId);
      pass.progress({ slot: { pool, ...(!obstacle && { takenAt: takenAt ?? pass.now }) } });
      return obstacle ?? (takenAt ? "kept" : "done");
    },
  );
  return typeof answer === "object" ? answer : undefined;
}

/**
 * The condition costs many requests, so the budget's compare-and-swap only counts. If other nodes have taken slots in the
 * meantime, the condition is asked once more, with the slot held.
 */
async function reserve(
  pass: Pass,
  pool: string,
  holder: SlotHolder,
  condition?: Condition,
): Promise<Obstacle | undefined> {
  const { budget } = pass.ports;
  const before = await budget.holders(pool, holder.nodeId);
  // Many nodes may wait, so a refusal can rest on cached data. A slot is only given on current data.
  const isWaiting = !pass.record.progress.slot?.takenAt;
  const full = isWaiting && (await readUsage(pass, pool, true)).whyFull(before);
  if (full) return full;
  const usage = await readUsage(pass, pool, false);
  const obstacle = usage.whyFull(before) ?? (await condition?.(await usage.neighbours(before)));
  if (obstacle) return obstacle;
  const until = addSeconds(pass.now, pass.policy.timeoutSeconds + AFTER_DEADLINE_SECONDS);
  let held = before;
  const refusal = await budget.take(pool, holder, until, async (others) => {
    // A holder that has finished meanwhile still counts: the roster is too old to show what became of its node.
    held = [...new Map([...before, ...others].map((each) => [each.nodeId, each])).values()];
    return usage.whyFull(held);
  });
  // Newcomers have seen the slot that this node already had.
  if (refusal || !isWaiting || held.length === before.length) return refusal;
  try {
    return await reserving(RELEASE_SECONDS, async () => condition?.(await usage.neighbours(held)));
  } catch (error) {
    // A node that could not be checked must not use up the budget.
    await budget.release(pool, holder.nodeId);
    throw error;
  }
}

/** The pause before the next request for a slot. */
export function slotPauseSeconds({ waitingSince, now }: Pass): number {
  const waited = waitingSince ? secondsBetween(waitingSince, now) : 0;
  const { least, most } = PAUSE_SECONDS;
  return Math.min(most, Math.max(least, Math.floor(waited * PAUSE_SHARE)));
}

export const releaseSlot: Step = {
  name: "release the slot",
  isOptional: true,
  async run(pass) {
    const { slot } = pass.record.progress;
    if (!slot || pass.isDryRun) return next;
    await pass.ports.budget.release(slot.pool, pass.record.nodeId);
    pass.progress({ slot: undefined });
    return next;
  },
};

function poolOf({ joinPolicy, node }: Pass): string {
  return node?.nodePool ?? joinPolicy.nodePool;
}

/** A pool at one moment, to be judged with the other holders of its slots. */
interface Usage {
  whyFull(held: readonly SlotHolder[]): Obstacle | undefined;
  neighbours(held: readonly SlotHolder[]): Promise<Neighbours>;
}

async function readUsage(pass: Pass, pool: string, isRecentEnough: boolean): Promise<Usage> {
  const { record, policies } = pass;
  const run = pass.request?.run;
  const cordoned = run ? await pass.ports.requests.cordonedBy(run) : [];
  const emptied = run && pass.request?.terminate ? await pass.ports.requests.emptiedBy(run) : [];
  const own = record.group && (await pass.ports.autoScaling.group(record.group));
  const member = own?.members.find(({ instanceId }) => instanceId === record.nodeId);
  const zone = member?.zone ?? (await pass.ports.compute.instance(pass.instanceId))?.zone;
  const read = (where?: string): Promise<Roster> => readRoster(pass, pool, isRecentEnough, where);
  // Side by side, here and in the check: all of an admission has to fit into one pass, also if Nomad is slow.
  const [whole, there] = await Promise.all([read(), zone ? read(zone) : undefined]);
  const roster = stillServing(cordoned, whole);
  const location = locationIn(whole, pool, pass);
  if (!own || !roster.groups.some(({ name }) => name === own.name))
    throw new PortError("auto-scaling", "unavailable", "the node's group can't be read");
  const isBroken = pass.healing.tasks ?? pass.healing.cordon;
  const self = { ...record, isReady: pass.node?.status === "ready" && !isBroken };
  const known = { allocations: new Map() };
  // What the roll has emptied and terminated counts only until its replacement is in service, not until its clean-up ends.
  const ended = new Set(emptied.filter((id) => !roster.serving.has(id)));
  return {
    whyFull(holders) {
      const { held = [], gone = [] } = Object.groupBy(
        holders.filter(({ nodeId }) => location.has(nodeId)),
        ({ nodeId }) => (ended.has(nodeId) ? "gone" : "held"),
      );
      const whyFullIn = (where: string, part: Roster, share: Share): Obstacle | undefined => {
        const away = countUnavailable(without(gone, stillServing(cordoned, part)), held, self);
        return whyFull(where, away, part.size, share);
      };
      return (
        whyFullIn(location.name, location.roster, policies.budget.pool) ??
        (there && whyFullIn(`zone ${zone}`, there, policies.budget.zone))
      );
    },
    async neighbours(held) {
      const [leaving, draining] = await Promise.all([
        findLeaving(pass, roster, held),
        findDraining(pass, roster, held),
      ]);
      return { leaving, draining, poolSize: roster.size, isRolling: cordoned.length > 0, known };
    },
  };
}

/**
 * An admitted drain counts, since its last check may just be over. So does a holder whose pass has not stored its slot
 * yet, and may be admitting a drain. Other holders of a slot are only cordoned.
 */
async function findDraining(
  { ports }: Pass,
  { listed }: Roster,
  held: readonly SlotHolder[],
): Promise<NomadNodeId[]> {
  const ready = listed.filter(({ status }) => status === "ready");
  const found = ready.map(async (node) => {
    if (node.draining) return [node.id];
    const holder = held.find((each) => isNodeOf(node, each));
    const work = holder && (await ports.nodes.get(holder.nodeId).catch(ifUnreadable(undefined)));
    const { admittedAt, slot } = work?.progress ?? {};
    return admittedAt || (slot && !slot.takenAt) ? [node.id] : [];
  });
  return (await Promise.all(found)).flat();
}

/** Each cordoned node costs a request. */
const MAX_CORDONED = 50;

/** The other nodes of a pool whose allocations are about to go. */
export async function findLeaving(
  { ports, record }: Pass,
  { listed, isPassing, instanceOf }: Roster,
  held: readonly SlotHolder[],
): Promise<Set<NomadNodeId>> {
  const others = listed.filter(({ id }) => id !== record.nomadNodeId);
  const isGoing = (node: PooledNode): boolean =>
    isTaken(node, held) || node.status !== "ready" || isPassing(node);
  // Between the cordon and the drain, only its record shows that EC2 takes an instance back.
  const cordoned = others.filter((node) => !node.eligible && !isGoing(node));
  const forced = cordoned.slice(0, MAX_CORDONED).map(async (node) => {
    const id = instanceOf(node);
    const work = id && (await ports.nodes.get(id).catch(ifUnreadable(undefined)));
    return work?.flow === "drain-client" && !work.finished && hasForcedReason(work) ? [node] : [];
  });
  const leaving = [...others.filter(isGoing), ...(await Promise.all(forced)).flat()];
  return new Set(leaving.map(({ id }) => id));
}

/** The nodes that a roll has cordoned, so that allocations move only once, do not count against that roll. */
function stillServing(cordoned: readonly NomadNodeId[], roster: Roster): Roster {
  const restore = (node: PooledNode): PooledNode =>
    cordoned.includes(node.id) && !node.draining
      ? { ...node, eligible: true, drained: false }
      : node;
  return { ...roster, nodes: roster.nodes.map(restore), listed: roster.listed.map(restore) };
}

function without(gone: readonly SlotHolder[], roster: Roster): Roster {
  const nodes = roster.nodes.filter((node) => !gone.some((each) => isNodeOf(node, each)));
  return { ...roster, nodes };
}

function whyFull(where: string, away: number, size: number, share: Share): Obstacle | undefined {
  const most = nodesOf(share, size);
  if (away < most) return undefined;
  const detail = `${away} of ${size} nodes are unavailable, and at most ${most} may be`;
  return { why: `the disruption budget of ${where} is used up`, detail };
}
