import { runbookOf } from "../core/contracts/events/runbooks.ts";
import type { GroupName, NodeId } from "../core/contracts/ids.ts";
import { isBlocked, type RunItem, type RunNode } from "../core/contracts/stored/run-item.ts";
import { JournalItem, nodePartition } from "../core/contracts/stored/table.ts";
import { formatTime } from "../core/contracts/util/time.ts";
import { stateOf } from "./run-results.ts";
import { openJournal, type TableConnection } from "./sources/table.ts";

/** A node of a run, and what has become of it. */
export interface RunNodeRow {
  readonly nodeId: NodeId;
  readonly group: GroupName;
  /** One or two words. */
  readonly stage: string;
  readonly detail: string;
}

/** A stopped run no longer follows the nodes that it has not finished, so their own journals say what has become of them. */
export function readRunNodes(table: TableConnection, run: RunItem): Promise<RunNodeRow[]> {
  const rows = (run.nodes ?? []).map(async (node) => {
    const { nodeId, group, isOver } = node;
    const isLeft = run.stopped && !isOver && !run.asked?.dryRun;
    return {
      nodeId,
      group,
      ...(isLeft ? await readAfterStop(table, run, node) : asStored(run, node)),
    };
  });
  return Promise.all(rows);
}

type Progress = Pick<RunNodeRow, "stage" | "detail">;

function asStored(run: RunItem, node: RunNode): Progress {
  const { state = "asked", isOver, hasFailed, attempt } = node;
  const ended = hasFailed ? "incomplete" : "done";
  const stage = isBlocked(node) ? "blocked" : isOver ? ended : stateOf(run);
  const at = attempt?.withdrawnAt;
  return { stage, detail: at ? `skipped at ${formatTime(at)}. Until then: ${state}` : state };
}

async function readAfterStop(
  table: TableConnection,
  run: RunItem,
  node: RunNode,
): Promise<Progress> {
  const since = node.attempt?.at ?? run.continuedAt ?? run.askedAt;
  const isHealing = runbookOf(run.runbook)?.asks?.flow === "heal-node";
  const all = await openJournal(table, nodePartition(node.nodeId), JournalItem, since)();
  const lines = all.filter(({ flow }) => (isHealing ? /^heal-/ : /^drain-/).test(flow));
  const [end, last] = [lines.find(({ outcome }) => outcome), lines.at(-1)];
  if (!last) return { stage: "not begun", detail: "the run was stopped first" };
  if (!end) return { stage: "in progress", detail: last.text };
  const wasNeverBegun = end.outcome === "released" && isBlocked(node);
  if (wasNeverBegun)
    return { stage: "blocked", detail: `until the run was stopped: ${node.state}` };
  return { stage: end.outcome ?? "", detail: end.why ?? "" };
}
