import { jobName } from "../../core/cluster/job-names.ts";
import { stateOf as drainStateOf, hasReached } from "../../core/cluster/phase.ts";
import type { Runbook } from "../../core/contracts/events/runbooks.ts";
import { InstanceId, isHybrid } from "../../core/contracts/ids.ts";
import { isReplaced, type RunNode, requestKey } from "../../core/contracts/stored/run-item.ts";
import { runProgress } from "../../core/contracts/stored/run-progress.ts";
import { CODES, WRITTEN_DOWN_FIRST } from "../../core/contracts/stored/table.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { finish, waitFor } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { describeHarm, hasUnacceptedHarm } from "../../core/nodes/harm.ts";
import { hasSeen, type NodeRecord, type Outcome } from "../../core/nodes/record.ts";
import { effectsOf, named } from "./outcome.ts";
import type { RunPass, RunResult } from "./run.ts";

export type Asks = NonNullable<Runbook["asks"]>;

/**
 * Asks a flow to do something with each node, and follows the work until there is no more to do about it for the run.
 * The flow decides when: it keeps to the budget and to all other limits. If one node is unknown, none is touched.
 */
export async function askFlow(pass: RunPass, asks: Asks): Promise<RunResult> {
  const nodes = pass.record.nodes ?? (await findNodes(pass));
  if (typeof nodes === "string") return finish("refused", nodes);
  const outside = asks.action === "replace" && nodes.find(({ nodeId }) => isHybrid(nodeId));
  if (outside) {
    const why = `${outside.nodeId} is outside AWS and can't be replaced: use drover node remove`;
    return finish("refused", why);
  }
  if (pass.record.stopped) return stop(nodes, pass, asks);
  const isDryRun = pass.asked.dryRun || asks.action === "diagnose";
  const looked = isDryRun
    ? await readDryRuns(nodes, pass, asks)
    : await Promise.all(nodes.map((node) => lookAt(node, pass, asks)));
  for (const { nodeId, state } of looked) {
    const before = nodes.find((each) => each.nodeId === nodeId);
    if (state && state !== before?.state && state !== WRITTEN_DOWN_FIRST && !isDryRun)
      pass.saw(`${nodeId}: ${state}`);
  }
  pass.record = { ...pass.record, nodes: looked };
  const open = looked.filter(({ isOver }) => !isOver);
  // heal-node answers a dry run with its diagnosis.
  const hasVerdict = pass.asked.dryRun && asks.flow !== "heal-node";
  if (open.length === 0) return conclude(looked, hasVerdict);
  const unheard = open.filter(({ state, attempt }) => !state || attempt?.withdrawnAt);
  if (unheard.length > 0) await send(pass, unheard, asks, isDryRun);
  const blocked = open.filter(({ phase }) => phase === "blocked");
  return waitFor(
    CODES.progress,
    pauseSeconds(pass),
    runProgress(pass.record)?.text ?? "",
    statesOf((blocked.length > 0 ? blocked : open).slice(0, MAX_SHOWN)),
  );
}

/** How many nodes the progress of a run names. */
const MAX_SHOWN = 3;

function statesOf(nodes: readonly RunNode[]): string {
  return named(
    nodes.map((node) => `${node.nodeId} ${describe(node) ?? "asked"}`),
    "; ",
  );
}

/** A node's state, or all that blocks it: each blocker names its job, and the rule that would lift it. */
export function describe({ state, phase, blockers }: RunNode): string | undefined {
  return phase === "blocked" && blockers ? blockers.map(({ why }) => why).join(", and ") : state;
}

/** @returns the nodes with their groups, or why Drover may not touch them. */
async function findNodes({ ports, config, asked }: RunPass): Promise<readonly RunNode[] | string> {
  const ids = InstanceId.array().parse(asked.nodes);
  // One "not found" would refuse the whole run, so it has to be said twice.
  const { autoScaling } = ports;
  const found = await Promise.all(
    ids.map(async (id) => (await autoScaling.instance(id)) ?? autoScaling.instance(id)),
  );
  const isOurs = (group: string | undefined) => config.groups.some(({ name }) => name === group);
  const unknown = ids.filter((_id, index) => !isOurs(found[index]?.group));
  if (unknown.length > 0) {
    return `no configured group has ${unknown.join(", ")}, so nothing was done for any node`;
  }
  return found.flatMap((member) =>
    member ? [{ nodeId: member.instanceId, group: member.group }] : [],
  );
}

