import { isDowntimeTolerated } from "../cluster/job-names.ts";
import type { Allocation } from "../cluster/ports/cluster.ts";
import { STICKY_DISK } from "../cluster/ports/workloads.ts";
import { type GroupRef, isRunning, jobKey } from "../cluster/services.ts";
import type { LocalData } from "../contracts/stored/local-data.ts";
import { hasData } from "./task-group.ts";

/**
 * The data that an instance holds, from the stored inventory and from its allocations, including terminal ones. Host paths
 * and volumes outlive their allocations. An ephemeral disk does not, because the client garbage-collects it.
 * @param isDown the instance's Nomad client is down or missing, so lost allocations may still run.
 * @param withEnded also counts the ephemeral disks of terminal allocations, for a caller whose drain has just stopped those
 * allocations.
 */
export function localDataOnInstance(
  known: readonly LocalData[],
  allocations: readonly Allocation[],
  isDown: boolean,
  withEnded = false,
): LocalData[] {
  const writesData = ({ outline }: Allocation): boolean => hasData(outline);
  const services = allocations.filter(
    (each) => each.jobType === "service" && !isDowntimeTolerated(each),
  );
  if (known.length === 0 && !services.some(writesData)) return [];
  const byGroup = Map.groupBy(services, groupKey);
  const stored = new Map(known.map((each) => [groupKey(each), each]));
  const refs = new Map([...known, ...services].map((each) => [groupKey(each), each]));
  return [...refs].flatMap(([key, { namespace, jobId, group }]): LocalData | [] => {
    const before = stored.get(key);
    const groupAllocations = (byGroup.get(key) ?? []).sort(
      (a, b) => b.changedAt.getTime() - a.changedAt.getTime(),
    );
    const present = groupAllocations.filter(
      (each) => withEnded || isRunning(each) || (isDown && each.clientStatus === "lost"),
    );
    const isUnreachable = isDown && before?.state === "in-use";
    const isInUse = present.some(writesData) || isUnreachable;
    const written = new Set([
      ...(before?.localData ?? []),
      ...groupAllocations.flatMap(({ outline }) =>
        outline.hasNeverStarted ? [] : outline.localData,
      ),
    ]);
    if (!isUnreachable && !present.some(({ outline }) => outline.disk === "sticky"))
      written.delete(STICKY_DISK);
    const hasMigratingDisk =
      present.some(({ outline }) => outline.disk === "migrate") ||
      (isUnreachable && before.hasMigratingDisk);
    if (written.size === 0 && !hasMigratingDisk) return [];
    // The inventory may have seen a newer version of the job than a terminal allocation has, so the stored values win.
    const outline = (present[0] ?? (before ? undefined : groupAllocations[0]))?.outline;
    const localReplicas = Math.max(1, new Set(present.map(({ name }) => name)).size);
    return {
      namespace,
      jobId,
      group,
      localData: [...written].sort(),
      hasMigratingDisk,
      isReplicated: outline
        ? outline.count > localReplicas && !outline.isSharded
        : before?.isReplicated === true,
      leaveData: outline ? outline.overrides.leaveData : before?.leaveData,
      state: isInUse ? "in-use" : before?.state === "moved" ? "moved" : "left",
      scheduledAt: before?.scheduledAt,
    };
  });
}

export function groupKey(ref: GroupRef): string {
  return JSON.stringify([jobKey(ref), ref.group]);
}
