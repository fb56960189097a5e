import { isServersGroup } from "../contracts/config/cluster.ts";
import type { Config } from "../contracts/config/index.ts";
import { runbookOf } from "../contracts/events/runbooks.ts";
import { groupOfRun, isReplaced, type RunNode, requestKey } from "../contracts/stored/run-item.ts";
import { runProgress } from "../contracts/stored/run-progress.ts";
import { CODES, type FreeSlots, PERSIST_BEFORE_ACTING } from "../contracts/stored/table.ts";
import { type Again, finish, waitFor } from "../engine/engine.ts";
import { statusOf } from "../nodes/status.ts";
import { type Asks, followed, isPickupOverdue, movesOf, secondsWaited } from "./drains.ts";
import { statesOf } from "./outcome.ts";
import type { Roll, RunResult } from "./roll.ts";
import type { RunRecord } from "./view.ts";

/** The flow and the action that the run requests for its nodes. Requests for servers go to drain-server. */
export function asksOf(run: RunRecord, config: Config): Asks {
  const asks = runbookOf(run.runbook)?.asks as Asks;
  return isServersGroup(config, groupOfRun(run) ?? "") ? { ...asks, flow: "drain-server" } : asks;
}

/** Updates the run's nodes from their records, and resends the requests that no flow has picked up. */
export function followNodes(roll: Roll): undefined {
  if (roll.record.stopped || isPreparing(roll.record)) return;
  const nodes = followAll(roll, roll.nodes);
  for (const [index, { nodeId, state }] of nodes.entries()) {
    const isNew = state && state !== roll.nodes[index]?.state && state !== PERSIST_BEFORE_ACTING;
    if (isNew) roll.notes.push(`${nodeId}: ${state}`);
  }
  roll.update({ nodes });
  repeatRequests(roll, nodes);
}

/** Whether a Replace Nodes run has yet to request its drains. It does that only after the replacements have joined. */
export function isPreparing({ runbook, known, nodes = [] }: RunRecord): boolean {
  const hasUnrequested = nodes.some(({ attempt, isOver }) => !attempt && !isOver);
  return runbook === "Replace Nodes" && known !== undefined && hasUnrequested;
}

export function followAll(roll: Roll, nodes: readonly RunNode[]): RunNode[] {
  const { record, config, now } = roll;
  const open = nodes.filter(({ isOver }) => !isOver);
  const records = roll.readEach("record", idsOf(open));
  return nodes.map((node) =>
    node.isOver
      ? node
      : followed(node, records[open.indexOf(node)], record, asksOf(record, config), now),
  );
}

export function repeatRequests(roll: Roll, nodes: readonly RunNode[]): void {
  const undelivered = nodes.filter(
    ({ isOver, state, attempt }) => !isOver && (!state || attempt?.withdrawnAt),
  );
  if (undelivered.length > 0) roll.actions.push({ kind: "ask", nodes: undelivered });
}

/** How many nodes the progress of a run names. */
const MAX_SHOWN = 3;

/** Waits for the run's nodes, with a backoff from 3 s to a minute. @returns undefined once all have finished. */
export function awaitNodes({ record, nodes, now }: Roll): Again | undefined {
  const open = nodes.filter(({ isOver }) => !isOver);
  if (open.length === 0) return undefined;
  const blocked = open.filter(({ phase }) => phase === "blocked");
  return waitFor(
    CODES.progress,
    Math.min(60, Math.max(3, Math.ceil(secondsWaited(record, now) / 10))),
    runProgress(record)?.text ?? "",
    statesOf((blocked.length > 0 ? blocked : open).slice(0, MAX_SHOWN)),
  );
}

