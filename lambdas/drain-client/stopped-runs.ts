import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { isRunning } from "../../core/cluster/services.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { again } from "../../core/engine/engine.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { isListed } from "../../core/nodes/harm.ts";
import type { Pass, StepResult } from "../../core/nodes/pass.ts";
import { settle } from "../../core/nodes/state.ts";
import { REQUEST_SECONDS, SCHEDULER_SECONDS } from "./batch-runs.ts";
import { isStoppedRun } from "./replacements.ts";
import { noteHarm } from "./state.ts";

/** For how long a failed read is repeated. Without an answer, the owner is told to start runs that Nomad may start too. */
const RETRY_SECONDS = 15;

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
  const isUncertain = reruns
    ? left > 0 && [...reruns.values()].includes("queued")
    : emptyAt && secondsBetween(emptyAt, pass.now) < RETRY_SECONDS;
  if (isUncertain && !pass.pastDeadline)
    return again(
      left > 0 ? Math.ceil(left) : REQUEST_SECONDS,
      "waiting for Nomad to replace the stopped batch runs",
    );
  for (const run of open) {
    const state = reruns?.get(run.id);
    const staysQueued = state === "queued" && left <= 0 && !isRunning(run);
    if (state !== "placed" && !staysQueued) noteHarm(pass, "batch-stopped", run);
  }
  settle(pass, open);
  return undefined;
}
