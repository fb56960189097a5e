import { countsTowardsSize } from "../cluster/group-size.ts";
import type { ScalingGroup } from "../cluster/ports/aws.ts";
import type { InstanceId } from "../contracts/ids.ts";
import type { Replacement } from "../contracts/stored/run-item.ts";
import { later, secondsBetween, secondsOf } from "../contracts/util/time.ts";
import type { Roll } from "./roll.ts";
import type { GroupToRoll, RunRecord } from "./view.ts";

/**
 * Auto Scaling does not say which instance replaces which, so a roll counts its group.
 * @returns an entry for each new member, whoever has asked for it, and an entry without an id for each missing instance.
 */
export function newInstancesOf(
  { members, desiredCapacity }: ScalingGroup,
  known: readonly InstanceId[],
  before: readonly Replacement[],
  now: Date,
): Replacement[] {
  // A group that launches before it terminates keeps an unhealthy instance in service.
  const staying = members.filter((each) => each.healthy && countsTowardsSize(each));
  const ids = new Set(staying.map(({ instanceId }) => instanceId));
  const present = before.filter(({ id }) => id && ids.has(id));
  const seen = new Set([...known, ...present.map(({ id }) => id)]);
  const arrived = [...ids].filter((id) => !seen.has(id));
  const length = desiredCapacity - staying.length;
  // A repeated launch keeps the time of the first attempt.
  const unfilled = before.filter((each) => each.state === "awaited" && !present.includes(each));
  const awaited = [...arrived, ...Array.from({ length }, () => undefined)].map(
    (id, index): Replacement => ({ id, state: "awaited", since: unfilled[index]?.since ?? now }),
  );
  return [...present, ...awaited];
}

/** The new instances, in the order of their arrival. */
export function replacementsOf({ surge }: RunRecord): readonly Replacement[] {
  return surge?.added ?? [];
}

export function awaitedOf(record: RunRecord): Replacement[] {
  return replacementsOf(record).filter(({ state }) => state === "awaited");
}

/** Auto Scaling shows a roll's launch within this time. */
const LAUNCH_SECONDS = 30;

/** The awaited instances that delay the roll. Later arrivals don't, since a growing group may always have one that is joining. */
export function delayingOf({ record, surge: { added, launchedAt } }: Roll): Replacement[] {
  if (!launchedAt || !added.some(({ state }) => state === "healthy")) return awaitedOf(record);
  return awaitedOf(record).filter(
    ({ id, since }) => !id || secondsBetween(launchedAt, since) <= LAUNCH_SECONDS,
  );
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

/** How long a new instance may take to become healthy. */
export function joinLimitSeconds(roll: Roll): number {
  return roll.policies.join.timeoutSeconds + settleSeconds(roll);
}

function settleSeconds({ asked: { settle } }: Roll): number {
  return settle ? secondsOf(settle) : 0;
}

/** Restarts the join timeout of each awaited replacement, since no instance can join while Drover is paused. */
export function resetJoinTimeouts(roll: Roll): void {
  const added = roll.surge.added.map((each) =>
    each.state === "awaited" ? { ...each, since: roll.now } : each,
  );
  if (added.length > 0) roll.updateSurge({ added, launchedAt: roll.now });
}
