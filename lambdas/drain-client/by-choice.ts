import { METRICS } from "../contracts/names.ts";
import { addSeconds, secondsBetween } from "../contracts/time.ts";
import { beginsAt } from "../contracts/windows.ts";
import { again, finish, next } from "../engine/engine.ts";
import { checkAvailability } from "../nodes/availability.ts";
import { leaveSlot, planSlot, slotPauseSeconds, takeSlot } from "../nodes/budget.ts";
import {
  chosenAction,
  isByChoice,
  isGentle,
  isLastMoment,
  isLeftOver,
  isOnlyTo,
  requestOf,
  wanted,
} from "../nodes/intents.ts";
import { bestNode, giveWorkAgain } from "../nodes/node.ts";
import { type Obstacle, obstacleInGroup, obstacleTo } from "../nodes/obstacles.ts";
import { type Pass, type Step, type StepResult, WRITTEN_DOWN_FIRST } from "../nodes/pass.ts";
import { deadlineOf, earlier, type Intent } from "../nodes/record.ts";
import { keepWithoutWork } from "./asked.ts";
import { cancel, keepIntents, makeEligibleAgain } from "./is-leaving.ts";

/** Reports an instance that is still in service after its drain, if the group's policy is not to replace it. */
export const reportLeftOver: Step = {
  name: "report",
  async run(pass) {
    if (!isLeftOver(pass) || !isByChoice(pass) || pass.record.progress.slot) return next;
    if (pass.record.after?.outcome === "warmed") return backFromPool(pass);
    if (!pass.record.progress.ineligibleAt) pass.ports.metrics.count(METRICS.leftOver);
    if (chosenAction(pass) !== "ignore") return next;
    return finish("reported", "its node was drained, but the instance is still in service");
  },
};

/** An instance whose agent went on running in the warm pool comes back with a drained node. */
async function backFromPool(pass: Pass): Promise<StepResult> {
  const node = await bestNode(pass);
  if (node && !node.eligible && !node.drain) await giveWorkAgain(pass, node);
  return finish("cancelled", "the instance is back from the warm pool");
}

/**
 * An instance that its group retains because its terminate hook was abandoned. It costs money and does no
 * work until somebody terminates it.
 */
export const endRetained: Step = {
  name: "end the retained instance",
  async run(pass) {
    if (!pass.lifecycleState?.endsWith(":Retained")) return next;
    return pass.policies.events.retained === "terminate" ? terminate(pass) : reportRetained(pass);
  },
};

function reportRetained({ ports }: Pass): StepResult {
  ports.metrics.count(METRICS.retained);
  const why = "its group retains it: it costs money and does no work until somebody terminates it";
  return finish("reported", why);
}

async function terminate(pass: Pass): Promise<StepResult> {
  const { waitingSince, now } = pass;
  if (!waitingSince) {
    const done = await pass.act("told Auto Scaling to terminate the retained instance", () =>
      pass.ports.autoScaling.terminate(pass.instanceId),
    );
    if (done === "held back") return reportRetained(pass);
  } else if (secondsBetween(waitingSince, now) > PATIENCE_SECONDS) return reportRetained(pass);
  return again(5, "Auto Scaling has to terminate the instance");
}

/** The longest pause before a maintenance window: the scheduled change may be postponed meanwhile. */
const LONGEST_PAUSE_SECONDS = 900;
const OBSTACLE_PAUSE_SECONDS = 30;

/**
 * A voluntary drain waits for its maintenance window, until nothing blocks it, for a slot in its pool's budget,
 * and until every service on the node would survive it. Until then the node gets work as usual.
 * When it is too late, the drain is cancelled. A forced drain begins at once.
 */
