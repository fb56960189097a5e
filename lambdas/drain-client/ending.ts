import { METRICS } from "../contracts/names.ts";
import { type Again, again, type Finish, finish, next, waitFor } from "../engine/engine.ts";
import type { Surge } from "../nodes/availability.ts";
import { releaseSlot } from "../nodes/budget.ts";
import { describeHarm, jobName, noteHarm } from "../nodes/harm.ts";
import { isByChoice, isOwnIdea, wanted } from "../nodes/intents.ts";
import { type Pass, type Step, type StepResult, WRITTEN_DOWN_FIRST } from "../nodes/pass.ts";
import type { Outcome } from "../nodes/record.ts";
import { readService, type Service } from "../nodes/services.ts";
import { makeEligibleAgain } from "./is-leaving.ts";
import { cancelOwnDrain, forgetDrain } from "./suspend.ts";

/** Decides to end a voluntary drain. That is stored first: afterwards it would look like an operator's doing. */
export function callOff(pass: Pass, why: string): StepResult {
  pass.ports.metrics.count(METRICS.heldOff);
  pass.progress({
    ending: { outcome: "held-off", why: `Drover cancelled the drain: ${why}`, at: pass.now },
  });
  return again(1, WRITTEN_DOWN_FIRST);
}

const SCHEDULED_PAUSE_SECONDS = 60;

/** Ends the work as an earlier pass has decided, unless there is a new reason for it. */
export const endAsDecided: Step = {
  name: "call the drain off",
  async run(pass) {
    const { ending } = pass.record.progress;
    if (!ending) return next;
    if (!isByChoice(pass) || pass.record.intents.some(({ receivedAt }) => receivedAt > ending.at)) {
      pass.progress({ ending: undefined });
      return next;
    }
    if (ending.outcome !== "held-off") return finish(ending.outcome, ending.why);
    await makeEligibleAgain(pass);
    await cancelOwnDrain(pass);
    forgetDrain(pass);
    if (!wanted(pass).some(({ reason }) => reason === "health"))
      return finish("held-off", ending.why);
    await releaseSlot.run(pass);
    const why = `${ending.why}; it drains the node by force before EC2 makes its scheduled change`;
    return (await restoreAll(pass)) ?? again(SCHEDULED_PAUSE_SECONDS, why);
  },
};

/** Makes a step that ends the work restore the counts first, and name the harmed jobs in the outcome. */
export function withTrueEnding(step: Step): Step {
  return {
    ...step,
    async run(pass) {
      const result = await step.run(pass);
      if (result.kind !== "finish" || pass.isRehearsal) return result;
      const { surges = [], ending, drain } = pass.record.progress;
      if (drain?.noDeadline && !pass.instanceEnds) await cancelOwnDrain(pass);
      if (surges.length > 0 && isByChoice(pass) && !ending) {
        pass.progress({ ending: { outcome: result.outcome, why: result.why, at: pass.now } });
        forgetDrain(pass);
      }
      return (await restoreAll(pass)) ?? withHarm(pass, result);
    },
  };
}

// That a single copy pauses when its instance has to end is how Nomad works: it is named, but wakes nobody.
function withHarm({ record: { progress } }: Pass, result: Finish<Outcome>): Finish<Outcome> {
  const harm = describeHarm(progress);
  if (!harm) return result;
  const isFailure = progress.harm?.some(({ kind, accepted }) => !accepted && kind !== "downtime");
  return finish(
    isFailure && result.outcome === "drained" ? "cut-short" : result.outcome,
    `${result.why}; ${harm}`,
  );
}

/** Takes the second copies away. No hook waits for that: `withTrueEnding` sees to it after the instance has gone. */
export const restoreCounts: Step = {
  name: "restore the counts",
  run: async (pass) => (isOwnIdea(pass) && (await restoreAll(pass))) || next,
};

/** Longer than Nomad's default `progress_deadline`, until which a deployment that fails blocks all scaling. */
const RESTORE_SECONDS = 1_800;
/** Nomad's drainer writes its decisions in batches of a second, also after the drain was cancelled. */
const LATE_STOP_SECONDS = 3;
const RESTORING = "restoring-counts";

async function restoreAll(pass: Pass): Promise<Again | undefined> {
  const { surges = [], emptyAt } = pass.record.progress;
  const waited = pass.secondsWaitedFor(RESTORING);
  if (surges.length > 0 && !emptyAt && waited < LATE_STOP_SECONDS)
    return waitFor(RESTORING, LATE_STOP_SECONDS, "a cancelled drain may still stop a copy");
  let wait: Again | undefined;
  for (const surge of surges) {
    const why = await restore(pass, surge);
    if (why && waited < RESTORE_SECONDS) {
      const seconds = Math.max(pass.policy.pollSeconds, Math.min(30, Math.floor(waited / 4)));
      wait ??= waitFor(RESTORING, seconds, `${jobName(surge)} keeps its second copy ${why}`);
      continue;
    }
    if (why) noteHarm(pass, "count-left", surge);
    pass.progress({ surges: pass.record.progress.surges?.filter((each) => each !== surge) });
  }
  return wait;
}

/** @returns until when it has to wait; undefined when nothing is left to do. */
async function restore(pass: Pass, surge: Surge): Promise<string | undefined> {
  const { nomad } = pass.ports;
  const { drainId } = pass.record;
  const { group } = surge;
  const service = await readService(pass, surge);
  if (!service || service.group.count === 1) return undefined;
  const since = (await nomad.scalings(surge)).filter(({ index }) => index > surge.index);
  // Each scaling makes one version, also that of another task group. Any further version was submitted by somebody.
  const isUnchanged = service.job.version <= surge.version + since.length;
  if (!isUnchanged || since.find((each) => each.group === group)?.drainId !== drainId) {
    pass.saw(`somebody else has changed ${jobName(surge)}: its count stays ${service.group.count}`);
    if (service.group.count === 2) noteHarm(pass, "count-left", surge);
    return undefined;
  }
  if (!survivesScalingIn(service)) return "until the first one is healthy";
  if (!(await nomad.mayScale(surge.namespace))) return "until the Nomad token has scale-job again";
  const scaling = { group, count: 1, index: service.job.index, drainId };
  const done = await pass.act(`scaled group ${group} of ${jobName(surge)} back to 1`, () =>
    nomad.scale(surge, scaling),
  );
  return done === "done" ? undefined : "until its deployment has ended";
}

// Nomad removes the copy with the highest index, whether the other one works or not.
function survivesScalingIn({ serving }: Service): boolean {
  return (
    serving.length === 0 || serving.length > 1 || serving.some(({ name }) => name.endsWith("[0]"))
  );
}
