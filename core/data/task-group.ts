import { isLeftPath, rulesFor } from "../cluster/job-rules.ts";
import type { GroupOutline, JobRef } from "../cluster/ports/workloads.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import { mountSourceOf } from "../contracts/stored/local-data.ts";

type Writer = JobRef & Pick<GroupOutline, "overrides" | "localData">;

/**
 * Whether an allocation of the task group has data on its node: local data, or a disk that has to migrate.
 * @param policy gives local data up. Without it all data counts.
 */
export function hasData(
  group: Writer & Pick<GroupOutline, "disk">,
  policy?: DisruptionPolicy,
): boolean {
  return group.disk === "migrate" || localDataOf(group, policy).length > 0;
}

/** The data of a task group that no replacement gets, and that the policy and the job's `meta` do not give up. */
export function localDataOf(group: Writer, policy?: DisruptionPolicy): readonly string[] {
  if (group.localData.length === 0) return [];
  if (!policy || group.overrides.leaveData === false) return group.localData;
  if (rulesFor(group, policy).leaveData) return [];
  return group.localData.filter((data) => {
    const source = mountSourceOf(data);
    return !source || !isLeftPath(group, source, policy);
  });
}
