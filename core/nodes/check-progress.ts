import { type CheckMemory, RECHECK_SECONDS } from "../cluster/service-checks.ts";
import { METRICS } from "../contracts/names.ts";
import { CODES } from "../contracts/stored/table.ts";
import { secondsBetween, TIMINGS } from "../contracts/util/time.ts";
import type { Obstacle } from "../disruption/obstacles.ts";
import { OutOfTime } from "../engine/ports/deadline.ts";
import { shortId } from "./harm.ts";
import type { Pass } from "./pass.ts";
import { noteCheckFindings } from "./state.ts";

/** No drain begins on an older result. */
const MAX_AGE_SECONDS = 900;
/** A result that is valid at the start of a pass has to last until its end. */
const VALID_SECONDS = MAX_AGE_SECONDS - TIMINGS.functionTimeoutSeconds;

/** Several passes. */
const INTERRUPTED_SECONDS = 4 * TIMINGS.functionTimeoutSeconds;

/** The wait of a disruption check that continues in the next pass. */
export const READING_CHECKS: Obstacle = {
  why: "Nomad answers slowly: Drover has yet to read all health checks of the node's services",
  code: CODES.readingChecks,
};

type Result = NonNullable<ReturnType<CheckMemory["recall"]>>;

/**
 * Runs a read of the node's services with the results of the health checks that earlier passes have stored. If Nomad is fast
 * enough for each pass to read all checks, nothing is stored.
 * @returns undefined if checks are left for the next pass.
 * @throws {OutOfTime} if the time was too short to read any of them.
 */
export async function withStoredChecks<Read extends { readonly isComplete: boolean }>(
  pass: Pass,
  read: (memory: CheckMemory) => Promise<Read>,
): Promise<Read | undefined> {
  const beganAt = pass.now;
  const stored = pass.record.progress.checksRead;
  const results = new Map<string, Result>();
  for (const { at, passing, failing } of stored?.results ?? []) {
    if (secondsBetween(at, beganAt) >= VALID_SECONDS) continue;
    for (const id of passing) results.set(id, { passes: true, at });
    for (const id of failing) results.set(id, { passes: false, at });
  }
  const known = results.size;
  const { advancedAt = beganAt } = stored ?? {};
  // While the drain waits for something else, such as the disruption budget, no check is read.
  const isContinued = secondsBetween(advancedAt, beganAt) < INTERRUPTED_SECONDS;
  const unfinishedSince = (isContinued && stored?.unfinishedSince) || beganAt;
  let found: Read | undefined;
  try {
    found = await read({
      recall: (replica) => results.get(shortId(replica)),
      note: (replica, passes) => results.set(shortId(replica), { passes, at: beganAt }),
    });
  } finally {
    const isSlow = secondsBetween(beganAt, pass.now) >= RECHECK_SECONDS || !found?.isComplete;
    const checksRead = {
      results: byPass(results),
      advancedAt: results.size > known ? pass.now : advancedAt,
      ...(!found?.isComplete && { unfinishedSince }),
    };
    if (stored ?? (isSlow && results.size > 0)) noteCheckFindings(pass, { checksRead });
  }
  if (found.isComplete) return found;
  if (results.size === known) throw new OutOfTime("nomad", "the health checks");
  // Results expire as fast as they are read, so the check may never finish.
  if (secondsBetween(unfinishedSince, pass.now) >= MAX_AGE_SECONDS)
    pass.ports.metrics.count(METRICS.nomadUnavailable);
  return undefined;
}

/** Keeps the record small once the drain has begun. */
export function forgetCheckResults(pass: Pass): void {
  const { checksRead } = pass.record.progress;
  if (checksRead) noteCheckFindings(pass, { checksRead: { ...checksRead, results: [] } });
}

function byPass(
  results: ReadonlyMap<string, Result>,
): { at: Date; passing: string[]; failing: string[] }[] {
  return [...Map.groupBy(results, ([, { at }]) => at)].map(([at, ofPass]) => ({
    at,
    passing: ofPass.flatMap(([id, { passes }]) => (passes ? id : [])),
    failing: ofPass.flatMap(([id, { passes }]) => (passes ? [] : id)),
  }));
}
