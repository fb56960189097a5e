import type { GroupMember, ScalingGroup } from "../../core/cluster/ports/aws.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import type { GroupName, InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { isReplaced, type RunNode } from "../../core/contracts/stored/run-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { namesVolumeZone } from "../../core/disruption/volumes.ts";
import { again, finish } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import {
  countsTowardsSize,
  inFullestZones,
  lowerSize,
  type SizedGroup,
} from "../../core/nodes/group-size.ts";
import { WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";
import { CORDON_POLL_SECONDS, liftCordon, planCordon } from "./cordon.ts";
import { type Asks, describe, lookAt, send } from "./nodes.ts";
import { effectsOf, named } from "./outcome.ts";
import { replacementsOf } from "./replacements.ts";
import type { RunPass, RunRecord, RunResult } from "./run.ts";
import { inProgress, lacksCapacity } from "./window.ts";

/**
 * Where Drover owns a group's size, a roll raises it by the width of its window, so that new nodes join before old ones
 * drain. The last old nodes are terminated with a decrement. What is left of the surge at the end is removed then.
 */

type Surge = NonNullable<RunRecord["surge"]>;

const POLL_SECONDS = 5;

/** Reads the group and finds out how much of the surge is left. Whoever has lowered the size has ended that much of it. */
export async function trackSurge(pass: RunPass): Promise<SizedGroup | undefined> {
  const { surge } = pass.record;
  if (!surge) return undefined;
  const [group] = await pass.ports.sizes.read([groupOf(pass)]);
  const size = group?.desiredCapacity ?? 0;
  const { count, raiseTo = Number.POSITIVE_INFINITY } = surge;
  if (group && (surge.raiseTo === undefined || surge.ending)) await restoreMaximum(pass, group);
  if (size === surge.size) return group;
  const raised = size >= raiseTo ? raiseTo - surge.size : 0;
  const awaited = { state: "awaited", since: pass.now } as const;
  update(pass, {
    size,
    count: Math.max(0, count + raised + Math.min(0, size - surge.size)),
    added: [...surge.added, ...Array.from({ length: raised }, () => awaited)],
    raiseTo: undefined,
  });
  return group;
}

/** The maximum follows the size back down. A lower one would make Auto Scaling terminate instances of its own choice. */
async function restoreMaximum(pass: RunPass, group: SizedGroup): Promise<void> {
  const { maximum, ending } = surgeOf(pass);
  if (!maximum) return;
  const { name, maxSize, desiredCapacity } = group;
  // Any other value is from a deployment.
  const isOwn = maxSize > maximum.from && maxSize <= maximum.to;
  const to = Math.max(maximum.from, desiredCapacity);
  if (isOwn && to < maxSize) {
    await pass.act(`lowered the maximum from ${maxSize} to ${to} again`, () =>
      pass.ports.sizes.setMaximum(name, to),
    );
  }
  // The note stays until the end, since an answer may be older than the raise.
  if (ending && (!isOwn || to === maximum.from)) update(pass, { maximum: undefined });
}

/** A blocked drain checks again within this time, and then sees a node that has joined. */
const RECHECK_SECONDS = 75;

/**
 * The surge that a full group at its maximum needs before any node can drain; otherwise 0. Jobs that wait for capacity may
 * fill the first instance, and then keep it. So there is one more than `wanted`, but only if an operator has asked.
 * For a CSI volume, instances are added one by one until its zone has one.
 */
export async function surgeForCapacity(pass: RunPass, wanted: number): Promise<number> {
  const { record, ports, config, now } = pass;
  const { count } = surgeOf(pass);
  const open = inProgress(pass);
  const isStuck = open.length > 0 && open.every(lacksCapacity) && !record.cordon;
  const isStale = replacementsOf(pass).some(
    ({ since }) => secondsBetween(since, now) < RECHECK_SECONDS,
  );
  if (!isStuck || isStale || !isOwned(pass)) return 0;
  const zonal = open.filter(({ blockers }) => blockers?.some(({ why }) => namesVolumeZone(why)));
  if (count > wanted && zonal.length === 0) return 0;
  const [group] = await ports.sizes.read([groupOf(pass)]);
  const maximum = record.surge?.maximum?.from ?? group?.maxSize ?? 0;
  if (!group || group.desiredCapacity < maximum || (await isStillRaised(pass, group))) return 0;
  if (!record.patch && count <= wanted) return count + 1;
  const { nodePool } = policiesOf(config, group.name).join;
  const waiting = await (await ports.nomad()).blockedJobs(nodePool);
  // Auto Scaling launches in the emptiest zone, so each other zone may get two instances before a volume's has its turn.
  const limit = zonal.some((node) => hasMissedZone(node, group, pass))
    ? 2 * group.zones.length - 1
    : 1;
  return waiting.length === 0 && count < limit ? count + 1 : 0;
}

/** Whether the latest surge instance has landed in another zone than the node's. */
function hasMissedZone({ nodeId }: RunNode, { members }: SizedGroup, pass: RunPass): boolean {
  const zoneOf = (id: string | undefined): string | undefined =>
    members.find(({ instanceId }) => instanceId === id)?.zone;
  const latest = surgeOf(pass).added.at(-1);
  return latest?.state !== "awaited" && zoneOf(latest?.id) !== zoneOf(nodeId);
}

/** Whether an earlier roll could not restore the maximum. Otherwise each roll would add to it. */
async function isStillRaised({ ports }: RunPass, { name, maxSize }: SizedGroup): Promise<boolean> {
  return (await ports.runs.all()).some(({ finished, asked, surge }) => {
    const { from = 0, to = 0 } = surge?.maximum ?? {};
    return finished && asked?.group === name && maxSize > from && maxSize <= to;
  });
}

function isOwned(pass: RunPass): boolean {
  return pass.config.groups.some(({ name, capacity }) => name === groupOf(pass) && capacity);
}

/**
 * Raises the group's size until the surge is as `wanted`, as far as its maximum allows.
 * @param needed the surge for which the maximum is raised, too.
 * @returns undefined when nodes may begin.
 */
export async function raiseSize(
  pass: RunPass,
  { name, members }: ScalingGroup,
  wanted: number,
  needed: number,
): Promise<RunResult | undefined> {
  const { ports, record } = pass;
  const { count, raiseTo, maximum } = surgeOf(pass);
  // Auto Scaling has no conditional write, and such a drain may lower the size at any moment.
  const isFalling = pass.nodes.some((node) => willDecrement(node) && node.phase !== "blocked");
  if (!isOwned(pass) || isFalling || count >= Math.max(wanted, needed)) return undefined;
  const [group] = await ports.sizes.read([name]);
  if (!group || group.hasWeights || group.suspendedProcesses.includes("Launch")) return undefined;
  const { desiredCapacity: size, maxSize } = group;
  const to = Math.max(Math.min(maxSize, size + wanted - count), size + needed - count);
  if (to <= size) {
    if (pass.nodes.length === 0)
      pass.saw(`the group is at its maximum of ${maxSize}, so old nodes drain first`);
    return undefined;
  }
  if (record.surge && record.surge.size !== size) return again(1, "the group's size has changed");
  if (raiseTo !== to || to > Math.max(maxSize, maximum?.to ?? 0)) {
    pass.record = { ...record, known: members.map(({ instanceId }) => instanceId) };
    update(pass, { size, raiseTo: to });
    if (to > maxSize) update(pass, { maximum: { from: maximum?.from ?? maxSize, to } });
    return again(1, WRITTEN_DOWN_FIRST);
  }
  if (to > maxSize) {
    await pass.act(`raised the maximum from ${maxSize} to ${to}, since the pool is full`, () =>
      ports.sizes.setMaximum(name, to),
    );
  }
  await pass.act(`raised the size from ${size} to ${to}, so that new nodes join first`, () =>
    ports.sizes.setSize(name, to),
  );
  return again(2, "Auto Scaling has to show the new size");
}

/**
 * The chosen members that need no replacement of their own, since surge instances take their places.
 * @param later how many outdated nodes are left after these, and need the surge, too.
 */
export function toDecrement(
  pass: RunPass,
  { members }: ScalingGroup,
  next: readonly GroupMember[],
  later: number,
): InstanceId[] {
  const leaving = pass.nodes.filter(willDecrement);
  const spare = (pass.record.surge?.count ?? 0) - leaving.length - later;
  let staying = members.filter(
    (each) => countsTowardsSize(each) && !leaving.some(({ nodeId }) => nodeId === each.instanceId),
  );
  const chosen: InstanceId[] = [];
  while (chosen.length < spare) {
    const member = inFullestZones(staying).find((each) => next.includes(each));
    if (!member) break;
    chosen.push(member.instanceId);
    staying = staying.filter((each) => each !== member);
  }
  return chosen;
}

function willDecrement(node: RunNode): boolean {
  return Boolean(node.decrement) && !node.isOver && !isReplaced(node);
}

/** Has these new instances drained before the run ends, so that their services return to the old nodes. */
export function evacuateAtEnd(
  pass: RunPass,
  { evacuate, avoid }: Required<Pick<Surge, "evacuate" | "avoid">>,
): void {
  if (evacuate?.length) update(pass, { evacuate, avoid });
}

/** For each instance of the surge. */
const RESTORE_SECONDS = 3_600;

type Ending = NonNullable<Surge["ending"]>;

/** Runs a roll, and does not let it end before the group has its former size. */
export async function withSizeRestored(
  pass: RunPass,
  asks: Asks,
  roll: () => Promise<RunResult>,
): Promise<RunResult> {
  const { ending } = pass.record.surge ?? {};
  if (ending) return restoreSize(pass, asks, ending);
  const result = await roll();
  if (result.kind !== "finish" || !pass.record.surge) return result;
  update(pass, { ending: { outcome: result.outcome, why: result.why, at: pass.now } });
  return again(1, WRITTEN_DOWN_FIRST);
}

async function restoreSize(pass: RunPass, asks: Asks, ending: Ending): Promise<RunResult> {
  // A drain may lower the size at any moment, so the group is read afterwards, and nothing else lowers it meanwhile.
  const draining = (await followSurplus(pass, asks)) ?? (await awaitOldNodes(pass));
  const before = surgeOf(pass).count;
  const group = await trackSurge(pass);
  const mode = (await pass.ports.control.modes())(groupOf(pass));
  const { count, surplus = [], evacuate = [] } = surgeOf(pass);
  const at = count < before || mode === "pause" ? pass.now : ending.at;
  update(pass, { ending: { ...ending, at } });
  const isDue =
    (count > 0 || evacuate.length > 0) && secondsBetween(at, pass.now) <= RESTORE_SECONDS;
  if (group && (await lowerByMissing(pass, group, isDue && mode === "act" && !draining))) {
    return again(POLL_SECONDS, "Auto Scaling has to give up the instances that are not in service");
  }
  if (isDue && mode !== "act")
    return again(60, `the size is to be restored, but the mode is ${mode}`);
  const isOpen = surplus.some(({ isOver }) => !isOver);
  const wait =
    isDue || isOpen ? (draining ?? (group && (await askToRemove(pass, group)))) : undefined;
  if (wait) return wait;
  await liftCordon(pass, "the run ends");
  const { maximum } = surgeOf(pass);
  const above = maximum ? `; the maximum stays above ${maximum.from}` : "";
  const stuck = evacuate.filter((id) =>
    group?.members.some((each) => each.instanceId === id && isInService(each)),
  );
  const failing = stuck.length > 0 ? `; services may still fail on ${named(stuck)}` : "";
  const ended = `${ending.why}${effectsOf(surplus)}${failing}${above}`;
  const unrestored = ending.outcome === "done" ? "incomplete" : ending.outcome;
  if (count === 0) return finish(maximum ? unrestored : ending.outcome, ended);
  const last = surplus.at(-1);
  const cause = last ? `: ${last.nodeId} ${describe(last) ?? "was not removed"}` : "";
  const why = `${ended}; the size stays raised by ${count}${cause}`;
  return finish(unrestored, why);
}

/** Takes back as much of the surge as is not in service. @returns whether that is in progress. */
async function lowerByMissing(pass: RunPass, group: SizedGroup, isDue: boolean): Promise<boolean> {
  const { count, protection } = surgeOf(pass);
  const { desiredCapacity: from, minSize, members } = group;
  const to = Math.max(minSize, from - count, members.filter(isInService).length);
  const wanted = isDue && to < from ? to : undefined;
  const step = await lowerSize(pass.ports.sizes, group, wanted, protection, pass.now);
  update(pass, { protection: step.protection });
  if (step.isLowered) pass.did(`lowered the size from ${from} to ${to} again`);
  // After the protection has ended, the group has to be read again.
  return Boolean(step.protection ?? protection);
}

/** A node that has not begun to drain by then gives way to another. */
const BEGIN_SECONDS = 180;
const MAX_FAILURES = 3;

/** Follows the node that is being removed. @returns undefined if there is none. */
async function followSurplus(pass: RunPass, asks: Asks): Promise<RunResult | undefined> {
  const looks = (surgeOf(pass).surplus ?? []).map((node) => lookAt(node, pass, asks));
  const surplus = (await Promise.all(looks)).map((node) => withdrawIfStuck(node, pass));
  update(pass, { surplus });
  const open = surplus.find(({ isOver }) => !isOver);
  if (!open) return undefined;
  const { nodeId, state = "asked", attempt } = open;
  if (!open.state || attempt?.withdrawnAt) await send(pass, [open], asks);
  const seconds = pass.record.cordon ? CORDON_POLL_SECONDS : POLL_SECONDS;
  return again(seconds, "the surge instances have to be removed", `${nodeId} ${state}`);
}

/** Has the newest node drained and terminated with a decrement. @returns undefined if there is none to try. */
async function askToRemove(pass: RunPass, group: SizedGroup): Promise<RunResult | undefined> {
  const { now } = pass;
  const { stopped, stayed = [] } = pass.record;
  const { count, surplus = [], evacuate = [], avoid = [] } = surgeOf(pass);
  const serving = group.members.filter(isInService);
  const untried = (members: readonly GroupMember[]): InstanceId[] =>
    members
      .filter(({ protectedFromScaleIn }) => !protectedFromScaleIn)
      .map(({ instanceId }) => instanceId)
      .filter((id) => !surplus.some(({ nodeId }) => nodeId === id));
  const decrement = count > 0 && group.desiredCapacity > group.minSize;
  const removable = decrement ? untried(inFullestZones(serving)) : [];
  const newestFirst = replacementsOf(pass)
    .sort((a, b) => b.since.getTime() - a.since.getTime())
    .flatMap(({ id }) => id ?? []);
  const nodeId =
    untried(serving).find((id) => evacuate.includes(id)) ??
    [stopped?.failedInstance, ...newestFirst].find((id) => id && removable.includes(id));
  if (!nodeId || surplus.filter(({ hasFailed }) => hasFailed).length >= MAX_FAILURES)
    return undefined;
  const outdated = group.members.filter(({ instanceId }) => stayed.includes(instanceId));
  const { cordon } = pass.asked as AskedBy<"Roll Group">;
  // A run may have stopped because of its new nodes, so their services may return to the old ones.
  if (cordon !== "none" && !stopped && !stayed.includes(nodeId)) await planCordon(pass, outdated);
  const isEvacuated = evacuate.includes(nodeId);
  const otherNew = serving.filter(({ instanceId: id }) => id !== nodeId && avoid.includes(id));
  if (cordon !== "none" && isEvacuated) await planCordon(pass, otherNew);
  const attempt = { number: 1, at: now, firstAt: now };
  update(pass, { surplus: [...surplus, { nodeId, group: group.name, attempt, decrement }] });
  pass.record = { ...pass.record, waiting: undefined };
  const purpose = isEvacuated ? "so that its services return to old nodes" : "to restore the size";
  pass.saw(`${nodeId} is removed, ${purpose}`);
  return again(1, WRITTEN_DOWN_FIRST);
}

function withdrawIfStuck(node: RunNode, { record, now }: RunPass): RunNode {
  const { attempt, isOver, phase } = node;
  if (!attempt || attempt.withdrawnAt || isOver || phase === "moving" || phase === "empty")
    return node;
  // Shrinking, too, keeps a current node rather than move its services to outdated nodes.
  const isNeeded = record.cordon && lacksCapacity(node) && !record.surge?.maximum;
  const isStuck = isNeeded || secondsBetween(attempt.at, now) >= BEGIN_SECONDS;
  return isStuck ? { ...node, attempt: { ...attempt, withdrawnAt: now } } : node;
}

/** A run that has stopped no longer follows the drains that had begun. */
async function awaitOldNodes({ nodes, ports }: RunPass): Promise<RunResult | undefined> {
  const open = nodes.filter(({ isOver }) => !isOver);
  const records = await Promise.all(
    open.map(({ nodeId }) => ports.nodes.get(nodeId).catch(ifUnreadable(undefined))),
  );
  const busy = records.find((record) => record?.flow === "drain-client" && !record.finished);
  return busy && again(POLL_SECONDS, "the drains that have begun have to end", busy.nodeId);
}

function groupOf({ asked }: RunPass): GroupName {
  return (asked as AskedBy<"Roll Group">).group;
}

function surgeOf({ record }: RunPass): Surge {
  return record.surge ?? { count: 0, size: 0, added: [] };
}

function update(pass: RunPass, change: Partial<Surge>): void {
  pass.record = { ...pass.record, surge: { ...surgeOf(pass), ...change } };
}
