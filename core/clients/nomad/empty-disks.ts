import * as z from "zod";
import type { Allocation } from "../../cluster/ports/cluster.ts";
import { STICKY_DISK } from "../../cluster/ports/workloads.ts";
import { isSameGroup } from "../../cluster/services.ts";
import type { NomadNodeId } from "../../contracts/ids.ts";
import type { ApiHttp } from "../http/api.ts";

/**
 * The fields that show whether an allocation has started. For a task that never started, `StartedAt` is Go's zero time or
 * absent.
 */
export const Start = z.object({
  ID: z.string(),
  PreviousAllocation: z.string().nullish(),
  TaskStates: z.record(z.string(), z.object({ StartedAt: z.string().nullish() })).nullish(),
});
type Start = z.infer<typeof Start>;

const Placed = z.object({ NodeID: z.string() });

/**
 * The allocations whose sticky disk is empty, because their task group has never started on the node. A replacement on the
 * same node inherits its predecessor's disk. So if Nomad has garbage-collected the predecessor, the disk may have data, and
 * does not count as empty.
 * @param all the node's allocations, including terminal allocations.
 */
export async function findEmptyDisks(
  http: ApiHttp,
  nodeId: NomadNodeId,
  all: readonly Allocation[],
  starts: readonly Start[],
): Promise<Allocation[]> {
  const startOf = new Map(starts.map((each) => [each.ID, each]));

  async function hasNoUnlistedPredecessorHere({ id, namespace }: Allocation): Promise<boolean> {
    const previous = startOf.get(id)?.PreviousAllocation;
    if (!previous || startOf.has(previous)) return true;
    const call = { path: `/v1/allocation/${previous}`, query: { namespace } };
    const found = await http.read({ method: "GET", ...call }, Placed);
    return found !== undefined && found.value.NodeID !== nodeId;
  }

  const sticky = all.filter(({ outline }) => outline.disk === "sticky");
  const groups = Map.groupBy(sticky, (each) => sticky.find((first) => isSameGroup(first, each)));
  const empty = [...groups].map(async ([first, stickyOfGroup]) => {
    const ofGroup = all.filter((each) => first && isSameGroup(first, each));
    if (ofGroup.some((each) => mayHaveStarted(each, startOf.get(each.id)))) return [];
    return (await Promise.all(ofGroup.map(hasNoUnlistedPredecessorHere))).every(Boolean)
      ? stickyOfGroup
      : [];
  });
  return (await Promise.all(empty)).flat();
}

/** If an allocation is lost or has no task states, its client may not have reported a start. */
function mayHaveStarted({ clientStatus }: Allocation, start: Start | undefined): boolean {
  const tasks = Object.values(start?.TaskStates ?? {});
  if (tasks.length === 0 || !["pending", "failed", "complete"].includes(clientStatus)) return true;
  return tasks.some(({ StartedAt }) => StartedAt && !StartedAt.startsWith("0001-"));
}

export function withEmptyDisk(allocation: Allocation): Allocation {
  const { outline } = allocation;
  const localData = outline.localData.filter((each) => each !== STICKY_DISK);
  return { ...allocation, hasEmptyDisk: true, outline: { ...outline, disk: "plain", localData } };
}
