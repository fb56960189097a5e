import { ignorePortError } from "../../core/cluster/failed-calls.ts";
import { parentOf } from "../../core/cluster/job-names.ts";
import type { WaitingJob } from "../../core/contracts/stored/capacity.ts";
import { earlier, later } from "../../core/contracts/util/time.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import type { ScalePorts } from "./ports.ts";
import { isEntryOf, type Survey } from "./survey.ts";

/** How many queues one pass checks, and for how long. The longest waits come first, so the queues take turns. */
const MAX_CHECKED = 25;
const READ_SECONDS = 2;

/**
 * Moves the wait of each dispatched or periodic job up to that of its oldest waiting run, but not past the job's latest
 * placement: a queue whose runs are only cancelled does not move.
 * @param jobs the longest wait first, as in the result.
 */
export async function advanceWaits(
  jobs: readonly WaitingJob[],
  { queue, now }: Survey,
  { nomad, clock }: ScalePorts,
): Promise<WaitingJob[]> {
  const runs = queue.filter(({ group }) => parentOf(group.jobId) !== group.jobId);
  const moved = jobs.flatMap((job) => {
    const oldestAt = runs.find(({ group }) => isEntryOf(job, group))?.evaluation?.createdAt;
    return oldestAt && oldestAt > job.since ? { job, oldestAt: earlier(oldestAt, now) } : [];
  });
  const checks = moved.slice(0, MAX_CHECKED).map(async ({ job, oldestAt }) => {
    const placedAt = await limitedTo(READ_SECONDS, clock, () =>
      nomad.lastPlacedAt({ ...job, group: job.taskGroup }),
    ).catch(ignorePortError);
    return [job, placedAt && later(job.since, earlier(oldestAt, placedAt))] as const;
  });
  const advanced = new Map(await Promise.all(checks));
  return jobs
    .map((job) => ({ ...job, since: advanced.get(job) ?? job.since }))
    .sort((a, b) => a.since.getTime() - b.since.getTime());
}
