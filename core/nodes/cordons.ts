import type { Nomad, NomadNode } from "../cluster/ports/cluster.ts";
import type { Ports } from "../cluster/ports/index.ts";
import type { NodeId, NomadNodeId } from "../contracts/ids.ts";
import { METRICS } from "../contracts/names.ts";
import { type Hold, liftableOf, systemJobsIn } from "../disruption/system-updates.ts";
import { again, isLeased } from "../engine/engine.ts";
import { allEnded, PortError } from "../engine/ports/index.ts";
import { ifUnreadable } from "../engine/stored.ts";
import { type Pass, Suspended } from "./pass.ts";
import type { NodeRecord } from "./record.ts";
import { releaseSlot } from "./slots.ts";

/*
 * The only module that changes a node's eligibility. A cordon has one owner: the node's record (a drain, a join or healing),
 * or the roll or rebalancing move that steers placements with it. A drain takes the latter kind over.
 * disruption/system-updates.ts says why lifting a cordon may have to wait.
 */

type Done = Promise<"done" | "held back" | undefined>;

/** Cordons the node of a pass. @returns undefined when the node has just left Nomad, here and below. */
export function cordonNode(pass: Pass, id: NomadNodeId, text = "marked the node ineligible"): Done {
  return pass.act(text, () => pass.ports.nomad.setEligibility(id, false));
}

/** Makes a joining node eligible. That waits for no update, since the group needs the node. */
export function admitNode(pass: Pass, id: NomadNodeId, text = "made the node eligible"): Done {
  return pass.act(text, () => pass.ports.nomad.setEligibility(id, true));
}

/** How often a cordon that has to stay is checked. */
export const HOLD_POLL_SECONDS = 30;

/**
 * Makes the node of a pass eligible again, and ends its drain if it has one.
 * @param cause `needed`: an operator has asked for it, or jobs need the node. Only `choice` waits for system jobs.
 * @throws {Suspended} while the node has to stay cordoned.
 */
export async function uncordon(pass: Pass, node: NomadNode, cause: "choice" | "needed"): Done {
  const { nomad } = pass.ports;
  const { id, drain, nodePool } = node;
  const mayWait = cause === "choice" && !pass.isDryRun;
  const { hold } = mayWait ? await readLiftable([id], nodePool, pass.ports, pass.now) : {};
  if (hold) {
    if (drain) await pass.undo("cancelled the drain", () => nomad.cancelDrain(id));
    await releaseSlot.run(pass);
    throw new Suspended(again(HOLD_POLL_SECONDS, `the node stays cordoned, since ${hold.why}`));
  }
  const send = () => (drain ? nomad.endDrain(id) : nomad.setEligibility(id, true));
  const text = `${drain ? "ended the drain and " : ""}made the node eligible again`;
  // Nobody would notice a node that stays cordoned, so "not found" has to be said twice.
  return pass.undo(text, async () => (await send()) ?? send());
}

/** A node that a roll or rebalancing cordons, to steer Nomad's placements. */
export interface Steered {
  readonly nodeId: NodeId;
  readonly nomadNodeId: NomadNodeId;
}

export type CordonNomad = Pick<
  Nomad,
  "hasBlockedService" | "node" | "setEligibility" | "systemJobs"
>;

interface CordonPorts extends Pick<Ports, "nodes" | "metrics"> {
  readonly nomad: CordonNomad;
}

/** The caller has stored the nodes before, and has asked `holdOnDisruption`. */
export async function cordonNodes(nodes: readonly Steered[], nomad: CordonNomad): Promise<void> {
  await allEnded(nodes.map(({ nomadNodeId }) => nomad.setEligibility(nomadNodeId, false)));
}

export interface Lifted<Node> {
  /** The nodes that have to be tried again, and why. */
  readonly left: readonly Node[];
  readonly hold?: Hold | undefined;
  /** The nodes that stay cordoned, since somebody else has drained them. */
  readonly drained: readonly NodeId[];
}

interface Terms<Node> {
  readonly nodePool: string;
  /** When the cordon was set. */
  readonly at: Date;
  /** A drain that began after this time is somebody else's. @default at */
  readonly sinceOf?: (node: Node) => Date;
}

/**
 * Makes nodes eligible again as far as the system jobs allow, or hands them to the drains that have begun meanwhile.
 * For a service that has found no capacity since the cordon was set, each call lifts one node whatever holds it.
 * @param batches are lifted in this order.
 * @throws {PortError} also while drain-client is working on a node's record.
 */
export async function liftCordons<Node extends Steered>(
  batches: readonly (readonly Node[])[],
  { nodePool, at, sinceOf = () => at }: Terms<Node>,
  ports: CordonPorts,
  now: Date,
): Promise<Lifted<Node>> {
  const ids = batches.flat().map(({ nomadNodeId }) => nomadNodeId);
  const { nodes, hold } = await readLiftable(ids, nodePool, ports, now);
  const isNeeded =
    hold && nodes.length === 0 && (await ports.nomad.hasBlockedService(nodePool, at));
  const due = isNeeded ? ids.slice(-1) : nodes;
  const isDue = ({ nomadNodeId }: Node): boolean => due.includes(nomadNodeId);
  const drained: NodeId[] = [];
  const liftOne = async (node: Node): Promise<void> => {
    if (await lift(node, sinceOf(node), ports, now)) drained.push(node.nodeId);
  };
  await batches.reduce<Promise<unknown>>(
    (before, batch) => before.finally(() => allEnded(batch.filter(isDue).map(liftOne))),
    Promise.resolve(),
  );
  const left = batches.flat().filter((node) => !isDue(node));
  return { left, hold: left.length > 0 ? hold : undefined, drained };
}

/** A failed update needs a person, so it raises the alarm `work-held-off`. */
async function readLiftable(
  ids: readonly NomadNodeId[],
  nodePool: string,
  { nomad, metrics }: Omit<CordonPorts, "nodes">,
  now: Date,
): Promise<ReturnType<typeof liftableOf>> {
  const liftable = liftableOf(ids, systemJobsIn(nodePool, await nomad.systemJobs()), now);
  if (liftable.hold?.hasFailed) metrics.count(METRICS.heldOff);
  return liftable;
}

async function lift(
  { nodeId, nomadNodeId }: Steered,
  since: Date,
  { nomad, nodes }: CordonPorts,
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