/** Tells the flow of the run's request for these nodes. */
export async function send(
  { record, asked, ports, now }: RunPass,
  nodes: readonly RunNode[],
  asks: Asks,
  dryRun = false,
): Promise<void> {
  const { why, by } = asked;
  const reason = asks.flow === "heal-node" ? "asked-to-heal" : "asked";
  const hints = nodes.map(({ nodeId, group, attempt }) => ({
    nodeId,
    hint: {
      key: requestKey(record, { nodeId, attempt }),
      reason,
      group,
      occurredAt: now,
      why: `${record.runbook} (run ${record.id}), for ${by ?? "somebody"}: ${why}`,
      run: record.id,
      ...(dryRun && { dryRun }),
    } as const,
  }));
  await ports.hints.send(asks.flow, hints);
}

/** Takes the request back where nothing has been done yet. */
async function stop(nodes: readonly RunNode[], pass: RunPass, asks: Asks): Promise<RunResult> {
  const open = nodes.filter(({ isOver }) => !isOver);
  const records = await Promise.all(
    open.map(({ nodeId }) => pass.ports.nodes.get(nodeId).catch(ifUnreadable(undefined))),
  );
  const waiting = open.filter((_node, index) => !records[index]?.progress.ineligibleAt);
  if (asks.flow !== "heal-node") await send(pass, waiting, asks);
  const names = waiting.map(({ nodeId }) => nodeId).join(", ") || "no node";
  const blocked = statesOf(nodes.filter((node) => node.phase === "blocked" && !isReplaced(node)));
  const why = `${pass.record.stopped?.why}; not begun: ${names}`;
  pass.nodes = nodes.map((node) => {
    const record = records[open.indexOf(node)];
    const key = requestKey({ ...pass.record, stopped: undefined }, node);
    return record ? { ...node, ...movesOf(record, key, asks) } : node;
  });
  return finish("stopped", `${why}${blocked && `; blocked: ${blocked}`}${effectsOf(pass.nodes)}`);
}

/** A flow that has not taken a request up by then works on something that can't wait. */
const UNHEARD_SECONDS = 300;

/** What has become of a node. Without a state its flow has not heard of the request yet. */
export async function lookAt(node: RunNode, pass: RunPass, asks: Asks): Promise<RunNode> {
  const { flow } = asks;
  if (node.isOver) return node;
  const record = await pass.ports.nodes.get(node.nodeId).catch(ifUnreadable("unreadable"));
  if (record === "unreadable") {
    const state = "has a record that can't be read: drover doctor says more";
    return { ...node, state, isOver: true, hasFailed: true };
  }
  const key = requestKey(pass.record, node);
  const isHeard = record && hasSeen(record, key);
  const { withdrawnAt } = node.attempt ?? {};
  if (withdrawnAt) {
    // It keeps the state that says what has blocked it.
    const isOver = isHeard || secondsBetween(withdrawnAt, pass.now) >= UNHEARD_SECONDS;
    return isOver ? { ...node, isOver, hasFailed: true } : node;
  }
  const { state: _state, phase: _phase, blockers: _blockers, ...kept } = node;
  if (isHeard) return { ...kept, ...stateOf(record, key, asks), ...movesOf(record, key, asks) };
  if (!isUnheard(pass)) return kept;
  const others = record && !record.finished ? `, since ${record.flow} is handling the node` : "";
  const state = `not begun: ${flow} has not taken it up${others}`;
  return { ...kept, state, isOver: true, hasFailed: true };
}

function isUnheard({ waitingSince, now }: RunPass): boolean {
  return waitingSince !== undefined && secondsBetween(waitingSince, now) >= UNHEARD_SECONDS;
}

/** A flow writes what it would do with a node into the journal of the run, and then that this was all. */
async function readDryRuns(
  nodes: readonly RunNode[],
  pass: RunPass,
  { flow }: Asks,
): Promise<RunNode[]> {
  const lines = await pass.ports.runs.journal(pass.record.id);
  const answered = new Set(
    lines.filter(({ code }) => code === CODES.dryRunFinished).map((line) => line.nodeId),
  );
  return nodes.map(({ nodeId, group }) => {
    const blocked = lines.find(
      (line) => line.nodeId === nodeId && line.code === CODES.dryRunBlocked,
    );
    const restarts = lines.find((line) => line.nodeId === nodeId && line.code === CODES.restarts);
    const verdict = blocked
      ? { phase: "blocked" as const, state: blocked.text }
      : restarts && { state: restarts.text };
    if (answered.has(nodeId)) return { nodeId, group, isOver: true, ...verdict };
    if (!isUnheard(pass)) return { nodeId, group };
    return { nodeId, group, state: `${flow} has not answered`, isOver: true, hasFailed: true };
  });
}

/** Outcomes of work that was done as it was asked for. */
const FULFILLED: ReadonlySet<Outcome> = new Set<Outcome>(["drained", "released", "recovered"]);

type State = Omit<RunNode, "nodeId" | "group">;

