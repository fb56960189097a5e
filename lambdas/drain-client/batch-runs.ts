import { asPortError, orUnread } from "../../core/cluster/failed-calls.ts";
import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { isLive, isRunning } from "../../core/cluster/services.ts";
import { addSeconds, earlier, later, secondsBetween } from "../../core/contracts/util/time.ts";
import { again, next } from "../../core/engine/engine.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { isListed } from "../../core/nodes/harm.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import type { Pass, Step, StepResult } from "../../core/nodes/pass.ts";
import { settle } from "../../core/nodes/state.ts";
import { hasMoved } from "./replacements.ts";
import { type DrainPass, noteHarm } from "./state.ts";

// From 1.11 on, Nomad replaces no batch allocation that a drain's deadline stops, and shows it as complete
// (hashicorp/nomad#26961). It does replace an allocation that is stopped by itself, so Drover does that first.

/** How long before a drain's deadline its batch runs are stopped. */
const LEAD_SECONDS = 10;
/** Time for Nomad's scheduler to act on an allocation's stop or end. */
const SCHEDULER_SECONDS = 5;
/** The time limit of the requests about batch runs, which must not hold up a drain or a hook. */
const REQUEST_SECONDS = 2;

/** Stops the batch runs if the deadline of Drover's drain is near. */
export async function stopRunsBefore(pass: Pass, node: NomadNode, forceAt: Date): Promise<void> {
  if (secondsBetween(pass.now, forceAt) > LEAD_SECONDS) return;
  await stopRuns(pass, (await readAllocations(pass, node.id)).filter(mayRunAgain));
}

/** When Drover has to begin with the allocations that this pass has read, if they are to stop at `forceAt`. */
export function firstStopAt({ allocations }: Pass, forceAt: Date): Date {
  return allocations?.some(mayRunAgain) ? addSeconds(forceAt, -LEAD_SECONDS) : forceAt;
}

/** Brings the next pass forward to the stop of batch runs, since `pollSeconds` or a backoff can be longer than the lead. */
export const wakeForBatchRuns: Step = {
  name: "plan the stop of batch runs",
  async run({ node, record, allocations, now }) {
    const forceAt = node?.drain?.forceAt ?? record.progress.drain?.forceAt;
    if (!forceAt || forceAt <= now || allocations?.some(mayRunAgain) === false) return next;
    const seconds = Math.ceil(secondsBetween(now, forceAt)) - LEAD_SECONDS;
    return again(Math.max(REQUEST_SECONDS, seconds), "batch runs stop before the drain's deadline");
  },
};

/**
 * Stops the batch runs ahead of a drain that is due at once. A stop only marks the allocation, and a deadline that overtakes the
 * scheduler can still end the run (hashicorp/nomad#28018).
 * @returns the deadline for the drain, which leaves the scheduler some seconds. Nomad enforces it, even if no pass follows.
 */
export async function deferForRuns(pass: DrainPass, node: NomadNode, dueAt: Date): Promise<Date> {
  const runs = pass.allocations?.filter(mayRunAgain) ?? [];
  if (runs.length === 0 || secondsBetween(pass.now, dueAt) >= SCHEDULER_SECONDS) return dueAt;
  // An eligible node could get the replacements. Its runs are stopped once the drain has cordoned it.
  if (!node.eligible && (await stopRuns(pass, runs)) === "denied") return dueAt;
  const { plan, record, now } = pass;
  const spare = plan.class === "forced" ? secondsBetween(now, record.deadlineAt) / 2 : Infinity;
  const end = addSeconds(now, Math.min(SCHEDULER_SECONDS, spare));
  return later(dueAt, earlier(end, node.drain?.forceAt ?? end));
}

/** Whether the drain was deferred for batch runs, and Nomad has told them all to stop. */
export async function isDeferralOver(pass: Pass, { id, drain }: NomadNode): Promise<boolean> {
  if (!drain?.forceAt || drain.deadlineNanoseconds > SCHEDULER_SECONDS * 1e9) return false;
  const allocations = await readAllocations(pass, id);
  return allocations.some((each) => isStoppedRun(pass, each)) && !allocations.some(mayRunAgain);
}

/** Drover's probes and smoke jobs forbid rescheduling, too. */
function mayRunAgain(allocation: Allocation): boolean {
  const { jobType, outline } = allocation;
  const isForbidden = outline.rescheduleAttempts === 0 || outline.isNeverReplaced;
  return jobType === "batch" && isLive(allocation) && !isForbidden;
}

/** @returns `denied` if the token may stop none of the runs. A failed request is repeated in the next pass. */
async function stopRuns(pass: Pass, runs: readonly Allocation[]): Promise<"denied" | undefined> {
  const { nomad, clock } = pass.ports;
  const unmarked = runs.filter(({ isMigrating }) => !isMigrating);
  if (unmarked.length === 0) return undefined;
  const stop = (run: Allocation): Promise<unknown> =>
    pass
      .act(`stopped ${run.name} before the drain's deadline, so that it runs again`, () =>
        limitedTo(REQUEST_SECONDS, clock, () => nomad.stopAllocation(run, run.id)),
      )
      .catch(asPortError);
  const results = await Promise.all(unmarked.map(stop));
  const errors = results.filter((each) => each instanceof PortError);
  pass.allocations = undefined;
  if (errors[0]) pass.saw(`batch runs could not be stopped: ${errors[0].message}`);
  const denied = errors.filter(({ kind }) => kind === "denied");
  return denied.length === runs.length ? "denied" : undefined;
}

/**
 * Notes harm for each stopped batch run, unless its replacement is placed, or is still queued after the run has ended. Nomad 1.7
 * drops a queued replacement at that end.
 * @returns a wait while Nomad may still do so.
 */
export async function checkStoppedRuns(
  pass: Pass,
  allocations: readonly Allocation[],
): Promise<StepResult | undefined> {
  const { nomad, clock } = pass.ports;
  const open = allocations.filter(
    (each) => isStoppedRun(pass, each) && !each.nextId && !isListed(pass, "settled", each),
  );
  if (open.length === 0) return undefined;
  const { emptyAt } = pass.record.progress;
  const left = emptyAt ? SCHEDULER_SECONDS - secondsBetween(emptyAt, pass.now) : 0;
  const batch = open.filter(({ jobType }) => jobType === "batch");
  const reading = limitedTo(REQUEST_SECONDS, clock, () => nomad.reruns(batch));
  const reruns = await orUnread(pass, reading);
  const isUncertain = !reruns || [...reruns.values()].includes("queued");
  if (isUncertain && left > 0 && !pass.pastDeadline)
    return again(Math.ceil(left), "waiting for Nomad to replace the stopped batch runs");
  for (const run of open) {
    const state = reruns?.get(run.id);
    const staysQueued = state === "queued" && left <= 0 && !isRunning(run);
    if (state !== "placed" && !staysQueued) noteHarm(pass, "batch-stopped", run);
  }
  settle(pass, open);
  return undefined;
}

/** A run that was stopped ahead of the drain can have ended before the drain began. A lost run is left to Nomad. */
function isStoppedRun(pass: Pass, allocation: Allocation): boolean {
  const { jobType, clientStatus, isMigrating, desiredStatus, changedAt } = allocation;
  if (!jobType.endsWith("batch") || clientStatus === "lost" || clientStatus === "unknown")
    return false;
  const isStopped = isMigrating && desiredStatus !== "run" && changedAt >= pass.record.createdAt;
  return isStopped || hasMoved(pass, allocation);
}
