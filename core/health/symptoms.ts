import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { awaitsVerdict, HEALTHY_DEADLINE_SECONDS } from "../cluster/replicas.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import type { CurrentChecks } from "./node-checks.ts";
import { describeFailure, failsToStart, familyOf, works } from "./outcomes.ts";
import { failedDuringSystemStart } from "./system-start.ts";

// The users' tasks fail for many reasons, so they only say which node to probe. docs/tasks/heal.md has the rules for users.

/** An older failure is no symptom. */
export const SYMPTOM_SECONDS = 900;
/** A task that waits for nothing outside its node starts within this time. */
export const PENDING_SECONDS = 180;

/** An allocation that does not work, perhaps because of its node. */
export interface Symptom {
  readonly allocationId: string;
  /** The job's name, as messages show it. */
  readonly job: string;
  readonly kind: "failed-start" | "pending" | "failing-checks";
  /** A clause, with Nomad's message. */
  readonly why: string;
  /** The checks count as failing because Consul does not list the node. */
  readonly isUnlisted?: true | undefined;
}

/**
 * Finds the allocations that have failed to start, stay pending, or run and fail their checks now. A missing image, secret
 * or volume is no symptom.
 * @param outcomes those of one node.
 * @param canProbe whether a probe can check the node. Only then do the exits of batch tasks count, if nothing succeeds there,
 *   and the starts that fail while a system job is starting.
 */
export function symptomsOf(
  outcomes: readonly TaskOutcome[],
  checks: readonly CurrentChecks[],
  now: Date,
  canProbe = false,
): Symptom[] {
  const countsExits = canProbe && !hasRecentSuccess(outcomes, now);
  const states = new Map(checks.map(({ id, checks }) => [id, checks]));
  return outcomes.flatMap((each): Symptom | [] => {
    const { id, pending, failure, createdAt, changedAt } = each;
    const job = familyOf(each);
    const of = { allocationId: id, job };
    const age = secondsBetween(createdAt, now);
    if (pending) {
      if (pending.isDependency || age < PENDING_SECONDS) return [];
      const cause = pending.message && ` (${pending.message})`;
      return { ...of, kind: "pending", why: `${job} stays pending${cause}` };
    }
    // The allocation does not stop, and its replacement waits for it. That is a symptom of this node, not of the replacement's
    // node.
    if (each.isStopPending && secondsBetween(changedAt, now) >= PENDING_SECONDS)
      return { ...of, kind: "pending", why: `${job} stays pending, and can't be stopped` };
    const state = states.get(id);
    if (state?.kind === "failing" && (!awaitsVerdict(each) || age >= HEALTHY_DEADLINE_SECONDS)) {
      const why = `${job} ${describeFailingChecks(state)}`;
      return { ...of, kind: "failing-checks", why, isUnlisted: state.isUnlisted };
    }
    if (isBatchExit(each) && !countsExits) return [];
    // Nomad's verdict "unhealthy" does not count by itself: it is never revised, and lost allocations get it too.
    const isStartFailure = ["setup", "driver", "crash"].includes(failure?.kind ?? "");
    const isRecent = secondsBetween(changedAt, now) < SYMPTOM_SECONDS;
    if (!isStartFailure || !failsToStart(each) || !isRecent) return [];
    // A check without a result would cover the job's next failures too, which may come right after the grace period.
    if (!canProbe && failedDuringSystemStart(each, outcomes)) return [];
    return { ...of, kind: "failed-start", why: describeFailure(each) };
  });
}

/** What was seen of a replica whose checks count as failing, as a clause without its subject. */
export function describeFailingChecks({ isUnlisted }: Pick<Symptom, "isUnlisted">): string {
  return isUnlisted ? "is on a node that Consul does not list" : "fails its health checks";
}

/** A build that exits with an error has usually got bad input. */
function isBatchExit({ jobType, startedAt, failure }: TaskOutcome): boolean {
  return jobType.endsWith("batch") && startedAt !== undefined && failure?.kind === "crash";
}

/** After so many exits in a row, an earlier success no longer counts. A node that fails runs quickly would use up their queue. */
const EXITS_IN_A_ROW = 10;

/** Whether a batch run has lately finished, or an allocation has lately started and works. */
function hasRecentSuccess(outcomes: readonly TaskOutcome[], now: Date): boolean {
  const exits = outcomes.filter(isBatchExit);
  return outcomes.some((each) => {
    const at = each.state === "finished" ? each.changedAt : each.startedAt;
    if (!at || each.jobType === "system" || !works(each, now)) return false;
    const exitsSince = exits.filter(({ changedAt }) => changedAt > at).length;
    return secondsBetween(at, now) < SYMPTOM_SECONDS && exitsSince < EXITS_IN_A_ROW;
  });
}

/** How many jobs with symptoms are stored, since a record has to stay small. */
export const MAX_JOBS = 20;

export function jobsOf(symptoms: readonly Symptom[]): string[] {
  return [...new Set(symptoms.map(({ job }) => job))].slice(0, MAX_JOBS);
}
