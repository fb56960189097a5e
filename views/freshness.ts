import { secondsBetween } from "../core/contracts/util/time.ts";

/** When a value was read, and whether its source has failed since. */
export interface Reading {
  /** Undefined if it was never read. */
  readonly at: Date | undefined;
  /** Why the source's latest attempt to read a newer value has failed. */
  readonly failure?: string | undefined;
}

/**
 * Whether a value describes the present. One whose source has failed since does not, however recent
 * it is: what breaks a source often breaks what it reports on. A value that is not current is shown
 * as stale, and never green.
 */
export function isCurrent({ at, failure }: Reading, validSeconds: number, now: Date): boolean {
  return at !== undefined && failure === undefined && secondsBetween(at, now) <= validSeconds;
}
