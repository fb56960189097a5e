import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { startedHealthy } from "../cluster/replicas.ts";
import type { NodeId } from "../contracts/ids.ts";
import { isReplaced, type RunNode } from "../contracts/stored/run-item.ts";
import { PERSIST_BEFORE_ACTING } from "../contracts/stored/table.ts";
import { again } from "../engine/engine.ts";
import { isSameTaskGroup } from "../health/outcomes.ts";
import { HARM_TEXTS } from "../nodes/harm.ts";
import type { Roll, RunResult } from "./roll.ts";

// One failure on a new node may have a passing cause. So the roll moves the service again, before it gives up another old node.

/** Whether the drains that have harmed a job were all cancelled for an unhealthy replacement, and no second turn is open. */
export function mayRetryDrains({ nodes, isServers }: Roll): boolean {
  const wasOnlyUnhealthy = ({ harm = "" }: RunNode): boolean =>
    harm.split("; ").every((part) => part.startsWith(HARM_TEXTS.unhealthy));
  const harmful = nodes.filter(({ hasHarmed }) => hasHarmed);
  return (
    !isServers &&
    !nodes.some(isInSecondTurn) &&
    harmful.every((node) => wasOnlyUnhealthy(node) && !isReplaced(node))
  );
}

/**
 * Whether a moved replica is healthy again, so that its node may be drained once more. A single replica that has failed on
 * several nodes and works only on its former one has not recovered: that node may have the last copy of its container image.
 * @param all the allocations of its job.
 */
export function hasRecovered(moved: TaskOutcome, all: readonly TaskOutcome[]): boolean {
  const replacements = replacementsAfter(moved, all);
  const latest = replacements.at(-1) ?? moved;
  if (latest.failure || (latest.state === "live" && !startedHealthy(latest))) return false;
  const failedOn = new Set(replacements.flatMap(({ failure, nodeId }) => (failure ? nodeId : [])));
  const needsItsNode =
    latest.nodeId === moved.nodeId && failedOn.size > 1 && !failedOn.has(moved.nodeId);
  return (
    !needsItsNode ||
    all.some((each) => each !== latest && each.state === "live" && isSameTaskGroup(each, moved))
  );
}

/** The allocations that have replaced a replica, in their order. */
export function replacementsAfter(
  { movedTo, rescheduledTo }: TaskOutcome,
  all: readonly TaskOutcome[],
): TaskOutcome[] {
  const next = all.find(({ id }) => id === (movedTo ?? rescheduledTo));
  return next ? [next, ...replacementsAfter(next, all)] : [];
}

/** Marks the harmful drains as withdrawn, which gives their nodes another turn. */
export function retryDrains(roll: Roll): RunResult {
  const { now } = roll;
  const nodes = roll.nodes.map((node): RunNode => {
    if (!node.hasHarmed) return node;
    roll.notes.push(`${node.nodeId} gets one more turn`);
    const attempt = { number: 1, at: now, ...node.attempt, firstAt: now, withdrawnAt: now };
    return { ...node, attempt, hasHarmed: undefined, isRetried: true };
  });
  roll.update({ nodes });
  return again(1, PERSIST_BEFORE_ACTING);
}

export function isInSecondTurn(node: RunNode): boolean {
  return node.isRetried === true && !isReplaced(node);
}

/** A node that has had this many turns no longer goes first. */
const MAX_ATTEMPTS = 3;

/** Whether a trial may count on the node's drain. A blocked node gives way to the others. */
export function mayGoFirst(roll: Roll, id: NodeId): boolean {
  const { phase, attempt } = roll.node(id) ?? {};
  return phase !== "blocked" && (attempt?.number ?? 0) < MAX_ATTEMPTS;
}

/** The first of these instances whose drain repeats a move that has failed. */
export function findSecondTry(roll: Roll, ids: readonly NodeId[]): NodeId | undefined {
  const { returnedTo = [] } = roll.record.watched ?? {};
  return [...returnedTo, ...roll.nodes.filter(isInSecondTurn).map(({ nodeId }) => nodeId)].find(
    (id) => ids.includes(id) && mayGoFirst(roll, id),
  );
}
