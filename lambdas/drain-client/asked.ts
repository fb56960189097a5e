import { secondsBetween } from "../contracts/time.ts";
import { again, finish, next } from "../engine/engine.ts";
import { requestOf } from "../nodes/intents.ts";
import { bestNode, giveWorkAgain, PAUSED } from "../nodes/node.ts";
import type { Pass, Step, StepResult } from "../nodes/pass.ts";
import { keepIntents } from "./is-leaving.ts";
import { forgetDrain } from "./suspend.ts";

/**
 * Gives a node work again when an operator releases it, or when the time is over for which he wanted it without work.
 * Other reasons to work on the node then count again.
 */
export const releaseNode: Step = {
  name: "release the node",
  async run(pass) {
    const request = requestOf(pass);
    const isReleased = request?.action === "release";
    const isOver = request?.until !== undefined && pass.now >= request.until;
    if (!isReleased && !isOver) return next;
    if (pass.record.progress.replacedAt) return tooLate(pass);
    const why = isReleased
      ? "an operator has released the node"
      : "the time is over for which the node was to have no work";
    // That a drained node is still in service is no reason after a drain on request.
    const others = pass.record.intents.filter(
      ({ asked, reason }) => !asked && reason !== "left-over",
    );
    if (others.length > 0) {
      if (pass.isPaused()) {
        await restoreWork(pass, true);
        forgetDrain(pass);
        pass.progress({ cordoned: undefined, ineligibleAt: undefined });
      }
      pass.saw(`${why}: other reasons to work on it count again`);
      pass.progress({ keptUntil: undefined });
      keepIntents(pass, others);
      return pass.isPaused() ? PAUSED : next;
    }
    return (await restoreWork(pass, isReleased)) ?? released(pass, why);
  },
};

/** The outcome `released` says that the node gets work again, so it has to be eligible. */
async function released(pass: Pass, why: string): Promise<StepResult> {
  const node = await bestNode(pass);
  if (node?.eligible || pass.isRehearsal) return finish("released", why);
  if (!node) return finish("cancelled", `${why}, but Nomad has no such node`);
  const cause = pass.mode === "observe" ? "the mode is observe" : "somebody else has made it so";
  return finish("cancelled", `${why}, but it stays ineligible: ${cause}`);
}

/** What Auto Scaling was told can't be taken back: the instance ends, so its node must get no work. */
function tooLate(pass: Pass): StepResult {
  pass.saw("it is too late to release the node: Auto Scaling is replacing its instance");
  const intents = pass.record.intents.map((intent) =>
    intent.asked
      ? { ...intent, asked: { run: intent.asked.run, action: "replace" as const } }
      : intent,
  );
  pass.record = { ...pass.record, intents };
  return pass.isPaused() ? PAUSED : next;
}

/**
 * Ends a drain, and makes the node eligible.
 * @param isAsked also if somebody else than Drover has taken its work away.
 */
async function restoreWork(pass: Pass, isAsked: boolean): Promise<StepResult | undefined> {
  const { nomad } = pass.ports;
  const { cordoned, drain, otherNodes = [] } = pass.record.progress;
  if (!isAsked && (!cordoned || drain?.by === "operator")) return undefined;
  for (const node of [await bestNode(pass), ...(await Promise.all(otherNodes.map(nomad.node)))]) {
    if (!node || (node.eligible && !node.drain)) continue;
    if (!(await giveWorkAgain(pass, node))) return again(1, "the node has just left Nomad");
  }
  return undefined;
}

/** Looks at a node that is kept are rare: nothing is waited for but the time. */
const KEPT_PAUSE_SECONDS = 240;

/**
 * Keeps a node without work for as long as an operator has asked.
 * @returns undefined when nobody has.
 */
export function keepWithoutWork(pass: Pass): StepResult | undefined {
  const { until } = requestOf(pass) ?? {};
  if (!until) return undefined;
  if (pass.mode !== "act") {
    return finish(
      "released",
      `nothing was changed: it would get no work until ${until.toISOString()}`,
    );
  }
  if (!pass.record.progress.keptUntil) pass.saw(`it gets no work until ${until.toISOString()}`);
  pass.record = { ...pass.record, deadlineAt: until };
  pass.progress({ keptUntil: until });
  const left = secondsBetween(pass.now, until);
  const why = `an operator wants it without work until ${until.toISOString()}`;
  return again(Math.min(left, KEPT_PAUSE_SECONDS), why);
}
