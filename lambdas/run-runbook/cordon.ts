import { hasReached } from "../../core/cluster/phase.ts";
import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { GroupName, NodeId } from "../../core/contracts/ids.ts";
import { isHeldForDrain, isInService } from "../../core/contracts/lifecycle.ts";
import { isReplaced, type RunNode } from "../../core/contracts/stored/run-item.ts";
import { hasForcedReason } from "../../core/disruption/plan.ts";
import { reserving } from "../../core/engine/ports/deadline.ts";
import { allEnded, PortError } from "../../core/engine/ports/index.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { liftCordonOf } from "../../core/nodes/lift-cordon.ts";
import type { RunPass, RunRecord } from "./run.ts";
import {
  hasLastingBlocker,
  inProgress,
  lacksCapacity,
  secondsSinceAdvance,
  surplusOf,
} from "./window.ts";

/**
 * Nomad would move the allocations of a drained node to outdated nodes, too, from where they have to move again. So a roll makes
 * those ineligible, but only while allocations move and none lacks capacity. If Nomad can't be used, the roll does without.
 * The nodes that the roll has asked for are among them, until their drains take the cordon over.
 * Outdated nodes that stay are cordoned again while the roll removes a surplus node. New nodes are, while services that
 * fail on the new image return to the old ones.
 */

type Cordon = NonNullable<RunRecord["cordon"]>;

/** How soon a roll notices that an allocation lacks capacity. */
export const CORDON_POLL_SECONDS = 3;
/** Since the roll last asked for a node. */
const MAX_SECONDS = 300;
/** A node that has not begun to drain by then waits for something else. */
const BEGIN_SECONDS = 45;
/** One pass has to be able to change all of them. */
const MAX_NODES = 200;
/** The end of a pass is kept for choosing nodes. If Nomad is too slow to plan a cordon before, the drains do without. */
const CHOICE_SECONDS = 10;

/**
 * Notes in the record which of these instances' nodes will be made ineligible.
 * @returns "not yet" while drains that have begun without a cordon may count on the capacity of these nodes.
 */
export async function planCordon(
  pass: RunPass,
  members: readonly GroupMember[],
): Promise<"not yet" | undefined> {
  if (members.length === 0 || members.length > MAX_NODES || pass.record.cordon) return undefined;
  const isMoving = inProgress(pass).some(({ phase }) => phase !== "empty");
  if (isMoving && secondsSinceAdvance(pass) < MAX_SECONDS) return "not yet";
  try {
    const cordon = await reserving(CHOICE_SECONDS, () => findCordon(pass, members));
    if (cordon.nodes.length > 0) pass.record = { ...pass.record, cordon };
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    pass.saw(`allocations may move to outdated nodes, since Nomad can't be used: ${error.message}`);
  }
  return undefined;
}

async function findCordon(pass: RunPass, members: readonly GroupMember[]): Promise<Cordon> {
  const nomad = await pass.ports.nomad();
  const blockedJobs = await nomad.blockedJobs();
  const found = members.map(async ({ instanceId: nodeId }) => {
    const [[node], record] = await Promise.all([
      nomad.findNodes(nodeId, []),
      pass.ports.nodes.get(nodeId).catch(ifUnreadable(undefined)),
    ]);
    const isFree = node?.status === "ready" && node.eligible && (!record || record.finished);
    const lastDrainAt = node?.lastDrain?.startedAt ?? new Date(0);
    return isFree ? [{ nodeId, nomadNodeId: node.id, lastDrainAt }] : [];
  });
  const nodes = (await Promise.all(found)).flat();
  return { at: pass.now, nodes, blockedJobs };
}

/** Sets a planned cordon, and lifts one whose reason is over. */
export async function keepCordon(pass: RunPass, group: GroupName): Promise<void> {
  const { cordon } = pass.record;
  if (!cordon) return;
  let why: string | undefined;
  try {
    why = await whyLift(pass, cordon, group);
    if (!why && !cordon.isSet) await setCordon(pass, cordon);
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    why = error.message;
  }
  if (why) await liftCordon(pass, why);
}

async function setCordon(pass: RunPass, cordon: Cordon): Promise<void> {
  const nomad = await pass.ports.nomad();
  const action = `made ${cordon.nodes.length} outdated nodes ineligible, so that allocations move to new ones`;
  await pass.act(action, () =>
    allEnded(cordon.nodes.map(({ nomadNodeId }) => nomad.setEligibility(nomadNodeId, false))),
  );
  pass.record = { ...pass.record, cordon: { ...cordon, isSet: true } };
}

