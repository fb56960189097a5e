import { DRAIN_META_KEY } from "../contracts/names.ts";
import { blockedByDataAt } from "../contracts/stored/node-item.ts";
import type { Holder, IneligibleNodes } from "../contracts/stored/sweep-item.ts";
import { addSeconds } from "../contracts/util/time.ts";
import { ifUnreadable } from "../engine/stored.ts";
import type { NomadNode, PooledNode } from "./ports/cluster.ts";
import type { Roster } from "./roster.ts";
import type { Subject } from "./subject.ts";

/** Nomad's clock and Drover's may differ by this much. */
const SKEW_SECONDS = 10;

/**
 * Whose drain or cordon keeps a node ineligible; undefined if the node is eligible.
 *
 * Nomad alone can't tell. An agent's drain at its shutdown overwrites an operator's `LastDrain`, only ten events are kept, and
 * `nomad node drain -disable` leaves no event after a completed drain. So the sweep remembers what it has seen.
 */
export function holderOf(node: NomadNode, seen: IneligibleNodes | undefined): Holder | undefined {
  const { eligible, lastDrain, lastChange, isShutdownDrain } = node;
  if (eligible) return undefined;
  if (!lastDrain || lastChange === "cordon") return "cordon";
  if (lastChange === "uncordon") return "agent";
  const known = seen?.nodes.find(({ nomadNodeId }) => nomadNodeId === node.id)?.holder;
  if (known === "others" || (known && !lastChange)) return known;
  if (lastDrain.meta[DRAIN_META_KEY]) return "drover";
  if (!isShutdownDrain) return "others";
  // If a sweep has seen the node eligible since the drain before the agent's own, that drain was over.
  const isUnseen = !seen?.at || node.eligibilitySince > addSeconds(seen.at, -SKEW_SECONDS);
  if (lastChange === "drain" && isUnseen) return "others";
  return known ?? "agent";
}

/**
 * The roster without the nodes that healing leaves alone, because somebody else has drained them, or for their data. They are no
 * evidence of an outage.
 */
export async function withoutSparedNodes(subject: Subject, whole: Roster): Promise<Roster> {
  const roster = await withoutNodesBlockedByData(subject, whole);
  if (roster.nodes.every(({ eligible }) => eligible)) return roster;
  const { ineligible } = await subject.ports.control.lastSweep();
  const isSpared = ({ id, eligible }: PooledNode): boolean =>
    !eligible && drainedByOthers(ineligible).some(({ nomadNodeId }) => nomadNodeId === id);
  return { ...roster, nodes: roster.nodes.filter((node) => !isSpared(node)) };
}

/** Outlasts the pause between two of healing's operations on a node that stays down. */
export const DATA_BLOCK_TTL_SECONDS = 3 * 3_600;
/** Each record costs a request. */
const MAX_RECORD_READS = 25;

/** The roster without the other down nodes that healing keeps for their data, and has reported. They may stay for days. */
export async function withoutNodesBlockedByData(
  { ports, nodeId, now }: Subject,
  roster: Roster,
): Promise<Roster> {
  const { nodes, serving, instanceOf } = roster;
  const up = new Set<string | undefined>(
    nodes.filter(({ status }) => status === "ready").map(instanceOf),
  );
  const isDown = (id: string): boolean => serving.has(id) && !up.has(id) && id !== nodeId;
  if (![...serving].some(isDown)) return roster;
  const withData = [...(await ports.inventory.read()).keys()]
    .filter(isDown)
    .slice(0, MAX_RECORD_READS);
  const records = await Promise.all(
    withData.map((id) => ports.nodes.get(id).catch(ifUnreadable(undefined))),
  );
  const blocked = withData.filter((_, index) => {
    const at = blockedByDataAt(records[index]);
    return at && now < addSeconds(at, DATA_BLOCK_TTL_SECONDS);
  });
  const left = nodes.filter((node) => !blocked.some((id) => id === instanceOf(node)));
  // Nomad garbage-collects a down node, by default after a day.
  const collected = blocked.length - (nodes.length - left.length);
  return { ...roster, nodes: left, absent: Math.max(0, roster.absent - collected) };
}

/** The nodes that a sweep has found drained by somebody else. */
export function drainedByOthers(seen: IneligibleNodes | undefined): IneligibleNodes["nodes"] {
  return seen?.nodes.filter(({ holder }) => holder === "others") ?? [];
}
