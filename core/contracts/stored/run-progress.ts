import { runbookOf } from "../events/runbooks.ts";
import { isBlocked, type RunItem, type RunNode } from "./run-item.ts";

/** The progress of a run that operates on nodes. */
export interface RunProgress {
  readonly done: number;
  readonly total: number;
  /** Such as "2 of 5 replaced, 1 draining, 1 blocked". Nodes that are waiting for their turn are not mentioned. */
  readonly text: string;
}

const PAST_TENSES = {
  cordon: "cordoned",
  drain: "drained",
  replace: "replaced",
  release: "released",
  restart: "restarted",
  diagnose: "diagnosed",
} as const;

const OPEN_STAGES = [
  "draining",
  "kept as a fallback",
  "awaiting a replacement",
  "blocked",
  "failed",
] as const;

/** @returns undefined if the run is not about nodes, or has not chosen any yet. */
export function runProgress(run: RunItem): RunProgress | undefined {
  const { runbook, asked, nodes = [], total = nodes.length } = run;
  const action = runbookOf(runbook)?.asks?.action;
  if (!action || total === 0) return undefined;
  if (asked?.dryRun) {
    const done = nodes.filter(({ isOver }) => isOver).length;
    return { done, total: nodes.length, text: `${done} of ${nodes.length} checked` };
  }
  const stages = Object.groupBy(nodes, (node) => stageOf(node, run));
  const done = stages.done?.length ?? 0;
  const drains = action === "drain" || action === "replace";
  // A stopped run no longer follows its nodes.
  const known = run.stopped ? [] : OPEN_STAGES.filter((stage) => drains || stage !== "draining");
  const open = known.flatMap((stage) => (stages[stage] ? `${stages[stage].length} ${stage}` : []));
  const verb = runbook === "Empty Group" ? "terminated" : PAST_TENSES[action];
  return { done, total, text: [`${done} of ${total} ${verb}`, ...open].join(", ") };
}

function stageOf(
  node: RunNode,
  { runbook, surge }: RunItem,
): (typeof OPEN_STAGES)[number] | "done" | "waiting" {
  const { successor, phase, isOver, hasFailed } = node;
  if (runbook !== "Roll Group" && isOver && !hasFailed) return "done";
  if (successor) {
    // The pass that sees an instance end also sees that the group lacks an instance.
    const isAwaited = [successor, ...(surge?.added ?? [])].some(
      ({ state, since }) => state === "awaited" && +since === +successor.since,
    );
    return isAwaited ? "awaiting a replacement" : "done";
  }
  if (isBlocked(node)) return "blocked";
  if (hasFailed) return phase === "waiting" ? "waiting" : "failed";
  if (isOver) return "awaiting a replacement";
  if (node.isFallback) return "kept as a fallback";
  return phase === "moving" || phase === "empty" ? "draining" : "waiting";
}
