import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { nodesOf, policiesOf } from "../../core/contracts/config/groups.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import { isReplaced, type RunNode } from "../../core/contracts/stored/run-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { hasSettled, replacementsOf } from "./replacements.ts";
import type { GroupToRoll, RunPass } from "./run.ts";

/**
 * A roll is a sliding window. A node enters it when the roll asks for its drain. Its slot is free again when the instance
 * that is launched for it is healthy, or when the request is withdrawn.
 */

/** Each node of a dry run costs a disruption check. */
export const MAX_CHECKED = 100;
/** A node that a job blocks gives up its first turn after this time. */
const BLOCKED_SECONDS = 120;
/** After this time the others no longer wait for a node, whatever keeps it. */
const TURN_SECONDS = 900;

/** @param left the latest attempt, if any, of each node that waits for its turn. */
export function windowOf(
  pass: RunPass,
  group: GroupToRoll,
  left: readonly (RunNode | undefined)[],
): {
  /** How many of them may begin now. */
  readonly free: number;
  /** How many instances the group needs beyond its size. */
  readonly surge: number;
} {
  if (pass.asked.dryRun) return { free: Math.min(left.length, MAX_CHECKED), surge: 0 };
  const width = widthOf(pass, group);
  const open = inProgress(pass);
  const surge = Math.min(width, [...left, ...open].filter((each) => !isKept(each, pass)).length);
  const raised = pass.record.surge?.count ?? 0;
  const awaited = replacementsOf(pass).filter(({ state }) => state === "awaited").length;
  const capacity = (raised > 0 ? Math.max(raised, surge) : width) - awaited;
  return { free: Math.min(left.length, Math.min(width, capacity) - open.length), surge };
}

/** One node until the trial is over, and then the disruption budget. */
function widthOf(pass: RunPass, group: GroupToRoll): number {
  const { config, nodes, record } = pass;
  const hasTried =
    nodes.some(isReplaced) || inProgress(pass).some((node) => ageOf(node, pass) >= TURN_SECONDS);
  if (isServersGroup(config, group.name) || !hasTried || !hasSettled(pass, group)) return 1;
  const size = group.desiredCapacity - (record.surge?.count ?? 0);
  return nodesOf(policiesOf(config, group.name).budget.pool, size);
}

/** The nodes that the roll has asked for, until they are empty and terminated. Their clean-up holds nothing up. */
export function inProgress({ nodes }: RunPass): RunNode[] {
  return nodes.filter((node) => !node.isOver && !(isReplaced(node) && node.phase === "empty"));
}

/** The new nodes that the roll has asked to remove, to restore the group's size. */
export function surplusOf({ record }: RunPass): readonly RunNode[] {
  return record.surge?.surplus ?? [];
}

/** The seconds since the roll last asked for a node. */
export function secondsSinceAdvance(pass: RunPass): number {
  const asked = [...pass.nodes, ...surplusOf(pass)];
  return Math.min(...asked.map((node) => (node.attempt ? ageOf(node, pass) : Infinity)));
}

function ageOf({ attempt }: RunNode, { now }: RunPass): number {
  return secondsBetween(attempt?.at ?? now, now);
}

export function hasLastingBlocker({ phase, blockers = [] }: RunNode): boolean {
  return phase === "blocked" && blockers.some(({ isLasting }) => isLasting);
}

/** Whether more nodes would let it drain. */
export function lacksCapacity(node: RunNode): boolean {
  const isShort = node.blockers?.some(({ blocker }) => blocker === "no-capacity") ?? false;
  return node.phase === "blocked" && isShort && !hasLastingBlocker(node);
}

/** Whether the roll expects the node to stay, and so neither waits for it nor launches an instance for it. */
export function isKept(node: RunNode | undefined, { asked }: RunPass): boolean {
  const waits = (asked as AskedBy<"Roll Group">).blocked === "wait";
  return node !== undefined && hasLastingBlocker(node) && !waits;
}

/** A node that is kept gets one more check after the others, since its job may have changed meanwhile. */
export function isTriedAgain(node: RunNode, pass: RunPass): boolean {
  const { isOver, attempt, group } = node;
  if (!isOver || !attempt?.withdrawnAt || isReplaced(node)) return false;
  if (isKept(node, pass)) return attempt.number === 1;
  const { patienceSeconds } = policiesOf(pass.config, group).events;
  return secondsBetween(attempt.firstAt, attempt.withdrawnAt) < patienceSeconds;
}

/**
 * Takes back the requests for nodes that do not begin, so that others get their slots. If they stayed, all of them could
 * begin at once, before any replacement has proved the image.
 * @returns whether there are any.
 */
export function withdrawBlocked(pass: RunPass, areOthersLeft: boolean): boolean {
  const { nodes, now } = pass;
  pass.nodes = nodes.map((node) => {
    const { phase, isOver, attempt = { number: 1, at: now, firstAt: now } } = node;
    if (isOver || isReplaced(node) || attempt.withdrawnAt) return node;
    const hasBegun = phase === "moving" || phase === "empty";
    const isDue = isKept(node, pass) || (areOthersLeft && !hasBegun && isTurnOver(node, pass));
    if (!isDue) return { ...node, attempt };
    const isLast = isKept(node, pass) && attempt.number > 1;
    pass.saw(`${node.nodeId} ${isLast ? "is kept" : "is tried again after the others"}`);
    return { ...node, attempt: { ...attempt, withdrawnAt: now } };
  });
  return pass.nodes.some(({ attempt }) => attempt?.withdrawnAt === now);
}

function isTurnOver(node: RunNode, pass: RunPass): boolean {
  const { phase, attempt, blockers = [] } = node;
  if (ageOf(node, pass) >= TURN_SECONDS) return true;
  if (phase !== "blocked" || attempt?.number !== 1) return false;
  if (hasLastingBlocker(node)) return true;
  // Nodes that share a service take turns, since each drain degrades it for a moment.
  const mayWaitForOthers =
    blockers.some(({ blocker }) => blocker === "degraded") &&
    pass.nodes.some((each) => !each.isOver && (each.phase === "moving" || each.phase === "empty"));
  return !mayWaitForOthers && ageOf(node, pass) >= BLOCKED_SECONDS;
}
