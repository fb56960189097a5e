import type { RunbookEvent } from "../../core/contracts/events/event-schemas.ts";
import { whyExpired } from "../../core/contracts/events/expiry.ts";
import { type Message, misrouted } from "../../core/contracts/events/messages.ts";
import {
  type Asked,
  adaptRuleDetail,
  parseRunbookRequest,
  runbookOf,
  runIdOf,
} from "../../core/contracts/events/runbooks.ts";
import { RunId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { groupOfRun } from "../../core/contracts/stored/run-item.ts";
import { runProgress } from "../../core/contracts/stored/run-progress.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { addSeconds, secondsBetween, secondsOf, TIMINGS } from "../../core/contracts/util/time.ts";
import {
  again,
  type Decision,
  finish,
  followsTick,
  isLeased,
  type PassEnd,
  runPass,
  runSteps,
  takeLease,
  type Work,
} from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { replacing } from "../../core/engine/stored.ts";
import { CORDON_POLL_SECONDS } from "../../core/rolls/cordon.ts";
import { detailsOf } from "../../core/rolls/outcome.ts";
import type { RunOutcome } from "../../core/rolls/roll.ts";
import type { RunRecord } from "../../core/rolls/view.ts";
import { runAction } from "./does.ts";
import { restoreRaisedMaximums } from "./maximum.ts";
import { checkPatching } from "./patching.ts";
import { type Runner, RunPass } from "./run.ts";

/**
 * Handles one message of the queue of run-runbook: a request for a runbook, the tick of a run, or the scheduled check for runs
 * whose tick was lost and for machines that are too old.
 * @throws when something is broken; SQS then redelivers the message.
 */
export async function workOnMessage(message: Message, runner: Runner): Promise<void> {
  switch (message.kind) {
    case "test-notification":
      return;
    case "scheduled": {
      const runs = await runner.ports.runs.all();
      await resume(runs, runner);
      await checkPatching(runner, (record) =>
        runRunbookPass(record.id, (stored) => decideToBegin(record, stored, runner), runner),
      );
      return restoreRaisedMaximums(runs, runner.ports, runner.config);
    }
    case "runbook": {
      const record = newRunRecord(message.event, runner);
      return runRunbookPass(record.id, (stored) => decideToBegin(record, stored, runner), runner);
    }
    case "run": {
      const { run, tickId } = message.message;
      const isNext = (stored: RunRecord) => followsTick(stored, tickId);
      return runRunbookPass(run, (stored) => decideToContinue(stored, isNext, runner), runner);
    }
    default:
      throw misrouted("run-runbook", message.kind);
  }
}

/** The record of a new run. An invalid request is stored with its error, so that the requester can read it. */
function newRunRecord(event: RunbookEvent, { ports: { clock }, config }: Runner): RunRecord {
  const { id: eventId, "detail-type": runbook, detail, rule } = event;
  const now = clock.now();
  const askedAt = new Date(Math.min(Date.parse(event.time), now.getTime()));
  const read = parseRunbookRequest(runbook, rule ? adaptRuleDetail(detail) : detail);
  const record = { version: 0, runbook, eventId, askedAt, ...(rule && { rule }) };
  if (read.wrong !== undefined) {
    const { data: id = RunId.parse(eventId) } = RunId.safeParse(detail.id);
    return { ...record, id, wrong: read.wrong };
  }
  const { asked } = read;
  const id = runIdOf(asked, eventId);
  const maxNodes = config.runbooks?.maxNodes ?? 0;
  const count = Array.isArray(asked.nodes) ? asked.nodes.length : 0;
  const validationError =
    whyExpired(askedAt, now) ??
    (count > maxNodes &&
      `${count} nodes are more than one request may name (runbooks.maxNodes: ${maxNodes})`);
  const action = runbookOf(runbook)?.asks?.action;
  const until = typeof asked.for === "string" && addSeconds(askedAt, secondsOf(asked.for));
  const nodeRequest = action && { action, ...(until && { until }) };
  return {
    ...record,
    id,
    asked,
    ...(nodeRequest && { request: nodeRequest }),
    ...(validationError && { wrong: validationError }),
  };
}

/**
 * Requests with the same id are one run, however often and by whomever they are sent. A refused run can be corrected by sending
 * its id again.
 */
function decideToBegin(
  record: RunRecord,
  stored: RunRecord | undefined,
  runner: Runner,
): Decision<RunRecord> {
  if (!stored) return { kind: "take", record };
  const isCorrected = stored.finished?.outcome === "refused" && stored.eventId !== record.eventId;
  if (isCorrected) return { kind: "take", record: { ...record, version: stored.version } };
  return decideToContinue(stored, ({ eventId }) => eventId === record.eventId, runner);
}

function decideToContinue(
  stored: RunRecord | undefined,
  isNext: (stored: RunRecord) => boolean,
  { ports: { clock } }: Runner,
): Decision<RunRecord> {
  if (!stored || stored.finished) return { kind: "drop", why: "it is finished" };
  if (!isNext(stored)) return { kind: "drop", why: "another message continues it" };
  if (isLeased(stored, clock.now())) return { kind: "drop", why: "another pass is in progress" };
  return { kind: "take", record: stored };
}

/** A tick that is this late counts as lost: the invocation that had to send it has crashed. */
const LOST_SECONDS = 60;

/** Continues the runs whose next message was lost. */
async function resume(runs: readonly RunRecord[], runner: Runner): Promise<void> {
  const { clock } = runner.ports;
  const before = addSeconds(clock.now(), -LOST_SECONDS);
  for (const { id } of runs.filter(({ finished }) => !finished)) {
    const isLost = ({ tick }: RunRecord) => !tick || tick.at < before;
    await runRunbookPass(id, (stored) => decideToContinue(stored, isLost, runner), runner);
  }
}

async function runRunbookPass(
  id: RunId,
  decide: (stored: RunRecord | undefined) => Decision<RunRecord>,
  runner: Runner,
): Promise<void> {
  const work = defineRun(id, runner);
  const { record } = await takeLease(work, decide);
  if (record) await runPass(work, record, record.tick?.id);
}

/** Describes a run to the engine: how to load, run and store it, and how to schedule its next tick. */
export function defineRun(id: RunId, runner: Runner): Work<RunRecord, RunPass, RunOutcome> {
  const { runs, news, ticks, clock, newId, metrics } = runner.ports;
  return {
    subject: `run ${id}`,
    clock,
    newId,
    get: () => runs.get(id),
    put: (record) => runs.put(record),
    open: async (record) => new RunPass(record, runner),
    async run(pass) {
      metrics.count(METRICS.pass);
      const { runbook, waiting, asked } = pass.record;
      const { by, dryRun, why: reason = "" } = (asked ?? {}) as Partial<Asked>;
      const end = await runSteps([{ name: runbook }], pass, () => advanceRun(pass)).catch(
        (error: unknown) => waitOutOutage(error, pass),
      );
      const group = groupOfRun(pass.record);
      const about = { run: id, runbook, group, by, dryRun, at: pass.now };
      if (end.result.kind === "finish") {
        const { outcome, why } = end.result;
        await news.tell({ ...about, outcome, why, ...detailsOf(pass.record) });
      } else if (!waiting) {
        await news.tell({ ...about, outcome: "started", why: reason });
      }
      return end;
    },
    writeJournal: ({ journal }) => runs.write(journal),
    conclude,
    async goOn({ tick }, { now }) {
      if (tick) await ticks.send({ run: id, tickId: tick.id }, secondsBetween(now, tick.at));
    },
    // Only Stop Run writes a leased run, and it changes these fields. All others are the pass's.
    merge(stored, worked) {
      const { version, tick, stopped } = stored;
      return replacing(stored, { ...worked, version, tick, stopped });
    },
  };
}

async function advanceRun(pass: RunPass) {
  const { wrong: validationError } = pass.record;
  if (validationError) return finish("refused", validationError);
  const before = runProgress(pass.record)?.text;
  const result = await runAction(pass);
  if (result.kind === "finish") return result;
  const progress = runProgress(pass.record)?.text;
  if (progress && progress !== before && !pass.asked.dryRun) pass.saw(progress, CODES.progress);
  return { ...result, afterSeconds: Math.min(TIMINGS.longestDelaySeconds, result.afterSeconds) };
}

/** A run ends when a system that it needs has been unavailable for this long. */
const OUTAGE_TIMEOUT_SECONDS = 900;
/** The longer timeout that applies while a roll still has to undo its cordons or its added capacity. */
const UNDO_OUTAGE_TIMEOUT_SECONDS = 86_400;
const OUTAGE_RETRY_SECONDS = 20;
/** An outage is a separate step, so that the time the run has already waited for its nodes does not count toward the limit. */
const OUTAGE_STEP = "wait for a system";

function waitOutOutage(error: unknown, pass: RunPass): PassEnd<RunOutcome> {
  if (!(error instanceof PortError)) throw error;
  const { waiting, cordon, surge } = pass.record;
  const since = waiting?.step === OUTAGE_STEP ? waiting.since : pass.now;
  const leftovers = [
    cordon &&
      `these nodes may still be ineligible: ${cordon.nodes.map(({ nodeId }) => nodeId).join(" ")}`,
    surge?.count && `the group's desired capacity may still be raised by ${surge.count}`,
    surge?.maximum && `the group's maximum size may still be above ${surge.maximum.from}`,
    surge?.protection && "instances may still be protected from scale-in",
  ].filter(Boolean);
  const timeoutSeconds =
    leftovers.length > 0 ? UNDO_OUTAGE_TIMEOUT_SECONDS : OUTAGE_TIMEOUT_SECONDS;
  const hasTimedOut = secondsBetween(since, pass.now) > timeoutSeconds;
  // Retry quickly at first, since jobs may be waiting for the cordoned nodes.
  const isFresh = secondsBetween(since, pass.now) < OUTAGE_RETRY_SECONDS;
  const message = [error.message, ...leftovers].join("; ");
  return {
    step: OUTAGE_STEP,
    result: hasTimedOut
      ? finish("incomplete", message)
      : again(cordon && isFresh ? CORDON_POLL_SECONDS : OUTAGE_RETRY_SECONDS, message),
  };
}

function conclude(pass: RunPass, { result }: PassEnd<RunOutcome>, released: RunRecord): RunRecord {
  if (result.kind === "again") return released;
  const { outcome, why } = result;
  return { ...released, finished: { outcome, why, at: pass.now } };
}
