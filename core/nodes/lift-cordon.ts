import type { Ports } from "../cluster/ports/index.ts";
import type { NodeId, NomadNodeId } from "../contracts/ids.ts";
import { isLeased } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { ifUnreadable } from "../engine/stored.ts";
import type { NodeRecord } from "./record.ts";

/** A node that a roll or rebalancing has cordoned, to steer Nomad's placements. */
interface Cordoned {
  readonly nodeId: NodeId;
  readonly nomadNodeId: NomadNodeId;
  /** A drain that began after this time is somebody else's. */
  readonly since: Date;
}

/**
 * Makes the node eligible again, or hands the cordon to a drain that has begun meanwhile.
 * @returns "drained" if the node stays cordoned, since somebody else has drained it.
 * @throws {PortError} also while drain-client is working on the node's record.
 */
export async function liftCordonOf(
  { nodeId, nomadNodeId, since }: Cordoned,
  {
    nomad,
    nodes,
  }: Pick<Ports, "nodes"> & { readonly nomad: Pick<Ports["nomad"], "node" | "setEligibility"> },
  now: Date,
): Promise<"drained" | undefined> {
  const node = await nomad.node(nomadNodeId);
  if (!node || node.eligible) return undefined;
  const record = await nodes.get(nodeId).catch(ifUnreadable(undefined));
  if (record?.flow === "drain-client" && !record.finished) {
    const { ineligibleAt, admittedAt, cordoned } = record.progress;
    if (ineligibleAt || (admittedAt && cordoned)) return handOver(record, nodes, now);
  }
  if (node.drain || (node.lastDrain?.status === "complete" && node.lastDrain.startedAt > since))
    return "drained";
  await nomad.setEligibility(nomadNodeId, true);
  return undefined;
}

/** drain-client has found the node ineligible. It undoes that at the end of its work only if the cordon is Drover's. */
async function handOver(record: NodeRecord, nodes: Ports["nodes"], now: Date): Promise<undefined> {
  if (record.progress.cordoned) return;
  const progress = { ...record.progress, cordoned: true };
  if (!isLeased(record, now) && (await nodes.put({ ...record, progress }))) return;
  throw new PortError("dynamodb", "unavailable", `drain-client is handling ${record.nodeId}`);
}
