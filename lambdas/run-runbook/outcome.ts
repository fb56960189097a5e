import type { RunDetail } from "../../core/contracts/events/outcomes.ts";
import type { RunNode } from "../../core/contracts/stored/run-item.ts";
import type { RunRecord } from "./run.ts";

/** The record and the outcome's event have to stay small. */
const MAX_NAMED = 200;

/** Joins the items of a list in an outcome, and says how many are left off. */
export function named(items: readonly string[], separator = ", ", unnamed = 0): string {
  const more = unnamed + Math.max(0, items.length - MAX_NAMED);
  return [...items.slice(0, MAX_NAMED), ...(more > 0 ? [`and ${more} more`] : [])].join(separator);
}

/** Of the restarts that no outcome would name, finished nodes keep only the number. */
export function withFewRestarts(nodes: readonly RunNode[]): RunNode[] {
  let count = 0;
  return nodes.map((node) => {
    const { restarts, ...rest } = node;
    const isFull = count >= MAX_NAMED;
    count += restarts?.length ?? 0;
    return restarts && node.isOver && isFull ? { ...rest, unnamedRestarts: restarts.length } : node;
  });
}

/** What the run did to jobs, to be appended to its outcome: the harm that the request has accepted, and each restart. */
export function effectsOf(nodes: readonly RunNode[]): string {
  const harms = nodes.flatMap(({ harm, hasFailed }) => (harm && !hasFailed ? `; ${harm}` : []));
  const restarts = restartsOf(nodes).map(({ job, group, gapSeconds }) => {
    const gap = gapSeconds === undefined ? "" : `, down for ${gapSeconds} s`;
    return `${job} (group ${group}${gap})`;
  });
  const unnamed = nodes.reduce((sum, { unnamedRestarts = 0 }) => sum + unnamedRestarts, 0);
  const restarted = named(restarts, ", ", unnamed);
  return [...new Set(harms), restarted && `; restarted: ${restarted}`].join("");
}

/** The same for programs, with the outdated instances that a roll has left. */
export function detailsOf({
  nodes = [],
  surge,
  stayed,
}: RunRecord): Pick<RunDetail, "restarts" | "stayed"> {
  const restarts = restartsOf([...nodes, ...(surge?.surplus ?? [])]).slice(0, MAX_NAMED);
  return { ...(restarts.length > 0 && { restarts }), ...(stayed && { stayed }) };
}

function restartsOf(nodes: readonly RunNode[]): NonNullable<RunDetail["restarts"]> {
  return nodes.flatMap(({ nodeId, restarts = [] }) =>
    restarts.map((each) => ({ ...each, nodeId })),
  );
}