export const waitForTurn: Step = {
  name: "wait for its turn",
  async run(pass) {
    const { ineligibleAt, drain, emptyAt } = pass.record.progress;
    if (!isByChoice(pass) || drain || emptyAt || pass.instanceEnds) return next;
    const opens = ineligibleAt ? pass.now : windowOpens(pass);
    const seconds = secondsBetween(pass.now, opens);
    if (seconds > 0) {
      const pause = Math.min(seconds, LONGEST_PAUSE_SECONDS);
      return again(pause, `the drain begins at ${opens.toISOString()}, in the maintenance window`);
    }
    const obstacle =
      chosenAction(pass) === "cordon" ? undefined : (tooLate(pass) ?? (await obstacleTo(pass)));
    if (obstacle) {
      await makeEligibleAgain(pass);
      return (await leaveSlot(pass)) ?? waitFor(pass, obstacle, OBSTACLE_PAUSE_SECONDS);
    }
    // A cordoned node keeps its allocations.
    const isGuarded = isGentle(pass) && chosenAction(pass) !== "cordon";
    if (isGuarded) await giveUpStaleSlot(pass);
    if (planSlot(pass)) return again(1, WRITTEN_DOWN_FIRST);
    const full = await takeSlot(pass, isGuarded ? checkAvailability : undefined);
    if (full) {
      if (!requestOf(pass)?.until) await makeEligibleAgain(pass);
      return waitFor(pass, full, slotPauseSeconds(pass));
    }
    // The time for the drain counts from here.
    const end = addSeconds(pass.now, pass.policy.timeoutSeconds);
    pass.record = { ...pass.record, deadlineAt: earlier(pass.record.deadlineAt, end) };
    return next;
  },
};

const CHECK_VALID_SECONDS = 60;

/** The services are checked when the slot is given. After a new request, a pause or a long wait it has to be taken anew. */
async function giveUpStaleSlot(pass: Pass): Promise<void> {
  const { slot, checkedAt } = pass.record.progress;
  const isFresh = checkedAt && secondsBetween(checkedAt, pass.now) < CHECK_VALID_SECONDS;
  if (!slot?.takenAt || isFresh) return;
  pass.progress({ slot: { pool: slot.pool } });
  if (pass.mode === "act") await pass.ports.budget.release(slot.pool, pass.record.nodeId);
}

/** After a long pause, a drain would stop all tasks at once to keep to its deadline. */
function tooLate(pass: Pass): Obstacle | undefined {
  const isLate = wanted(pass).every((intent) => isLastMoment(intent, pass));
  if (pass.record.progress.ineligibleAt || !isLate) return undefined;
  const { why, detail } = pass.record.waiting ?? {};
  return { why: `it could not begin in time${why ? `: ${why}` : ""}`, ...(detail && { detail }) };
}

// Only scheduled changes wait for a maintenance window.
function windowOpens(pass: Pass): Date {
  const { policies, policy, now } = pass;
  const intents = wanted(pass);
  if (!intents.every(({ reason }) => reason === "health")) return now;
  const end = intents.map(({ deadlineAt }) => deadlineAt).reduce(earlier, pass.record.deadlineAt);
  const latest = addSeconds(end, -policy.timeoutSeconds);
  return beginsAt(policies.events.health.windows, now, latest);
}

/** Ends the work on a node that is only to be made ineligible. */
export const cordonOnly: Step = {
  name: "cordon",
  async run(pass) {
    if (!isOnlyTo("cordon", pass)) return next;
    if (pass.mode !== "act") {
      return keepWithoutWork(pass) ?? finish("cordoned", "nothing was changed");
    }
    const { ineligibleAt, gaveUp } = pass.record.progress;
    if (!ineligibleAt) return finish("gave-up", gaveUp?.why ?? "the instance has no Nomad node");
    const kept = keepWithoutWork(pass);
    if (kept) return kept;
    pass.progress({ cordoned: undefined });
    return finish("cordoned", "it is ineligible and not drained, by the group's policy");
  },
};

/**
 * Waits until the obstacle is gone, and cancels what it is too late for. The drain will have its full time.
 */
async function waitFor(
  pass: Pass,
  { why, detail, code, isOutage }: Obstacle,
  seconds: number,
): Promise<StepResult> {
  const { metrics } = pass.ports;
  if (isOutage) metrics.count(METRICS.healBreakerOpen);
  const all = wanted(pass);
  const rest = all.filter((intent) => !isLastMoment(intent, pass));
  if (rest.length < all.length) {
    metrics.count(METRICS.heldOff);
    const reason = detail ? `${why}: ${detail}` : why;
    if (rest.length === 0) return cancel(pass, "held-off", reason);
    keepOnly(rest, pass, reason);
  }
  pass.record = { ...pass.record, deadlineAt: deadlineOf(rest) };
  return { ...again(seconds, why, detail), ...(code && { code }) };
}