/** Ends a run that is stopped, and withdraws its requests for the nodes that are not cordoned yet. */
export function stopIfAsked(roll: Roll): RunResult | undefined {
  const { record: run, nodes } = roll;
  if (!run.stopped) return undefined;
  const asks = asksOf(run, roll.config);
  const open = nodes.filter(({ isOver }) => !isOver);
  const records = roll
    .readEach("record", idsOf(open))
    .map((each) => (each === "unreadable" ? undefined : each));
  const waiting = open.filter((_node, index) => {
    const record = records[index];
    return !record || !statusOf(record).isIneligible;
  });
  if (asks.flow !== "heal-node") roll.actions.push({ kind: "ask", nodes: waiting });
  const blocked = statesOf(nodes.filter((node) => node.phase === "blocked" && !isReplaced(node)));
  const notBegun = waiting.length > 0 ? `; not begun: ${idsOf(waiting).join(", ")}` : "";
  roll.update({
    nodes: nodes.map((node) => {
      const record = records[open.indexOf(node)];
      const key = requestKey({ ...run, stopped: undefined }, node);
      return record ? { ...node, ...movesOf(node, record, key, asks) } : node;
    }),
  });
  return finish("stopped", `${run.stopped.why}${notBegun}${blocked && `; blocked: ${blocked}`}`);
}

const WOULD_WAIT = "would wait for the disruption budget";

/** The outcome of a request that names its nodes. */
export function concludeNodes({ nodes, asked, record, config }: Roll): RunResult {
  const failed = nodes.filter(({ hasFailed }) => hasFailed);
  const count = `${nodes.length - failed.length} of ${nodes.length} nodes`;
  if (failed.length > 0) return finish("incomplete", `${count}; ${statesOf(failed)}`);
  // heal-node answers a dry run with its diagnosis.
  if (!asked.dryRun || asksOf(record, config).flow === "heal-node") return finish("done", count);
  const blocked = nodes.filter(({ phase }) => phase === "blocked");
  const waiting = nodes.filter(({ phase }) => phase === "waiting");
  const verdict =
    blocked.length > 0
      ? `${blocked.length} of ${nodes.length} nodes would be blocked`
      : `${nodes.length - waiting.length} of ${nodes.length} nodes would go ahead`;
  return finish(
    "done",
    waiting.length > 0 ? `${verdict}, and ${waiting.length} ${WOULD_WAIT}` : verdict,
  );
}

/** Follows a dry run or a diagnosis. The flow logs what it would do in the run's journal, and then a line that marks the end. */
export function followDryRuns(roll: Roll): undefined {
  const { record, config, now } = roll;
  if (record.stopped) return;
  const lines = roll.read("journal");
  const reserve = createSlotCounter();
  const nodes = roll.nodes.map(({ nodeId, group }): RunNode => {
    const lineOf = (code: string) =>
      lines.find((line) => line.nodeId === nodeId && line.code === code);
    const [blocked, restarts] = [lineOf(CODES.dryRunBlocked), lineOf(CODES.restarts)];
    const verdict = blocked
      ? { phase: "blocked" as const, state: blocked.text }
      : (reserve(lineOf(CODES.budget)?.freeSlots ?? []) ?? (restarts && { state: restarts.text }));
    if (lineOf(CODES.dryRunFinished)) return { nodeId, group, isOver: true, ...verdict };
    if (!isPickupOverdue(record, now)) return { nodeId, group };
    const state = `${asksOf(record, config).flow} has not answered`;
    return { nodeId, group, state, isOver: true, hasFailed: true };
  });
  roll.update({ nodes });
  repeatRequests(roll, nodes);
}

/** Hands out the free slots of the disruption budget to the nodes of a dry run. A node that gets none would wait. */
function createSlotCounter(): (
  budgets: readonly FreeSlots[],
) => Pick<RunNode, "phase" | "state"> | undefined {
  const taken: FreeSlots[] = [];
  return (budgets) => {
    const full = budgets.find(
      ({ pool, where, count }) =>
        taken.filter((each) => each.pool === pool && each.where === where).length >= count,
    );
    if (full) return { phase: "waiting", state: `${WOULD_WAIT} of ${full.where}` };
    taken.push(...budgets);
    return undefined;
  };
}

/** Whether the run's flow only shows what it would do. */
export function isDryRun({ asked, runbook }: RunRecord): boolean {
  return Boolean(asked?.dryRun) || runbookOf(runbook)?.asks?.action === "diagnose";
}

export function idsOf(nodes: readonly RunNode[]): RunNode["nodeId"][] {
  return nodes.map(({ nodeId }) => nodeId);
}
