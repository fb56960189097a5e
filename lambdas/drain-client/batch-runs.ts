import { asPortError } from "../../core/cluster/failed-calls.ts";
import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { mayRunAgain } from "../../core/cluster/services.ts";
import { addSeconds, earlier, later, secondsBetween } from "../../core/contracts/util/time.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import type { Pass } from "../../core/nodes/pass.ts";
import { isStoppedRun } from "./replacements.ts";
import type { DrainPass } from "./state.ts";

// From 1.11 on, Nomad replaces no batch allocation that a drain's deadline stops, and shows it as complete
// (hashicorp/nomad#26961). It does replace an allocation that is stopped by itself, so Drover does that first.

/** Time for Nomad's scheduler to act on an allocation's stop or end. */
export const SCHEDULER_SECONDS = 5;
/** The time limit of the requests about batch runs, which must not hold up a drain or a hook. */
export const REQUEST_SECONDS = 2;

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

/** @returns `denied` if the token may stop none of the runs. A failed request is repeated in the next pass. */
export async function stopRuns(
  pass: Pass,
  runs: readonly Allocation[],
): Promise<"denied" | undefined> {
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
