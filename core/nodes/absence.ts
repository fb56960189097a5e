import { isAwsOutage } from "../cluster/failed-calls.ts";
import { addSeconds, later, secondsBetween } from "../contracts/util/time.ts";
import { next } from "../engine/engine.ts";
import { type Pass, retrySeconds, type Step } from "./pass.ts";

// A join's timeout is for the machine. Time in which Drover or AWS has kept the machine waiting does not count against it: on such
// a day, the instance may be the last one that EC2 grants.

/** A tick that is this late has not just waited for its turn in the queue. */
const ABSENT_SECONDS = 30;

/** For how long Drover has not run the operation, although its tick was due; 0 for an ordinary delay. */
export function secondsAbsent({ record: { tick }, now }: Pass): number {
  const seconds = tick ? secondsBetween(tick.at, now) : 0;
  return seconds >= ABSENT_SECONDS ? seconds : 0;
}

/** The steps of a join flow, with a deadline that stands still while Drover does not run, or AWS does not answer. */
export function discountingOutages<Of extends Pass>(steps: readonly Step<Of>[]): Step<Of>[] {
  return [
    discountAbsence,
    ...steps.map(
      (step): Step<Of> => ({
        ...step,
        onError(error, pass) {
          const from = later(pass.record.deadlineAt, pass.now);
          if (isAwsOutage(error)) postpone(pass, addSeconds(from, retrySeconds(pass)));
          return step.onError?.(error, pass);
        },
      }),
    ),
  ];
}

const discountAbsence: Step = {
  name: "check the instance",
  async run(pass) {
    const seconds = secondsAbsent(pass);
    if (seconds > 0) postpone(pass, addSeconds(pass.record.deadlineAt, seconds));
    return next;
  },
};

/**
 * Keeps a machine's time while its certificate request is unanswered. That request travels through EventBridge to another
 * function, either of which can be away while the join runs. Only a join that has used half of its time pays for the read.
 */
export const awaitCertificate: Step = {
  name: "wait for its certificate",
  async run(pass) {
    const { ports, record, now, joinPolicy } = pass;
    const { introduced, standby, nomadReadyAt } = record.progress.join ?? {};
    const isShort = secondsBetween(now, record.deadlineAt) < joinPolicy.timeoutSeconds / 2;
    if (!isShort || nomadReadyAt || !(introduced ?? standby)) return next;
    if (await ports.introductions?.awaitsCertificate(pass.instanceId)) renewTimeout(pass);
    return next;
  },
};

/** Starts the join's timeout again, for a machine that can't go on without Drover. */
export function renewTimeout(pass: Pass): void {
  const { record, now, joinPolicy } = pass;
  postpone(pass, later(record.deadlineAt, addSeconds(now, joinPolicy.timeoutSeconds)));
}

/** No hook holds an instance for longer. This also ends the wait of a late join, which has no hook. */
const MAX_JOIN_SECONDS = 48 * 3_600;

function postpone(pass: Pass, until: Date): void {
  const { createdAt, progress } = pass.record;
  if (!progress.gaveUp && secondsBetween(createdAt, pass.now) < MAX_JOIN_SECONDS)
    pass.setDeadline(until);
}
