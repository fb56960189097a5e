import { jobName } from "../cluster/job-names.ts";
import type { Runbook } from "../contracts/events/runbooks.ts";
import { isFallback } from "../contracts/stored/node-item.ts";
import { type RunNode, requestKey } from "../contracts/stored/run-item.ts";
import { formatTime, secondsBetween } from "../contracts/util/time.ts";
import { describeHarm, hasUnacceptedHarm } from "../nodes/harm.ts";
import { hasSeen, type NodeRecord, type Outcome } from "../nodes/record.ts";
import { covers } from "../nodes/requests.ts";
import { type NodeStatus, statusOf } from "../nodes/status.ts";
import type { NodeParts, RunRecord } from "./view.ts";

/** The flow to which a run sends its requests, and the action that it requests. */
export type Asks = NonNullable<Runbook["asks"]>;

/** A flow that has not picked up a request within this time is busy with something more urgent. */
const PICKUP_TIMEOUT_SECONDS = 300;

/** Updates a run's entry for a node from the node's record. An entry without `state` has not reached its flow yet. */
export function followed(
  node: RunNode,
  record: NodeParts["record"],
  run: RunRecord,
  asks: Asks,
  now: Date,
): RunNode {
  const { flow } = asks;
  if (record === "unreadable") {
    const state = "has a record that can't be read: run drover doctor";
    return { ...node, state, isOver: true, hasFailed: true };
  }
  const key = requestKey(run, node);
  const isPickedUp = record && hasSeen(record, key);
  const { withdrawnAt } = node.attempt ?? {};
  if (withdrawnAt) {
    // A withdrawn node keeps its `state`, which says what has blocked it.
    const isOver = isPickedUp || secondsBetween(withdrawnAt, now) >= PICKUP_TIMEOUT_SECONDS;
    return isOver ? { ...node, isOver, hasFailed: true } : node;
  }
  const {
    state: _state,
    phase: _phase,
    blockers: _blockers,
    isFallback: _isFallback,
    ...unchanged
  } = node;
  const follows = record && (isPickedUp || node.follows) && coveringKey(node, record, run);
  if (follows) return { ...unchanged, follows, ...stateOf(record, follows, asks) };
  if (isPickedUp)
    return { ...unchanged, ...stateOf(record, key, asks), ...movesOf(node, record, key, asks) };
  if (!isPickupOverdue(run, now)) return unchanged;
  const isHandled = record && statusOf(record).activity !== "none";
  const others = isHandled ? `, since ${record.flow} is handling the node` : "";
  const state = `not begun: ${flow} has not picked up the request${others}`;
  return { ...unchanged, state, isOver: true, hasFailed: true };
}

/** The key of the request that stands in for the run's own, if a rule of `runbooks.on` has made either. */
function coveringKey(node: RunNode, record: NodeRecord, run: RunRecord): string | undefined {
  const requests = [...record.intents, ...(record.later ?? [])];
  const key = requestKey(run, node);
  const isOwn = belongsToRequest(record, key) || requests.some((each) => each.key === key);
  if (isOwn || node.attempt) return undefined;
  const covering = requests.find(
    ({ asked, rule }) => (run.rule ?? rule) && asked && run.request && covers(asked, run.request),
  );
  return covering?.key ?? node.follows;
}

/** Whether the run has waited so long that the flow is no longer expected to pick up its request. */
export function isPickupOverdue(run: RunRecord, now: Date): boolean {
  return secondsWaited(run, now) >= PICKUP_TIMEOUT_SECONDS;
}

/** The seconds since the run last requested nodes, or last failed to read them. */
export function secondsWaited({ waiting, runbook }: RunRecord, now: Date): number {
  return waiting?.step === runbook ? secondsBetween(waiting.since, now) : 0;
}

/** The outcomes that mean that a request was fulfilled. */
const FULFILLED: ReadonlySet<Outcome> = new Set<Outcome>(["drained", "released", "recovered"]);

type State = Omit<RunNode, "nodeId" | "group">;

