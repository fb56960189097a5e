import type { RunNode } from "../contracts/stored/run-item.ts";
import { PERSIST_BEFORE_ACTING } from "../contracts/stored/table.ts";
import { again } from "../engine/engine.ts";
import type { Roll, RunResult } from "./roll.ts";
import { fallbacksOf, keepsFallback } from "./window.ts";

/**
 * Makes the old nodes eligible before Nomad reschedules a failed replica, since each failure doubles Nomad's delay. The service
 * then no longer tests the image, so an unfinished trial begins anew.
 */
export function openWayBack(roll: Roll, why: string): RunResult | undefined {
  liftCordon(roll, why);
  if (keepsFallback(roll)) roll.updateSurge({ trial: {} });
  return releaseFallbacks(roll, why);
}

export function liftCordon(roll: Roll, why: string): void {
  const { cordon } = roll.record;
  if (!cordon || cordon.endedBy) return;
  roll.update({ cordon: { ...cordon, endedBy: why } });
  roll.actions.push({ kind: "uncordon", why });
}

/** Withdraws the requests of the drained nodes that the roll keeps, so that their drains uncordon them. Each has another turn. */
export function releaseFallbacks(roll: Roll, why: string): RunResult | undefined {
  const { now } = roll;
  const fallbacks = fallbacksOf(roll);
  if (fallbacks.length === 0) return undefined;
  const state = `returns to service, since ${why}`;
  const nodes = roll.nodes.map((node): RunNode => {
    if (!fallbacks.includes(node)) return node;
    roll.notes.push(`${node.nodeId} ${state}`);
    // The time as a fallback does not count as time for which the node was blocked.
    const attempt = { number: 1, at: now, ...node.attempt, firstAt: now, withdrawnAt: now };
    return { ...node, state, attempt, phase: "waiting", isFallback: undefined };
  });
  roll.update({ nodes });
  if (roll.surge.trial?.queue) roll.updateSurge({ trial: { ...roll.surge.trial, queue: [] } });
  return again(1, PERSIST_BEFORE_ACTING);
}
