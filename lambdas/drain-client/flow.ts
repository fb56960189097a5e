import { eventsOf } from "../contracts/events.ts";
import { METRICS } from "../contracts/names.ts";
import { next } from "../engine/engine.ts";
import { releaseSlot } from "../nodes/budget.ts";
import { cleanUp, waitUntilTerminated } from "../nodes/clean-up.ts";
import { isOwnIdea } from "../nodes/intents.ts";
import { completeHooks, heartbeatHooks, keepWithinHook } from "../nodes/node.ts";
import type { Flow, Pass, Step } from "../nodes/pass.ts";
import { waitForSuccessors, watchServices } from "./arrival.ts";
import { releaseNode } from "./asked.ts";
import {
  cordonOnly,
  endRetained,
  replaceInstance,
  reportLeftOver,
  waitForTurn,
} from "./by-choice.ts";
import { cordonCrowd } from "./crowd.ts";
import { drainOnce, drainOthers, findNode, makeIneligible } from "./drain.ts";
import { waitUntilEmpty } from "./empty.ts";
import { endAsDecided, restoreCounts, withTrueEnding } from "./ending.ts";
import { drainEnding, isLeaving, returnToPool } from "./is-leaving.ts";
import { addSecondCopies, mayNeedPreparation, waitForRoom } from "./prepare.ts";
import { renewRootVolume } from "./root-volume.ts";
import { checkUnneeded, isScaleIn, keepForNewWork, removeInstance } from "./scale-in.ts";
import { suspendDrain } from "./suspend.ts";

/**
 * Drains the node of an instance that ends, completes the hook, and removes what is left of the node. The
 * instance ends because of a terminate hook, because EC2 takes it back, or because Drover replaces it.
 */
export const drainClient: Flow = {
  name: "drain-client",
  startedBy: eventsOf("drain-client"),
  deadlineMetric: METRICS.deadlinePassed,
  steps: [
    suspendDrain,
    isLeaving,
    releaseNode,
    endAsDecided,
    onlyIf(isScaleIn, checkUnneeded),
    onlyIf(isOwnIdea, reportLeftOver),
    cordonCrowd,
    findNode,
    onlyIf(isOwnIdea, waitForTurn),
    makeIneligible,
    onlyIf(isScaleIn, keepForNewWork),
    onlyIf(isOwnIdea, cordonOnly),
    keepWithinHook,
    onlyIf(mayNeedPreparation, waitForRoom),
    onlyIf(mayNeedPreparation, addSecondCopies),
    drainOnce,
    drainOthers,
    watchServices,
    waitUntilEmpty,
    waitForSuccessors,
    restoreCounts,
    onlyIf(isScaleIn, removeInstance),
    onlyIf(isOwnIdea, replaceInstance),
    completeHooks,
    renewRootVolume,
    endRetained,
    returnToPool,
    cleanUp(waitUntilTerminated, drainEnding),
  ].map(withTrueEnding),
  // Needed even when Nomad does not answer: otherwise the hook would time out.
  whileWaiting: [keepWithinHook, heartbeatHooks],
  atEnd: [releaseSlot],
};

function onlyIf(applies: (pass: Pass) => boolean | Promise<boolean>, step: Step): Step {
  return { ...step, run: async (pass) => ((await applies(pass)) ? step.run(pass) : next) };
}
