import { posix } from "node:path";
import { isDisposablePath, rulesFor } from "../cluster/job-rules.ts";
import type { JobRef, TaskGroupOutline } from "../cluster/ports/workloads.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import { encodeMount, mountSourceOf } from "../contracts/stored/local-data.ts";

type DataWriter = JobRef & Pick<TaskGroupOutline, "overrides" | "localData" | "hasNeverStarted">;

/**
 * Whether an allocation of the task group has data on its node: local data, data on a kept volume, or a disk that has to
 * migrate.
 * @param policy may accept the loss of local data. Without a policy, all data counts.
 */
export function hasData(
  group: DataWriter & Pick<TaskGroupOutline, "disk">,
  policy?: DisruptionPolicy,
): boolean {
  if (group.localData.length === 0) return group.disk === "migrate";
  return hasUnacceptedLocalData(group, policy) || hasKeptData(group, policy);
}

/** Like `hasData`, but ignores data on kept volumes, which survives the instance. */
export function hasUnacceptedLocalData(
  group: DataWriter & Pick<TaskGroupOutline, "disk">,
  policy?: DisruptionPolicy,
): boolean {
  return group.disk === "migrate" || localDataOf(group, policy).length > 0;
}

/**
 * Whether the task group writes to a kept volume of the node: a volume that outlives the instance, and that its replacement
 * attaches. After a drain, such a task group has to wait for the replacement.
 */
export function hasKeptData(
  { localData }: Pick<DataWriter, "localData">,
  policy: DisruptionPolicy | undefined,
): boolean {
  return policy?.keptMounts !== undefined && localData.some((data) => isKept(data, policy));
}

/** The entries of `localData` that are deleted with the instance, whether or not their loss is accepted. */
export function withoutKeptData(
  localData: readonly string[],
  policy: DisruptionPolicy,
): readonly string[] {
  return policy.keptMounts ? localData.filter((data) => !isKept(data, policy)) : localData;
}

/**
 * The policy for one node. The pool's configuration does not prove that data is kept, because the node may have been launched
 * before the volume was configured.
 * @param mounts the mounts that the node itself reports as being on kept volumes.
 */
export function policyForNode(
  policy: DisruptionPolicy,
  mounts: readonly string[] = [],
): DisruptionPolicy {
  if (!policy.keptMounts) return policy;
  return { ...policy, keptMounts: policy.keptMounts.filter((each) => mounts.includes(each)) };
}

const HOST_PATH = encodeMount("host-path", "");

function isKept(data: string, { keptMounts = [] }: DisruptionPolicy): boolean {
  if (!data.startsWith(HOST_PATH)) return keptMounts.includes(data);
  const path = `${HOST_PATH}${posix.normalize(data.slice(HOST_PATH.length))}/`;
  return keptMounts.some((mount) => path.startsWith(`${mount}/`));
}

/** The task group's data that a replacement does not get, and whose loss neither the policy nor the job's `meta` accepts. */
export function localDataOf(group: DataWriter, policy?: DisruptionPolicy): readonly string[] {
  if (group.localData.length === 0 || !policy) return group.localData;
  if (group.hasNeverStarted) return [];
  const unkept = withoutKeptData(group.localData, policy);
  return rulesFor(group, policy).leaveData ? [] : withoutDisposablePaths(group, unkept, policy);
}

/** The entries of `localData` that no rule's `leavePaths` names. A job's `drover_leave_data = "false"` overrules those. */
export function withoutDisposablePaths(
  group: DataWriter,
  localData: readonly string[],
  policy: DisruptionPolicy,
): readonly string[] {
  if (group.overrides.leaveData === false) return localData;
  return localData.filter((data) => {
    const source = mountSourceOf(data);
    return !source || !isDisposablePath(group, source, policy);
  });
}
