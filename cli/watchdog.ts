import type { FunctionName } from "../core/contracts/functions.ts";
import type { WorkItem } from "../core/contracts/stored/table.ts";
import { UserError } from "../views/errors.ts";

/** A tick (the delayed message that continues an operation) is due within four minutes. A lost tick is resent within six more. */
const TIMEOUT_MINUTES = 15;

/**
 * Keeps a command from waiting forever for a Lambda function that no longer runs, or that fails in every pass. Progress is
 * measured by the id of the record's tick, which only a complete pass changes. The tick's due time is no sign of progress:
 * a failed pass also postpones it, and this machine's clock may be wrong.
 * @returns a function to call with each reading of the record. It throws a `UserError` once the tick has
 * stayed the same for too long.
 */
export function startWatchdog(
  worker: FunctionName,
  subject: string,
): (record: Pick<WorkItem, "tick"> | undefined) => void {
  let tickId: string | undefined;
  let changedAt = performance.now();
  return (record) => {
    if (record?.tick?.id !== tickId) changedAt = performance.now();
    tickId = record?.tick?.id;
    if (performance.now() - changedAt < TIMEOUT_MINUTES * 60_000) return;
    throw new UserError(
      `the function ${worker} has made no progress on ${subject} for ${TIMEOUT_MINUTES} minutes: see its logs, and drover doctor. Nothing was cancelled, so the function may still continue`,
    );
  };
}