function stateOf(record: NodeRecord, key: string, { action }: Asks): State {
  const { later = [], flow, progress } = record;
  const finished = progress.concluded?.key === key ? progress.concluded : record.finished;
  const goesOn = !finished || finished.outcome === "root-volume-replaced";
  if (goesOn && later.some((intent) => intent.key === key)) {
    return { state: `waits for ${flow} to finish`, phase: "blocked" };
  }
  if (!isAbout(record, key)) {
    return { state: "another request or event has superseded it", isOver: true, hasFailed: true };
  }
  const { keptUntil, gaveUp } = progress;
  // A release does not answer for the drain before it.
  const harm = action === "release" ? undefined : describeHarm({ ...progress, restarts: [] });
  const isUnaccepted = harm !== undefined && hasUnacceptedHarm(progress);
  // The tasks under a dead agent were lost before the run came to them.
  const hasHarmed = progress.harm?.some(
    ({ kind, accepted }) => !accepted && kind !== "agent-silent",
  );
  const over = (state: string, hasFailed: boolean): State => ({
    state,
    isOver: true,
    hasFailed: hasFailed || isUnaccepted,
    ...(harm && { harm, hasHarmed }),
  });
  if (finished) {
    const { outcome, why } = finished;
    const isUndone = outcome === "released" && action !== "release" && !keptUntil;
    if (isUndone) return over(`not begun: ${why}`, true);
    if (progress.would?.length && FULFILLED.has(outcome))
      return over("not done: the mode observe lets Drover change nothing", true);
    return over(`${outcome}: ${why}`, !FULFILLED.has(outcome));
  }
  // Removing the node from Consul and Nomad takes another minute, and can't change the outcome.
  const isEnded = flow === "drain-client" && drainStateOf(progress).phase === "terminating";
  // A roll goes on at the termination, so it has to know of harm by then.
  const stopsRoll = hasHarmed && record.intents.some(({ asked }) => asked?.terminate);
  if (isEnded && action === "replace" && (progress.goneAt || stopsRoll))
    return over(
      ["drained: the instance is terminated", describeHarm(progress)].filter(Boolean).join("; "),
      false,
    );
  if (!keptUntil) return { state: record.waiting?.why ?? "begun", phase: runPhaseOf(record) };
  const until = `cordoned until ${formatTime(keptUntil)}`;
  const state = gaveUp ? `${until}, but tasks may still run: ${gaveUp.why}` : until;
  return over(harm ? `${state}; ${harm}` : state, gaveUp !== undefined);
}

/** Whether the record is that of the work on this request. */
function isAbout({ intents, progress }: NodeRecord, key: string): boolean {
  return progress.concluded?.key === key || intents.some((intent) => intent.key === key);
}

/** Of one node. A run's record has to stay small. */
const MAX_BLOCKERS = 10;

/** What the work that the run has asked for has restarted, and what blocks it. A release does not answer for either. */
function movesOf(record: NodeRecord, key: string, { action }: Asks): State {
  if (action === "release" || !isAbout(record, key)) return {};
  const { restarts = [], blockers = [] } = record.progress;
  return {
    ...(restarts.length > 0 && { restarts: restarts.map(({ stoppedAt: _at, ...each }) => each) }),
    ...(blockers.length > 0 && {
      blockers: blockers
        .toSorted((a, b) => Number(b.isLasting ?? false) - Number(a.isLasting ?? false))
        .slice(0, MAX_BLOCKERS)
        .map((each) => ({
          job: jobName(each),
          group: each.group,
          blocker: each.blocker,
          why: each.why,
          ...(each.isLasting && { isLasting: true }),
        })),
    }),
  };
}

/** The drain's phase in the words that a run stores. An ordered termination can't be withdrawn, whatever the phase. */
function runPhaseOf({ progress, waiting }: NodeRecord): RunNode["phase"] {
  if (hasReached(progress, "empty") || progress.replacedAt) return "empty";
  if (waiting?.code === CODES.blockedByJob && !hasReached(progress, "draining")) return "blocked";
  return hasReached(progress, "cordoned") ? "moving" : "waiting";
}

function conclude(nodes: readonly RunNode[], hasVerdict: boolean): RunResult {
  const failed = nodes.filter(({ hasFailed }) => hasFailed);
  const count = `${nodes.length - failed.length} of ${nodes.length} nodes`;
  if (failed.length > 0)
    return finish("incomplete", `${count}; ${statesOf(failed)}${effectsOf(nodes)}`);
  if (!hasVerdict) return finish("done", `${count}${effectsOf(nodes)}`);
  const blocked = nodes.filter(({ phase }) => phase === "blocked");
  if (blocked.length === 0) return finish("done", `${count} would go ahead`);
  return finish("done", `${blocked.length} of ${nodes.length} nodes would be blocked`);
}

/** From 3 s at the beginning to a minute. */
function pauseSeconds({ waitingSince, now }: RunPass): number {
  const waited = waitingSince ? secondsBetween(waitingSince, now) : 0;
  return Math.min(60, Math.max(3, Math.ceil(waited / 10)));
}
