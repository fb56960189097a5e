import type { Progress } from "../contracts/stored/node-item.ts";

const PHASES = ["pending", "cordoned", "draining", "empty", "evacuated", "terminating"] as const;
export type Phase = (typeof PHASES)[number];

/** How far a drain has come, by the evidence in its record. A drain that fails keeps the phase that it has reached. */
export function phaseOf({ replacedAt, arrivedAt, emptyAt, drain, ineligibleAt }: Progress): Phase {
  if (arrivedAt) return replacedAt ? "terminating" : "evacuated";
  return emptyAt ? "empty" : drain ? "draining" : ineligibleAt ? "cordoned" : "pending";
}

/** Whether the drain is in this phase or a later one. */
export function hasReached(progress: Progress, phase: Phase): boolean {
  return PHASES.indexOf(phaseOf(progress)) >= PHASES.indexOf(phase);
}

/** The phase as the drain's steps see it: a failure overrides the progress. */
export type DrainState =
  | { readonly phase: Exclude<Phase, "evacuated"> }
  | Evacuated
  | { readonly phase: "failed"; readonly why: string };

/** Nothing runs on the node, its disks are copied, and after a voluntary drain the replacements are healthy. */
export interface Evacuated {
  readonly phase: "evacuated";
  readonly [PROOF]: true;
}

/** Not exported, so that only `stateOf` can create an `Evacuated`. A function that takes one can rely on the evacuation. */
const PROOF: unique symbol = Symbol("evacuated");

export function stateOf(progress: Progress): DrainState {
  const failure = progress.gaveUp ?? progress.cutShort;
  if (failure) return { phase: "failed", why: failure.why };
  const phase = phaseOf(progress);
  return phase === "evacuated" ? { phase, [PROOF]: true } : { phase };
}
