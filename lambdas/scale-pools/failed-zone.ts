import type { ClusterNode } from "../../core/cluster/picture.ts";
import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";

/**
 * Finds the one zone in which a group's instances launch but never join. Auto Scaling launches in the emptiest zone, so the
 * other zones get instances only once the failed zone is as full as they are. Its failures must not stop the group's growth.
 * @param joined the nodes of the members that have joined, even if they are down now.
 * @param late the members that have not joined in time.
 * @param known the failed zone that the last pass found. It counts as failed until it has a ready node.
 * @returns undefined if there is no such zone, or if it has at least two instances more than every working zone. That
 * imbalance shows that Auto Scaling is not launching in the working zones, so growing would not help.
 */
export function failedZoneOf(
  members: readonly GroupMember[],
  joined: ReadonlyMap<InstanceId, ClusterNode>,
  late: readonly GroupMember[],
  known: string | undefined,
): string | undefined {
  const [first, second] = new Set(late.map(({ zone }) => zone));
  const suspect = known ?? (second ? undefined : first);
  if (!suspect) return undefined;
  const ready = members.filter(({ instanceId }) => joined.get(instanceId)?.status === "ready");
  const working = new Set(ready.map(({ zone }) => zone));
  const sizeOf = (name: string): number => members.filter(({ zone }) => zone === name).length;
  const isBalanced = [...working].some((zone) => sizeOf(suspect) <= sizeOf(zone) + 1);
  return isBalanced && !working.has(suspect) ? suspect : undefined;
}
