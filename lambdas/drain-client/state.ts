import { type DrainState, stateOf } from "../../core/cluster/phase.ts";
import { deadlineOf, type Plan, planOf } from "../../core/disruption/plan.ts";
import type { Pass, Step } from "../../core/nodes/pass.ts";
import { keysOf, type Progress } from "../../core/nodes/record.ts";
import { isEnding as endsInstance } from "./verify.ts";

/** A pass of drain-client. Its plan says what the steps are to do. */
export interface DrainPass extends Pass {
  plan: Plan;
  /** The intents were checked with AWS in this pass, and not only a few seconds ago. */
  isVerified: boolean;
}

export type DrainStep = Step<DrainPass>;

type Drain = NonNullable<Progress["drain"]>;

/** What a step has established, in the stored fields. */
type Evidence =
  | { readonly admittedAt: Date }
  | { readonly ineligibleAt: Date }
  | { readonly drain: Drain; readonly extendedUntil?: undefined }
  | { readonly extendedUntil: Date }
  | { readonly emptyAt: Date; readonly arrivedAt?: Date }
  | { readonly arrivedAt: Date }
  | { readonly keptUntil: Date }
  | Required<Pick<Progress, "cutShort">>
  | { readonly replacedAt: Date; readonly decremented: boolean };

/** The way forward, apart from `giveUp`, which all flows share. */
export function advance(pass: DrainPass, evidence: Evidence): void {
  pass.progress(evidence);
  deriveDeadline(pass);
}

/** The only way back. The record keeps what was done to jobs, who has cordoned the node, and that a request is fulfilled. */
export function reset(pass: DrainPass, to: "pending" | "cordoned"): void {
  const { drain, movingSince } = pass.record.progress;
  pass.progress({
    ...(to === "pending" && { ineligibleAt: undefined }),
    movingSince: movingSince ?? drain?.startedAt,
    admittedAt: undefined,
    checkedAt: undefined,
    drain: undefined,
    extendedUntil: undefined,
    emptyAt: undefined,
    arrivedAt: undefined,
    gaveUp: undefined,
    cutShort: undefined,
  });
  deriveDeadline(pass);
}

/** Makes the plan for the node's intents. @param intents those that still hold. The others are forgotten. */
export function replan(pass: DrainPass, intents = pass.record.intents): void {
  const { record, policies, now, lifecycle } = pass;
  if (intents !== record.intents)
    pass.record = { ...record, intents, heard: keysOf(record, intents) };
  if (!intents.some(({ hook }) => hook)) pass.progress({ hookEndsAt: undefined });
  const isEnding = pass.instanceEnds || (lifecycle !== undefined && endsInstance(lifecycle));
  pass.plan = planOf(intents, {
    policies,
    now,
    isEnding,
    cordonedAt: record.progress.ineligibleAt,
  });
  deriveDeadline(pass);
}

function deriveDeadline(pass: DrainPass): void {
  const { plan, record, policy } = pass;
  pass.setDeadline(deadlineOf(plan, record.progress, policy.timeoutSeconds));
}

/** Whether the drain is in one of these phases. */
export function isIn({ record }: Pass, ...phases: readonly DrainState["phase"][]): boolean {
  return phases.includes(stateOf(record.progress).phase);
}
