import {
  type Intent,
  isFallback,
  type NodeItem,
  VOLUNTARY_REASONS,
} from "../core/contracts/stored/node-item.ts";
import { isWithdrawal } from "../core/contracts/stored/run-item.ts";
import type { WorkItem } from "../core/contracts/stored/table.ts";
import { formatTime, secondsBetween } from "../core/contracts/util/time.ts";
import { statusOf } from "../core/nodes/status.ts";
import { formatDuration } from "./format.ts";
import type { Work } from "./types.ts";

export type StatusRow = Readonly<
  Record<"node" | "group" | "flow" | "step" | "reasons" | "type" | "deadline" | "waitsFor", string>
>;

/** The operation on a node as a table row. */
export function statusRow(record: NodeItem, now: Date): StatusRow {
  const { nodeId, group = "-", flow, waiting, intents, deadlineAt } = record;
  const step = waiting?.step ?? "starting";
  const reasons = [...new Set(intents.map((intent) => reasonOf(intent, intent.reason)))].join(", ");
  const left = secondsBetween(now, deadlineAt);
  const due = left >= 0 ? `in ${formatDuration(left)}` : `${formatDuration(-left)} ago`;
  // drain-server has no deadline: it never releases a server just because time has passed.
  const deadline = flow === "drain-server" || isFallback(record) ? "none" : due;
  return {
    node: nodeId,
    group,
    flow,
    step,
    reasons,
    type: typeOf(record),
    deadline,
    waitsFor: waitsFor(record),
  };
}

/** A withdrawn request stays in the record until the operation has ended, which a pause delays. */
function reasonOf({ key, asked, scaleIn }: Intent, otherwise: string): string {
  if (scaleIn) return "scale-in";
  return asked && isWithdrawal(key) ? `request to ${asked.action} withdrawn` : otherwise;
}

/** Whether the operation is forced or voluntary. */
export function typeOf({ intents }: NodeItem): string {
  if (!intents.every(({ reason }) => VOLUNTARY_REASONS.has(reason))) return "forced";
  const isScheduled = intents.some(({ reason }) => reason === "health");
  return isScheduled ? "voluntary, forced at the last moment" : "voluntary";
}

/** What the operation waits for, or `-`. */
export function waitsFor(record: NodeItem): string {
  const { waiting } = record;
  const { condition } = statusOf(record);
  const verdict = condition && `${condition.verdict}, since ${formatTime(condition.since)}`;
  const why = [waiting?.why, waiting?.detail].filter(Boolean).join(": ");
  return [why, verdict].filter(Boolean).join("; ") || "-";
}

/** The operation on a node as a sequence of phases. */
export function operationProgressOf(record: NodeItem): Work {
  const {
    milestones,
    allocationsLeft: left,
    isEmpty,
    isGone,
    hasBegun,
    cordonedUntil,
  } = statusOf(record);
  const phases = Object.entries(milestones);
  const reached = phases.findLastIndex(([, isReached]) => isReached) + 1;
  const [phase = "waiting"] = phases[reached - 1] ?? [];
  const reasons = record.intents.map((intent) =>
    reasonOf(intent, intent.asked ? `asked to ${intent.asked.action}` : intent.reason),
  );
  return {
    phases: phases.map(([name]) => name),
    reached,
    phase: phase === "draining" && left ? `draining, ${left} left` : phase,
    reason: [...new Set(reasons)].join(", "),
    isForced: typeOf(record) === "forced",
    waitsFor: waitsFor(record),
    deadlineAt: (isEmpty || isGone) && !cordonedUntil ? undefined : record.deadlineAt.getTime(),
    until: cordonedUntil
      ? "until the cordon ends"
      : `until ${hasBegun ? "the drain's deadline" : "Drover stops waiting"}`,
  };
}

/**
 * An operation is stuck once its scheduled wake-up (tick) is this overdue. That is well above the longest delay of a tick,
 * four minutes, and the minute after which the sweep resends a lost tick.
 */
export const STUCK_SECONDS = 600;

/** Whether the next tick of an operation or a run is long overdue. */
export function isStuck({ tick }: WorkItem, now: Date): boolean {
  return tick !== undefined && secondsBetween(tick.at, now) > STUCK_SECONDS;
}
