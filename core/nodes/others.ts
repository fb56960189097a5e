import { drainedByOthers, holderOf } from "../cluster/holder.ts";
import type { NomadNode } from "../cluster/ports/cluster.ts";
import { addSeconds } from "../contracts/util/time.ts";
import type { Pass } from "./pass.ts";

export const DRAINED_BY_OTHERS =
  "somebody else has drained the node, so Drover does not heal it while it is ineligible";

/**
 * Whether the pass's node belongs to somebody who has drained it.
 * @param node undefined if Nomad could not be read, or does not know the node. The last sweep then decides.
 */
export async function isDrainedByOthers(pass: Pass, node: NomadNode | undefined): Promise<boolean> {
  if (node?.eligible) return false;
  const { ineligible } = await pass.ports.control.lastSweep();
  if (!node)
    return drainedByOthers(ineligible).some(({ instanceId }) => instanceId === pass.nodeId);
  return holderOf(node, ineligible) === "others" && !isDrainedByRestart(pass, node);
}

/** Nomad has the start of a drain in whole seconds, and by its own clock. */
const MARGIN_SECONDS = 5;

/** A unit that drains its node when it stops (`ExecStop`) leaves a drain that looks like an operator's. */
export function isDrainedByRestart(
  { record, now }: Pick<Pass, "record" | "now">,
  { lastDrain }: NomadNode,
): boolean {
  const { restart, wasEligible = true } = record.progress.heal ?? {};
  if (!restart?.commandId || !wasEligible || !lastDrain) return false;
  const { plannedAt, endedAt = now } = restart;
  const { startedAt } = lastDrain;
  return startedAt >= addSeconds(plannedAt, -MARGIN_SECONDS) && startedAt <= endedAt;
}
