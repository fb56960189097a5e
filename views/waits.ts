import { policiesOf } from "../core/contracts/config/groups.ts";
import type { Config } from "../core/contracts/config/index.ts";
import type { NodeItem } from "../core/contracts/stored/node-item.ts";
import { formatTime } from "../core/contracts/util/time.ts";
import { statusOf } from "../core/nodes/status.ts";

/**
 * How to go on sooner, for a node that waits for the disruption budget while an operator keeps another node of its pool cordoned.
 * @param others the nodes in progress.
 * @param config without it, only the node's own group is known to be in its pool.
 */
export function describeWayOn(
  record: NodeItem,
  others: readonly NodeItem[],
  config: Config | undefined,
): string | undefined {
  if (!statusOf(record).awaitsSlot) return undefined;
  const poolOf = ({ group }: NodeItem): string | undefined =>
    config ? policiesOf(config, group).join.nodePool : group;
  const held = others.find(
    (other) => untilOf(other) && statusOf(other).holdsSlot && poolOf(other) === poolOf(record),
  );
  const until = held && untilOf(held);
  if (!until) return undefined;
  return `${held.nodeId} is cordoned on request until ${formatTime(until)}. To end that: drover run release-nodes ${held.nodeId} --reason TEXT`;
}

/** Until when an operator wants the node cordoned or drained. */
function untilOf({ intents }: NodeItem): Date | undefined {
  const request = intents.find(({ asked }) => asked)?.asked;
  return request?.action === "cordon" || request?.action === "drain" ? request.until : undefined;
}
