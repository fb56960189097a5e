import { hasReached } from "../core/cluster/phase.ts";
import { BY_CHOICE, type NodeItem } from "../core/contracts/stored/node-item.ts";
import type { WorkItem } from "../core/contracts/stored/table.ts";
import { formatTime, secondsBetween } from "../core/contracts/util/time.ts";
import { formatDuration } from "./format.ts";
import type { Work } from "./types.ts";

export type StatusRow = Readonly<
  Record<"node" | "group" | "flow" | "step" | "reasons" | "type" | "deadline" | "waitsFor", string>
>;

/** The operation on a node in words. */
export function statusRow(record: NodeItem, now: Date): StatusRow {
  const { nodeId, group = "-", flow, waiting, intents, deadlineAt } = record;
  const step = waiting?.step ?? "starting";
  const reasons = [
    ...new Set(intents.map(({ reason, scaleIn }) => (scaleIn ? "scale-in" : reason))),
  ].join(", ");
  const left = secondsBetween(now, deadlineAt);
  const due = left >= 0 ? `in ${formatDuration(left)}` : `${formatDuration(-left)} ago`;
  // A server is never released because time has passed.
  const deadline = flow === "drain-server" ? "none" : due;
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

/** Whether the work is forced or voluntary. */
export function typeOf({ intents }: NodeItem): string {
  if (!intents.every(({ reason }) => BY_CHOICE.has(reason))) return "forced";
  const isScheduled = intents.some(({ reason }) => reason === "health");
  return isScheduled ? "voluntary, forced at the last moment" : "voluntary";
}

/** What the work waits for, or `-`. */
export function waitsFor({ waiting, progress }: NodeItem): string {
  const condition = progress.heal?.condition;
  const verdict = condition && `${condition.verdict}, since ${formatTime(condition.since)}`;
  const why = [waiting?.why, waiting?.detail].filter(Boolean).join(": ");
  return [why, verdict].filter(Boolean).join("; ") || "-";
}

/** The operation on a node as a sequence of phases. */
export function workOf(record: NodeItem): Work {
  const phases = Object.entries(phasesOf(record));
  const reached = phases.findLastIndex(([, proof]) => proof) + 1;
  const [phase = "waiting"] = phases[reached - 1] ?? [];
  const { remaining, goneAt, keptUntil } = record.progress;
  const left = remaining?.length;
  const reasons = record.intents.map(({ reason, asked, scaleIn }) =>
    scaleIn ? "scale-in" : asked ? `asked to ${asked.action}` : reason,
  );
  return {
    phases: phases.map(([name]) => name),
    reached,
    phase: phase === "draining" && left ? `draining, ${left} left` : phase,
    reason: [...new Set(reasons)].join(", "),
    isForced: typeOf(record) === "forced",
    waitsFor: waitsFor(record),
    deadlineAt:
      (hasReached(record.progress, "empty") || goneAt) && !keptUntil
        ? undefined
        : record.deadlineAt.getTime(),
  };
}

/** The phases of the work in their order, each with what proves that it is reached. */
function phasesOf({ flow, progress, intents, waiting }: NodeItem): Record<string, unknown> {
  const { join, heal } = progress;
  const isHookOver = intents.some(({ hook }) => hook?.over);
  switch (flow) {
    case "drain-client": {
      const cordon = { cordoned: hasReached(progress, "cordoned") };
      const drain = {
        ...cordon,
        draining: hasReached(progress, "draining"),
        empty: hasReached(progress, "empty"),
      };
      const isOnly = (action: string) => intents.every(({ asked }) => asked?.action === action);
      if (isOnly("cordon")) return cordon;
      if (isOnly("drain")) return drain;
      return { ...drain, terminating: isHookOver || progress.replacedAt, gone: progress.goneAt };
    }
    case "join-client":
      return {
        launched: true,
        introduced: join?.introduced,
        "in Nomad": join?.nomadReadyAt,
        "in Consul": join?.consulAliveAt,
        decided: isHookOver,
      };
    case "heal-node":
      return {
        diagnosing: true,
        unhealthy: heal?.condition?.confirmedAt,
        restarting: heal?.restart,
        restarted: heal?.restart?.endedAt,
        replacing: heal?.handedOverAt,
      };
    default:
      return { [waiting?.step ?? "starting"]: true };
  }
}

/** The longest delay of a tick is four minutes, and the sweep sends lost ones again after a minute. */
export const STUCK_SECONDS = 600;

/** Whether the next tick of an operation or a run is long overdue. */
export function isStuck({ tick }: WorkItem, now: Date): boolean {
  return tick !== undefined && secondsBetween(tick.at, now) > STUCK_SECONDS;
}