// A scheduled change, for example, still has days when a rebalance recommendation is cancelled.
function keepOnly(rest: readonly Intent[], pass: Pass, why: string): void {
  const gone = pass.record.intents.filter((intent) => !rest.includes(intent));
  const reasons = new Set(gone.map(({ reason }) => reason));
  pass.saw(`cancelled, since there was no time left for ${[...reasons].join(", ")}: ${why}`);
  keepIntents(pass, rest);
}

/** How long Auto Scaling may take: its health check runs every few minutes, after a grace period. */
const PATIENCE_SECONDS = 3_600;
/**
 * Auto Scaling forgets a health status that is set within the grace period of a new instance, so Drover sets
 * it again.
 */
const REPEAT_SECONDS = 30;

/** Tells Auto Scaling to replace the instance once its node is empty, if nobody else terminates it. */
export const replaceInstance: Step = {
  name: "replace the instance",
  async run(pass) {
    const isEnding = /^(Warmed:)?Terminat/.test(pass.lifecycleState ?? "");
    if (pass.instanceEnds || isEnding) return next;
    const { replacedAt, gaveUp } = pass.record.progress;
    // A voluntary replacement never terminates an instance on which tasks may still run.
    if (gaveUp || chosenAction(pass) !== "replace") {
      const kept = keepWithoutWork(pass);
      if (kept) return kept;
      const why = gaveUp
        ? `the instance stays, since tasks may still run on it: ${gaveUp.why}`
        : "its node is empty; the instance stays, by the group's policy";
      const isPassing = wanted(pass).some(({ reason }) => reason === "health");
      if (isPassing) return waitUntilOver(pass, { why });
      if (!gaveUp) return finish("drained", why);
      // A node that can't be replaced is not kept without work.
      return chosenAction(pass) === "replace"
        ? cancel(pass, "gave-up", why)
        : finish("gave-up", why);
    }
    if (replacedAt && secondsBetween(replacedAt, pass.now) > PATIENCE_SECONDS) {
      return holdOff(pass, "Auto Scaling has not replaced the instance within an hour");
    }
    return replace(pass);
  },
};

/**
 * Keeps a node empty while its replacement is blocked, or until EC2 has made a scheduled change. The node gets work
 * again when the reason no longer holds, which each pass checks first, or when the time for it is over.
 */
function waitUntilOver(pass: Pass, { why, detail }: Obstacle): Promise<StepResult> | StepResult {
  const { patienceSeconds } = pass.policies.events;
  const isInTime = wanted(pass).some(({ reason, deadlineAt }) => {
    const extra = reason === "health" ? patienceSeconds : 0;
    return pass.now < addSeconds(deadlineAt, extra);
  });
  if (isInTime) return again(REPEAT_SECONDS, why, detail);
  return holdOff(pass, detail ? `${why}: ${detail}` : why);
}

async function holdOff(pass: Pass, why: string): Promise<StepResult> {
  // Otherwise Auto Scaling would end the instance later, when its node has work again.
  if (pass.record.progress.replacedAt) {
    await pass.act("told Auto Scaling to keep the instance", () =>
      pass.ports.autoScaling.setHealthy(pass.instanceId),
    );
  }
  pass.ports.metrics.count(METRICS.heldOff);
  return cancel(pass, "held-off", why);
}

async function replace(pass: Pass): Promise<StepResult> {
  const obstacle = await obstacleInGroup(pass);
  if (obstacle) return waitUntilOver(pass, obstacle);
  const { ports, instanceId, policies, record } = pass;
  const { respectGracePeriod } = policies.heal;
  const tell = () => ports.autoScaling.setUnhealthy(instanceId, { respectGracePeriod });
  const why = "Auto Scaling has to replace the instance";
  if (record.progress.replacedAt) {
    if (pass.mode === "act" && pass.lifecycleState === "InService") await tell();
    return again(REPEAT_SECONDS, why);
  }
  const done = await pass.act("told Auto Scaling to replace the instance", tell);
  if (done === "held back") return finish("drained", "nothing was changed");
  // Without `done` the instance has left its group, or is leaving it: the next pass reads which.
  pass.progress({ ...(done && { replacedAt: pass.now }), lifecycle: undefined });
  return again(done ? 10 : 2, why);
}
