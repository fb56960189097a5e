import { jobName } from "../cluster/job-names.ts";
import { CODES } from "../contracts/stored/table.ts";
import { waitFor } from "../engine/engine.ts";
import { statusOf } from "../nodes/status.ts";
import { awaitsGrowth, hasSystemJobChanged, otherOperations, versionOf } from "./cordon.ts";
import { idsOf } from "./follow.ts";
import { groupOf } from "./group.ts";
import { awaitVerdict, endOf, systemJobsOf } from "./guards.ts";
import { pendingMembers } from "./pending.ts";
import { type Roll, type RunResult, unlessDenied } from "./roll.ts";
import { raiseSize } from "./surge.ts";
import { releaseFallbacks } from "./way-back.ts";
import {
  fallbacksOf,
  hasBegunToDrain,
  inProgress,
  keepsFallback,
  queuedOf,
  widthOf,
  windowOf,
} from "./window.ts";

// A fallback is a drained node that a roll keeps during a trial or a suspicion. Keeping it must not harm the cluster.

/** Returns the fallbacks to service if a job needs their capacity, or a system job has changed, which Nomad stops on cordoned nodes. */
export function releaseIfNeeded(roll: Roll): RunResult | undefined {
  const { record, surge, now } = roll;
  const { suspectedAt } = record.watched ?? {};
  const isKeeping = keepsFallback(roll) || suspectedAt || queuedOf(roll).length > 0;
  if (!isKeeping || !inProgress(roll).some(hasBegunToDrain)) {
    if (surge.keeping) roll.updateSurge({ keeping: undefined });
    return undefined;
  }
  const keeping = surge.keeping ?? {
    since: suspectedAt ?? surge.trial?.movedAt ?? now,
    systemJobs: systemJobsOf(roll).map(versionOf),
  };
  roll.updateSurge({ keeping });
  if (fallbacksOf(roll).length === 0) return undefined;
  if (hasSystemJobChanged(roll, keeping)) return releaseFallbacks(roll, "a system job has changed");
  const need = findNeed(roll, keeping.since);
  return need ? releaseFallbacks(roll, `${need} needs its capacity`) : undefined;
}

/** Names a job or a drain that lacks capacity. Jobs that already waited before the trial would only fill the fallback. */
function findNeed(roll: Roll, since: Date): string | undefined {
  const job = unlessDenied(() => roll.read("blocked"))?.find(
    (each) => !each.isSystem && each.createdAt >= since && !awaitsGrowth(each, roll),
  );
  if (job) return `job ${jobName(job)}`;
  const drain = otherOperations(roll).find((record) => {
    const { needsCapacity, isBlocked, blockers } = statusOf(record);
    return (
      needsCapacity && (!isBlocked || blockers.some(({ blocker }) => blocker === "no-capacity"))
    );
  });
  return drain && `the drain of ${drain.nodeId}`;
}

const POLL_SECONDS = 5;

/** After the trial, terminates the fallbacks within the disruption budget, since they still run system jobs such as an ingress. */
export function terminateFallbacks(roll: Roll): RunResult | undefined {
  const queued = queuedOf(roll);
  if (queued.length === 0) return undefined;
  const group = groupOf(roll);
  const { free } = windowOf(roll, group, queued);
  if (free > 0) {
    // Only a node whose drain is still to be requested can be terminated with a decrement.
    const wanted = Math.min(widthOf(roll, group), pendingMembers(roll).length);
    const wait = awaitVerdict(roll) ?? raiseSize(roll, roll.now < endOf(roll) ? wanted : 0);
    if (wait) return wait;
    roll.updateSurge({ trial: { ...roll.surge.trial, queue: idsOf(queued.slice(free)) } });
  }
  return waitFor(CODES.replacements, POLL_SECONDS, "the trial's fallbacks are terminated in turns");
}
