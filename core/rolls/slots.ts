import type { NodeId } from "../contracts/ids.ts";
import type { Replacement } from "../contracts/stored/run-item.ts";
import { later, secondsBetween, secondsOf } from "../contracts/util/time.ts";
import type { Roll } from "./roll.ts";
import type { GroupToRoll, RunRecord } from "./view.ts";

/** A new instance that the roll needs: for an old node, or as part of its surge. */
export interface Slot {
  readonly nodeId?: NodeId;
  readonly replacement?: Replacement | undefined;
}

export function slotsOf({ nodes = [], surge }: RunRecord): Slot[] {
  return [
    ...nodes.map(({ nodeId, successor }) => ({ nodeId, replacement: successor })),
    ...(surge?.added ?? []).map((replacement) => ({ replacement })),
  ];
}

/** @param change gives the new replacement of the slot at this index of `slotsOf`. */
export function updateSlots(
  roll: Roll,
  change: (slot: Slot, index: number) => Replacement | undefined,
): void {
  const changed = slotsOf(roll.record).map(change);
  const nodes = roll.nodes.map((node, index) => ({ ...node, successor: changed[index] }));
  const added = changed.slice(nodes.length).filter((each) => each !== undefined);
  roll.update({ nodes });
  if (roll.record.surge) roll.updateSurge({ added });
}

/** All new instances that the roll has waited for. */
export function replacementsOf(record: RunRecord): Replacement[] {
  return slotsOf(record).flatMap(({ replacement }) => replacement ?? []);
}

export function awaitedOf(record: RunRecord): Replacement[] {
  return replacementsOf(record).filter(({ state }) => state === "awaited");
}

/**
 * The replacements that are healthy and up to date. One can be outdated if it came from a warm pool, or the launch template has
 * changed again.
 */
export function proven(
  record: RunRecord,
  { outdated }: Pick<GroupToRoll, "outdated">,
): Replacement[] {
  return replacementsOf(record).filter(
    ({ id, state }) => state === "healthy" && id && !outdated.has(id),
  );
}

/** Whether a replacement has stayed healthy for the request's `settle`, since the trial's allocations began to move. */
export function hasSettled(
  roll: Roll,
  group: Pick<GroupToRoll, "outdated">,
  moreSeconds = 0,
): boolean {
  const { movedAt } = roll.surge.trial ?? {};
  return proven(roll.record, group).some(
    ({ since }) =>
      secondsBetween(later(since, movedAt ?? since), roll.now) >= settleSeconds(roll) + moreSeconds,
  );
}

export function settleSeconds({ asked: { settle } }: Roll): number {
  return settle ? secondsOf(settle) : 0;
}

/** Restarts the join timeout of each awaited replacement, since no instance can join while Drover is paused. */
export function resetJoinTimeouts(roll: Roll): void {
  updateSlots(roll, ({ replacement }) =>
    replacement?.state === "awaited" ? { ...replacement, since: roll.now } : replacement,
  );
}
