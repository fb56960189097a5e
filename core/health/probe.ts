import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { failsToStart, familyOf, isSameTask, works } from "./outcomes.ts";
import { MAX_JOBS } from "./symptoms.ts";

// When a node is probed, and what stands in for a probe on a node that can't run one.

/** For so long a probe's result explains further symptoms of the same jobs. */
export const PROBE_VALID_SECONDS = 900;

/** A node's latest probe, and the jobs that had symptoms then. */
interface LastProbe {
  readonly at: Date;
  readonly jobs: readonly string[];
}

/** Whether symptoms of these jobs call for another probe. */
export function isProbeDue(
  last: LastProbe | undefined,
  jobs: readonly string[],
  now: Date,
): boolean {
  if (!last || secondsBetween(last.at, now) >= PROBE_VALID_SECONDS) return true;
  return last.jobs.length < MAX_JOBS && jobs.some((job) => !last.jobs.includes(job));
}

/**
 * Judges a node without a probe. Only failures of Nomad's own setup or of the task driver count, since no code of a job has
 * run by then. Several jobs have to fail in that way, each in a version that has worked and does not fail so elsewhere.
 * @param all as `readOutcomes` gives them.
 * @param since earlier allocations are no evidence.
 * @returns the jobs that show the node to be at fault; none if they don't.
 */
export function jobsThatCannotStart(
  nodeId: NomadNodeId,
  all: readonly TaskOutcome[],
  since: Date,
  now: Date,
): string[] {
  const isNotStarted = (each: TaskOutcome): boolean =>
    failsToStart(each) && (each.failure?.kind === "setup" || each.failure?.kind === "driver");
  const failures = all
    .filter((each) => each.nodeId === nodeId && each.createdAt >= since && isNotStarted(each))
    .filter((failed) => {
      const peers = all.filter(
        (each) => isSameTask(each, failed) && each.version === failed.version,
      );
      const working = peers.filter((each) => works(each, now));
      const hasRecovered = working.some(
        (each) => each.nodeId === nodeId && (each.startedAt ?? each.createdAt) > failed.createdAt,
      );
      const failsElsewhere = peers.some(
        (each) => each.nodeId !== nodeId && each.createdAt >= since && isNotStarted(each),
      );
      return working.length > 0 && !hasRecovered && !failsElsewhere;
    });
  const jobs = [...new Set(failures.map(familyOf))];
  // System jobs run on every kind of node, also on one that lacks what they need.
  const isEnough = jobs.length >= 2 && failures.some(({ jobType }) => jobType !== "system");
  return isEnough ? jobs.slice(0, MAX_JOBS) : [];
}