function stateOf(record: NodeRecord, key: string, { action }: Asks): State {
  const { later = [], flow } = record;
  const status = statusOf(record);
  const finished = status.concluded?.key === key ? status.concluded : record.finished;
  const isInProgress = !finished || finished.outcome === "root-volume-replaced";
  if (isInProgress && later.some((intent) => intent.key === key)) {
    return { state: `waits for ${flow} to finish`, phase: "blocked" };
  }
  if (!belongsToRequest(record, key)) {
    return { state: "was taken over by another request or event", isOver: true, hasFailed: true };
  }
  const { cordonedUntil, whyGivenUp } = status;
  // A request to release the node is not responsible for harm that the preceding drain has done.
  const harm = action === "release" ? undefined : describeHarm({ harm: status.harm });
  const isUnaccepted = harm !== undefined && hasUnacceptedHarm({ harm: status.harm });
  // The tasks of a node that was down were lost before the run reached it.
  const hasHarmed = status.harm.some(({ kind, accepted }) => !accepted && kind !== "agent-silent");
  const ended = (state: string, hasFailed: boolean): State => ({
    state,
    isOver: true,
    hasFailed: hasFailed || isUnaccepted,
    ...(harm && { harm, hasHarmed }),
  });
  if (finished) {
    const { outcome, why } = finished;
    const wasNeverBegun = outcome === "released" && action !== "release" && !cordonedUntil;
    if (wasNeverBegun) return ended(`not begun: ${why}`, true);
    if (status.wasHeldBack && (FULFILLED.has(outcome) || outcome === "ignored"))
      return ended("not done: Drover changes nothing in observe mode", true);
    return ended(`${outcome}: ${why}`, !FULFILLED.has(outcome));
  }
  // Removing the node from Consul and Nomad takes another minute, and can't change the outcome.
  const isEnded = status.isInDrain && status.hasSucceeded;
  // A roll proceeds as soon as the instance is terminated, so it has to learn of harm by then.
  const stopsRoll = hasHarmed && record.intents.some(({ asked }) => asked?.terminate);
  const isComplete = status.isGone && !status.awaitsKeptJobs;
  if (isEnded && action === "replace" && (isComplete || stopsRoll)) {
    const effects = describeHarm({ harm: status.harm, restarts: status.restarts });
    return ended(
      ["drained: the instance is terminated", effects].filter(Boolean).join("; "),
      false,
    );
  }
  if (!cordonedUntil) {
    const state = record.waiting?.why ?? "begun";
    return { state, phase: runPhaseOf(status), ...(isFallback(record) && { isFallback: true }) };
  }
  const until = `cordoned until ${formatTime(cordonedUntil)}`;
  const hasGivenUp = whyGivenUp !== undefined;
  const state = hasGivenUp ? `${until}, but tasks may still run: ${whyGivenUp}` : until;
  return ended(harm ? `${state}; ${harm}` : state, hasGivenUp);
}

/** Whether the node's record belongs to the request with this key. */
function belongsToRequest(record: NodeRecord, key: string): boolean {
  return (
    statusOf(record).concluded?.key === key || record.intents.some((intent) => intent.key === key)
  );
}

/** Limits the blockers stored for one node, since a run's record has to stay small. */
const MAX_BLOCKERS = 10;

/**
 * The restarts and the blockers of the requested drain. A request to release the node reports neither, since they belong to the
 * drain before it.
 */
export function movesOf(node: RunNode, record: NodeRecord, key: string, { action }: Asks): State {
  if (action === "release" || !belongsToRequest(record, key)) return {};
  const { restarts, blockers } = statusOf(record);
  // A fallback that has returned to service is drained a second time.
  const earlier = (node.restarts ?? []).filter(
    ({ job, group }) => !restarts.some((each) => each.job === job && each.group === group),
  );
  return {
    ...(restarts.length > 0 && {
      restarts: [...earlier, ...restarts.map(({ stoppedAt: _at, ...each }) => each)],
    }),
    ...(blockers.length > 0 && {
      blockers: blockers
        .toSorted((a, b) => Number(b.isLasting ?? false) - Number(a.isLasting ?? false))
        .slice(0, MAX_BLOCKERS)
        .map((each) => ({
          job: jobName(each),
          group: each.group,
          blocker: each.blocker,
          why: each.why,
          ...(each.needsZone !== undefined && { needsZone: each.needsZone }),
          ...(each.isLasting && { isLasting: true }),
        })),
    }),
  };
}

/**
 * Maps a drain's phase to the phases that a run stores. Once termination is ordered, the node counts as `empty` in any phase,
 * since the request can't be withdrawn.
 */
function runPhaseOf(status: NodeStatus): RunNode["phase"] {
  if (status.isEmpty || status.isTerminationOrdered) return "empty";
  if (status.isBlocked && !status.hasBegun) return "blocked";
  return status.phase === "pending" ? "waiting" : "moving";
}
