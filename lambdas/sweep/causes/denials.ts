import type { NodeId } from "../../../core/contracts/ids.ts";
import type { CapacityItem } from "../../../core/contracts/stored/capacity.ts";
import type { Denial } from "../../../core/contracts/stored/causes.ts";
import { secondsBetween } from "../../../core/contracts/util/time.ts";
import { statusOf } from "../../../core/nodes/status.ts";
import { rotatingSlice } from "../sweeper.ts";
import type { Check } from "./context.ts";

/** One batch of DynamoDB. A denial holds up all operations of its kind, so a sample finds it. */
const MAX_RECORDS = 100;
/** A change of IAM takes a moment to arrive everywhere. */
const TOLERATED_SECONDS = 120;
/** Bridges the pause between an operation that is given up and its next attempt. */
export const DENIAL_MINUTES = 20;

/**
 * The denied action that holds up each group's operations or its scaling.
 * @param active the nodes with an operation in progress.
 */
export async function trackDenials(
  active: readonly NodeId[],
  capacity: CapacityItem | undefined,
  { survey: { at }, before, ports, tryCall }: Check,
): Promise<Denial[]> {
  const sample = rotatingSlice(active, MAX_RECORDS, at);
  const records = await tryCall("the operations in progress", () => ports.records.records(sample));
  const ofNodes = [...(records?.values() ?? [])]
    .filter((record) => record !== "unreadable")
    .map((record) => [record.group, statusOf(record).deniedAction, record.flow] as const);
  const ofScaling = (capacity?.groups ?? []).map(
    ({ name, deniedAction }) => [name, deniedAction, "scale-pools"] as const,
  );
  const ageOf = ({ seenAt }: Denial): number => secondsBetween(seenAt, at);
  // Only a group's first denial is reported. A further one must not become news after it has ended.
  const isFirst = (denial: Denial): boolean =>
    denial === before.denials?.find((each) => each.group === denial.group && isLasting(each));
  const recent = before.denials?.filter(
    (each) => ageOf(each) < (isFirst(each) ? DENIAL_MINUTES * 60 : TOLERATED_SECONDS),
  );
  const denials = new Map(recent?.map((each) => [`${each.group} ${each.action}`, each]));
  for (const [group, action, caller] of [...ofNodes, ...ofScaling]) {
    const key = `${group} ${action}`;
    if (group && action)
      denials.set(key, { group, action, caller, since: at, ...denials.get(key), seenAt: at });
  }
  return [...denials.values()];
}

export function isLasting({ since, seenAt }: Denial): boolean {
  return secondsBetween(since, seenAt) >= TOLERATED_SECONDS;
}
