import { rulesFor } from "../cluster/job-rules.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { disruptionOf, type Group } from "../contracts/config/groups.ts";
import { hasKeptData } from "../data/task-group.ts";
import { allowsDatacenter } from "../disruption/placement.ts";

/**
 * Whether the job's `meta` or the rules say `mayBeDown`. A job that is down has no node to choose its rules by, so all groups
 * that could run the job have to agree.
 */
export function isExempt(group: TaskGroup, configured: readonly Group[]): boolean {
  const policies = groupsFor(group, configured).map(disruptionOf);
  // A pool with a kept volume speaks for the jobs that use the volume, and for others only if it is alone in its node pool.
  const deciding = [
    policies.filter((policy) => hasKeptData(group, policy)),
    policies.filter(({ keptMounts }) => !keptMounts),
    policies,
  ].find(({ length }) => length > 0);
  return (
    deciding?.every((policy) => rulesFor(group, policy).mayBeDown) ??
    group.overrides.mayBeDown === true
  );
}

/** The Auto Scaling groups in the task group's node pool and datacenters. */
export function groupsFor(group: TaskGroup, configured: readonly Group[]): Group[] {
  return configured
    .filter(({ join }) => ["all", join.nodePool].includes(group.nodePool))
    .filter(({ join }) => !join.datacenter || allowsDatacenter(group, join.datacenter));
}
