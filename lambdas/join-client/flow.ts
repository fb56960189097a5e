import { eventsOf } from "../../core/contracts/events/events.ts";
import { next } from "../../core/engine/engine.ts";
import { awaitCertificate, discountingOutages } from "../../core/nodes/absence.ts";
import { capDeadlineAtHookTimeout, completeHooks, heartbeatHooks } from "../../core/nodes/hooks.ts";
import type { Flow } from "../../core/nodes/pass.ts";
import { checkSetup } from "../../core/nodes/setup.ts";
import {
  checkInstance,
  completeHookInObserveMode,
  consulAlive,
  describeInConsul,
  makeEligible,
  nomadReady,
  smokeCheck,
  warmUp,
} from "./checks.ts";
import { conclude, decide } from "./decide.ts";
import { introduce, renewIntroduction, vaultProven, wake } from "./introduce.ts";
import { judgeMachine } from "./judge.ts";
import { awaitMount } from "./mount.ts";
import { reachable } from "./reachable.ts";
import { awaitPredecessor, noteDropped } from "./standby.ts";
import type { JoinStep } from "./state.ts";
import { JoinPass } from "./state.ts";
import { versionsFit } from "./versions.ts";

/** Checks a new instance and lets it into the cluster, or has it replaced. */
export const joinClient: Flow<JoinPass> = {
  name: "join-client",
  startedBy: eventsOf("join-client"),
  passClass: JoinPass,
  steps: () =>
    discountingOutages([
      checkInstance,
      completeHookInObserveMode,
      capDeadlineAtHookTimeout,
      warmUp,
      unlessJoinEnded(awaitCertificate),
      unlessJoinEnded(judgeMachine),
      unlessJoinEnded(checkSetup),
      unlessJoinEnded(versionsFit),
      unlessJoinEnded(reachable),
      unlessJoinEnded(awaitPredecessor),
      unlessJoinEnded(introduce),
      unlessJoinEnded(renewIntroduction),
      unlessJoinEnded(wake),
      unlessJoinEnded(vaultProven),
      unlessJoinEnded(awaitMount),
      unlessJoinEnded(nomadReady),
      unlessJoinEnded(reachable),
      unlessJoinEnded(consulAlive),
      unlessJoinEnded(smokeCheck),
      unlessJoinEnded(describeInConsul),
      unlessJoinEnded(makeEligible),
      decide,
      noteDropped,
      completeHooks,
      conclude,
    ]),
  // Needed even when Nomad does not answer: otherwise the hook would time out.
  whileWaiting: [capDeadlineAtHookTimeout, heartbeatHooks],
};

/** Skips a step if the instance is terminating, was given up, or is entering the warm pool. */
function unlessJoinEnded(step: JoinStep): JoinStep {
  return {
    ...step,
    skippedAtDeadline: true,
    run: async (pass) => {
      const hasEnded = pass.instanceEnds || pass.isWarmed || pass.record.progress.gaveUp;
      return hasEnded ? next : step.run(pass);
    },
  };
}
