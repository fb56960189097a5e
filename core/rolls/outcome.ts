import { withDataAdviceOnce } from "../contracts/data-advice.ts";
import type { RunDetail } from "../contracts/events/outcomes.ts";
import type { RunNode } from "../contracts/stored/run-item.ts";
import { mergeHarms } from "../nodes/harm.ts";
import type { RunRecord } from "./view.ts";

/** The record and the outcome's event have to stay small. */
export const MAX_NAMED = 200;

/** Limits each list in the outcome's text. The table of `drover runs ID` and the event have the other items. */
const MAX_LISTED = 5;

/** Joins the items of a list in an outcome, and says how many are left off. */
export function named(items: readonly string[], separator = ", ", unnamed = 0): string {
  const more = unnamed + Math.max(0, items.length - MAX_LISTED);
  return [...items.slice(0, MAX_LISTED), ...(more > 0 ? [`and ${more} more`] : [])].join(separator);
}

/** Names each reason once, after the nodes that it applies to. */
export function byReason(
  reasons: readonly (readonly [id: string, why: string | undefined])[],
): string {
  const groups = [...Map.groupBy(reasons, ([, why]) => why)];
  const parts = groups.map(([why, all]) => {
    const ids = named(all.map(([id]) => id));
    return all.length > 1 ? `each of ${ids}: ${why}` : `${ids} ${why}`;
  });
  return withDataAdviceOnce(named(parts, "; "));
}

export function statesOf(nodes: readonly RunNode[]): string {
  return byReason(nodes.map((node) => [node.nodeId, describe(node) ?? "asked"]));
}

/** A node's state, or all its blockers. Each blocker names its job, and the rule that would allow the drain. */
export function describe({ state, phase, blockers }: RunNode): string | undefined {
  return phase === "blocked" && blockers ? blockers.map(({ why }) => why).join(", and ") : state;
}

/** Keeps the record small: beyond the first `MAX_NAMED` restarts, finished nodes keep only a count. */
export function withFewRestarts(nodes: readonly RunNode[]): RunNode[] {
  let count = 0;
  return nodes.map((node) => {
    const { restarts, ...rest } = node;
    const isFull = count >= MAX_NAMED;
    count += restarts?.length ?? 0;
    return restarts && node.isOver && isFull ? { ...rest, unnamedRestarts: restarts.length } : node;
  });
}

/**
 * Appends what the run did to jobs: the harm that the request has accepted, and the restarts. Each list names a job once.
 * @param why may quote the outcome of a node, with its restarts.
 */
export function withEffects(why: string, { nodes: old = [], surge }: RunRecord): string {
  const nodes = [...old, ...(surge?.surplus ?? [])];
  const harms = nodes.flatMap(({ harm, hasFailed }) => (harm && !hasFailed ? harm : []));
  const byGroup = Map.groupBy(restartsOf(nodes), ({ job, group }) => `${job} (group ${group}`);
  const restarts = [...byGroup].flatMap(([start, all]) => {
    if (why.includes(` ${start},`) || why.includes(` ${start})`)) return [];
    const gaps = all.flatMap(({ gapSeconds }) => gapSeconds ?? []);
    const times = all.length > 1 ? `, ${all.length} times` : "";
    return `${start}${times}${gaps.length > 0 ? `, down for ${gaps.join(" and ")} s` : ""})`;
  });
  const unnamed = nodes.reduce((sum, { unnamedRestarts = 0 }) => sum + unnamedRestarts, 0);
  const restarted = named(restarts, ", ", unnamed);
  return [why, ...mergeHarms(harms), restarted && `restarted: ${restarted}`]
    .filter(Boolean)
    .join("; ");
}

/** The data of the outcome's event: the restarts, the nodes that are done, and the outdated instances that a roll has left. */
export function detailsOf({
  nodes = [],
  surge,
  stayed,
  asked,
}: RunRecord): Pick<RunDetail, "restarts" | "nodes" | "stayed"> {
  const restarts = restartsOf([...nodes, ...(surge?.surplus ?? [])]).slice(0, MAX_NAMED);
  const done = nodes.flatMap(({ nodeId, isOver, hasFailed }) =>
    isOver && !hasFailed ? nodeId : [],
  );
  return {
    ...(restarts.length > 0 && { restarts }),
    ...(done.length > 0 && !asked?.dryRun && { nodes: done }),
    ...(stayed && { stayed }),
  };
}

function restartsOf(nodes: readonly RunNode[]): NonNullable<RunDetail["restarts"]> {
  return nodes.flatMap(({ nodeId, restarts = [] }) =>
    restarts.map((each) => ({ ...each, nodeId })),
  );
}
