import type { ServiceList } from "../../core/contracts/stored/services.ts";
import type { SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { describeSharedNames } from "../../core/services/problems/shared-names.ts";
import type { Check } from "./causes/context.ts";

const finding = "service-name-shared";

/** A job that moves to another namespace may share its name for this long without a message. */
const TOLERATED_SECONDS = 1_800;
/** Two namespaces can share hundreds of names, which must not crowd out the other faults. The rest is reported as these end. */
const MAX_TRACKED = 20;

/**
 * Reports each Consul service name that jobs of several namespaces keep registering.
 * @param list undefined unless it is current. No fault then begins or ends.
 * @returns the state for the next sweep.
 */
export function checkSharedNames(
  list: ServiceList | undefined,
  { before, faults }: Check,
): SweepMemory["sharedNames"] {
  const reported = faults.reportedSubjects(finding);
  if (!list) {
    for (const subject of reported) faults.keep({ finding, subject });
    return before.sharedNames;
  }
  const began = new Map(before.sharedNames?.map(({ name, since }) => [name, since]));
  const isKnown = (name: string): boolean => began.has(name) || reported.includes(name);
  const tracked = describeSharedNames(list.services)
    .sort((a, b) => Number(isKnown(b.name)) - Number(isKnown(a.name)))
    .slice(0, MAX_TRACKED)
    .map((each) => ({ ...each, since: began.get(each.name) ?? list.at }));
  for (const { name, why, command, since } of tracked) {
    if (reported.includes(name) || secondsBetween(since, list.at) >= TOLERATED_SECONDS)
      faults.add({ finding, subject: name, why, command });
  }
  return tracked.length > 0 ? tracked.map(({ name, since }) => ({ name, since })) : undefined;
}
