import { setTimeout as sleep } from "node:timers/promises";
import { secondsOf } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import { printError } from "../output.ts";

const POLL_SECONDS = 15;

/** Another deployment is in progress, and this command has changed no stack. */
export class LockedError extends UserError {
  /** What the command would have to wait for. */
  readonly reason: string;

  constructor(reason: string, advice: string) {
    super(`nothing was changed: ${reason}. ${advice}`);
    this.reason = reason;
  }
}

/** @throws {UserError} unless the text is a duration. */
export function readLockTimeout(text: string): number {
  const seconds = text === "0" ? 0 : secondsOf(text);
  if (Number.isNaN(seconds))
    throw new UserError("--lock-timeout must be a duration such as 90s, 10m or 1h");
  return seconds;
}

/** Retries `planAndDeploy` while another deployment is in progress. @throws the last error after the timeout. */
export async function retryWhileLocked(
  timeoutSeconds: number,
  planAndDeploy: () => Promise<void>,
): Promise<void> {
  const endAt = performance.now() + timeoutSeconds * 1_000;
  for (let shown = ""; ;) {
    try {
      return await planAndDeploy();
    } catch (error) {
      const remainingMilliseconds = endAt - performance.now();
      if (!(error instanceof LockedError) || remainingMilliseconds <= 0) throw error;
      if (error.reason !== shown) printError(`Waiting to plan again: ${error.reason}.`);
      shown = error.reason;
      await sleep(Math.min(remainingMilliseconds, POLL_SECONDS * 1_000));
    }
  }
}
