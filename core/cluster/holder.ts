import { DRAIN_META_KEY } from "../contracts/names.ts";
import type { Holder, IneligibleNodes } from "../contracts/stored/sweep-item.ts";
import { addSeconds } from "../contracts/util/time.ts";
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
 * The roster without the nodes that healing leaves alone, because somebody else has drained them. They are no evidence of an outage,
 * and delay no repair.
 */
export async function withoutSparedNodes({ ports }: Subject, roster: Roster): Promise<Roster> {
  if (roster.nodes.every(({ eligible }) => eligible)) return roster;
  const { ineligible } = await ports.control.lastSweep();
  const isSpared = ({ id, eligible }: PooledNode): boolean =>
    !eligible && drainedByOthers(ineligible).some(({ nomadNodeId }) => nomadNodeId === id);
  return { ...roster, nodes: roster.nodes.filter((node) => !isSpared(node)) };
}

/** The nodes that a sweep has found drained by somebody else. */
export function drainedByOthers(seen: IneligibleNodes | undefined): IneligibleNodes["nodes"] {
  return seen?.nodes.filter(({ holder }) => holder === "others") ?? [];
}