async function whyLift(
  pass: RunPass,
  cordon: Cordon,
  group: GroupName,
): Promise<string | undefined> {
  const { record, ports } = pass;
  if (record.stopped && record.stopped.at >= cordon.at) return "the run stops";
  if (secondsSinceAdvance(pass) >= MAX_SECONDS) return "the drains take long";
  const isMoving =
    inProgress(pass).some((node) => isAboutToMove(node, pass)) ||
    surplusOf(pass).some((node) => surplusNeedsCordon(node, pass));
  if (!isMoving) return "no allocations are moving";
  const mode = (await ports.control.modes())(group);
  if (mode !== "act") return `the mode of the group is ${mode}`;
  const leaving = await findLeaving(pass, group);
  if (leaving) return `${leaving} has to leave, and its allocations may need them`;
  const { nodePool } = policiesOf(pass.config, group).join;
  const blocked = await (await ports.nomad()).blockedJobs(nodePool);
  const job = blocked.find((each) => !cordon.blockedJobs.includes(each));
  return job && `job ${job} needs capacity`;
}

/** Whether the node's allocations move, or will as soon as the drains before it are over. */
function isAboutToMove(node: RunNode, pass: RunPass): boolean {
  const { phase = "waiting", blockers } = node;
  if (phase === "moving" || phase === "empty") return phase === "moving";
  const isByNeighbours = blockers?.every(({ blocker }) =>
    ["degraded", "last-replica"].includes(blocker),
  );
  if (blockers) return isByNeighbours === true && !hasLastingBlocker(node);
  const isNext = inProgress(pass).some((each) => each.phase === "empty");
  return isNext || secondsSinceAdvance(pass) < BEGIN_SECONDS;
}

/** The services of a surplus node get the capacity of outdated nodes only to bring the group back to its owner's maximum. */
function surplusNeedsCordon(node: RunNode, { record }: RunPass): boolean {
  if (node.isOver || node.phase === "empty" || hasLastingBlocker(node)) return false;
  return !(lacksCapacity(node) && record.surge?.maximum);
}

/**
 * An instance of the pool that drains for another reason than the roll. Waiting for a blocked evaluation would be too
 * late: an allocation that is placed late gets no migrating disk.
 */
async function findLeaving(pass: RunPass, group: GroupName): Promise<string | undefined> {
  const { config, ports } = pass;
  const { nodePool } = policiesOf(config, group).join;
  const ofPool = config.groups.filter(({ join }) => join.nodePool === nodePool);
  const groups = await Promise.all(
    ofPool.map(({ name }) => ports.autoScaling.group(name, "fresh")),
  );
  const members = groups
    .flatMap((each) => each?.members ?? [])
    .filter((each) => isInService(each) || isHeldForDrain(each));
  const isRolled = (id: NodeId): boolean =>
    [...pass.nodes, ...surplusOf(pass)].some(({ nodeId, isOver }) => nodeId === id && !isOver);
  const ending = members.find((each) => !isInService(each) && !isRolled(each.instanceId));
  if (ending) return ending.instanceId;
  // Auto Scaling shows neither a Spot warning nor a voluntary drain.
  const records = await Promise.all(
    members
      .slice(0, MAX_NODES)
      .map(({ instanceId }) => ports.nodes.get(instanceId).catch(ifUnreadable(undefined))),
  );
  return records.find((record) => {
    if (record?.flow !== "drain-client" || record.finished || hasReached(record.progress, "empty"))
      return false;
    if (hasForcedReason(record)) return true;
    // Only the roll's own drains have looked for capacity with the cordon in place.
    if (isRolled(record.nodeId) && record.intents.every(({ asked }) => asked)) return false;
    const { keptUntil, checkedAt, ineligibleAt } = record.progress;
    return !keptUntil && (checkedAt ?? ineligibleAt);
  })?.nodeId;
}

/**
 * Makes the nodes eligible again, except those that somebody has drained meanwhile.
 * @throws {PortError} and keeps the cordon in the record, so that the next pass tries again.
 */
export async function liftCordon(pass: RunPass, why: string): Promise<void> {
  const { cordon } = pass.record;
  if (!cordon) return;
  const nomad = await pass.ports.nomad();
  const lift = async ({
    nodeId,
    nomadNodeId,
    lastDrainAt = cordon.at,
  }: Cordon["nodes"][number]) => {
    const cordoned = { nodeId, nomadNodeId, since: lastDrainAt };
    if (await liftCordonOf(cordoned, { nomad, nodes: pass.ports.nodes }, pass.now))
      pass.saw(`${nodeId} stays ineligible: somebody has drained it`);
  };
  // A drain may take its node over at any moment, so those writes must not queue behind all the others.
  const { asked = [], others = [] } = Object.groupBy(cordon.nodes, ({ nodeId }) => {
    const node = pass.node(nodeId);
    if (node?.isOver && isReplaced(node)) return "gone";
    return node && !node.isOver ? "asked" : "others";
  });
  await pass.act(`made the outdated nodes eligible again: ${why}`, () =>
    allEnded(asked.map(lift)).finally(() => allEnded(others.map(lift))),
  );
  pass.record = { ...pass.record, cordon: undefined };
}
