import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { Exemptions } from "../../core/data/loss.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { readLocalDataLoss } from "../../core/nodes/local-data.ts";
import type { Pass } from "../../core/nodes/pass.ts";

/** Timeout for reading the node's data, and again for the EC2 calls that save it, so that the pass still reaches the hook. */
export const CALL_SECONDS = 5;

/**
 * Whether the instance may hold data that ends with it. True if a source is unreadable.
 * @param exemptions the data that does not count.
 */
export async function mayLoseLocalData(pass: Pass, exemptions: Exemptions = {}): Promise<boolean> {
  const { ports, node, record, instanceEnds } = pass;
  const { arrivedAt, neverJoined } = record.progress;
  if (hasLostDisk(pass, exemptions.isAccepted ? "unaccepted" : "any")) return true;
  if (!node && !neverJoined && !arrivedAt && !instanceEnds) return true;
  // No disk migrates from a node that is down.
  const isDrained = arrivedAt !== undefined && (node?.status === "ready" || instanceEnds);
  const reading = limitedTo(CALL_SECONDS, ports.clock, () =>
    readLocalDataLoss(pass, { ...exemptions, isDrained, withEnded: true }),
  );
  return (await orUnread(pass, reading))?.kind !== "none";
}

/** Whether the drain has left a job's data behind. @param which `unaccepted` leaves out what a request has given up. */
export function hasLostDisk({ record }: Pass, which: "any" | "unaccepted" = "any"): boolean {
  const { harm = [] } = record.progress;
  return harm.some(({ kind, accepted }) => kind === "disk-lost" && (which === "any" || !accepted));
}
