import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { Verdict, Weight } from "../../core/health/conditions.ts";
import { conditionNamed } from "../../core/health/conditions.ts";
import { recentRecoveries } from "../../core/health/readers.ts";
import type { Step } from "../../core/nodes/pass.ts";
import { Pass } from "../../core/nodes/pass.ts";
import type { Writer } from "../../core/nodes/progress.ts";
import { writeProgress } from "../../core/nodes/progress.ts";
import type { HealProgress } from "../../core/nodes/record.ts";

const write: Writer<"lambdas/heal-node/state.ts"> = writeProgress;

/** A pass of heal-node. */
export class HealPass extends Pass {
  #verdict: Verdict | undefined;

  get healing(): HealProgress {
    return this.record.progress.heal ?? {};
  }

  /** What the diagnosis of this pass has found. @throws before the diagnosis. */
  get verdict(): Verdict {
    if (!this.#verdict) throw new Error("there is no diagnosis in this pass yet");
    return this.#verdict;
  }

  set verdict(verdict: Verdict) {
    this.#verdict = verdict;
  }
}

export type HealStep = Step<HealPass>;

/** Notes the verdict that the journal has, so that only a different one is written again. */
export function noteLoggedVerdict(pass: HealPass, told: string): void {
  write(pass, { heal: { told } });
}

/** Notes which Nomad server leads, and when that changes. */
export function noteLeader(pass: HealPass, who: string): void {
  const known = pass.healing.leader;
  if (known?.who === who) return;
  write(pass, { heal: { leader: { who, ...(known && { changedAt: pass.now }) } } });
}

/** Notes the instance's Nomad node and its unhealthy task drivers. A node that was purged has registered again. */
export function noteNode(pass: HealPass, { id }: NomadNode, drivers: readonly string[]): void {
  pass.record = { ...pass.record, nomadNodeId: id };
  if (pass.healing.purgedNodeId) write(pass, { heal: { purgedNodeId: undefined } });
  if (drivers.length > 0 || pass.healing.drivers) write(pass, { heal: { drivers } });
}

export function noteFailOver(pass: HealPass, { id }: NomadNode): void {
  write(pass, { heal: { purgedNodeId: id } });
}

/** From least to most severe. */
const SEVERITY: readonly (Weight | undefined)[] = ["reported", "soft", "hard"];

/** Notes a new verdict. Its time counts from when the node was first this unhealthy, or worse, without a break. */
export function noteCondition(pass: HealPass): void {
  const { name, weight } = pass.verdict;
  const { condition: before } = pass.healing;
  if (before?.verdict === name) return;
  const weightBefore = conditionNamed(before?.verdict)?.weight;
  const isWorse = before && SEVERITY.indexOf(weight) > SEVERITY.indexOf(weightBefore);
  const since = before && !isWorse ? before.since : pass.now;
  write(pass, { heal: { condition: { verdict: name, since, seenAt: pass.now } } });
}

/** Notes that a second diagnosis agrees. @param isOwn most of the pool is healthy, so the node itself is the cause. */
export function confirmCondition(pass: HealPass, isOwn: boolean): void {
  const { condition } = pass.healing;
  if (condition)
    write(pass, { heal: { condition: { ...condition, confirmedAt: pass.now, isOwn } } });
}

/** After a pass without a diagnosis the condition may persist, but has to be confirmed again. */
export function unconfirmCondition(pass: HealPass): void {
  const { verdict, since } = pass.healing.condition ?? {};
  if (verdict && since) write(pass, { heal: { condition: { verdict, since, seenAt: pass.now } } });
}

export function noteRecovery(pass: HealPass): void {
  write(pass, { heal: { recoveries: [...recentRecoveries(pass.healing, pass.now), pass.now] } });
}

export function noteDiskExplained(pass: HealPass): void {
  write(pass, { heal: { isDiskExplained: true } });
}

/** Notes a restart of the agents before it is ordered, so that a crash does not cause a second one. */
export function planRestart(pass: HealPass): void {
  write(pass, { heal: { restart: { plannedAt: pass.now }, wasEligible: pass.node?.eligible } });
}

/** Notes that the planned restart is ordered, or has ended. */
export function advanceRestart(
  pass: HealPass,
  restart: NonNullable<HealProgress["restart"]>,
): void {
  write(pass, { heal: { restart } });
}

/** Tells the drain that the breaker has let this replacement through. */
export function noteLetThrough(pass: HealPass): void {
  write(pass, { heal: { isLetThrough: true } });
}

/** Notes that jobs block the replacement. @returns since when they have. */
export function noteBlocked(pass: HealPass): Date {
  const { blockedAt = pass.now } = pass.healing;
  write(pass, { heal: { blockedAt } });
  return blockedAt;
}

/** Notes that drain-client takes over, with the slot in the disruption budget. */
export function noteHandOver(pass: HealPass, handedOverAt: Date): void {
  write(pass, { heal: { handedOverAt } });
}
