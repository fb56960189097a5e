import { setTimeout as sleep } from "node:timers/promises";
import { UserError } from "../../views/errors.ts";

/** Retry options for all clients of `drover destroy`, which makes many calls in a row and gets throttled. */
export const LONG_RETRY_CONFIG = { maxAttempts: 10 } as const;

/** All entries of a paginator. */
export async function allOf<Page, Entry>(
  pages: AsyncIterable<Page>,
  entriesOf: (page: Page) => readonly Entry[] | undefined,
): Promise<Entry[]> {
  return (await Array.fromAsync(pages)).flatMap((page) => entriesOf(page) ?? []);
}

/** For `catch`: ignores a resource that does not exist. Each service has its own name for that error. */
export function unlessGone(error: Error): undefined {
  if (/NotFound|^NoSuch/.test(error.name)) return;
  throw error;
}

const MAX_POLL_SECONDS = 10;

/** Polls until `isDone` is true, at first every second. @throws {UserError} after the timeout. */
export async function waitUntil(
  what: string,
  timeoutMinutes: number,
  isDone: () => Promise<boolean>,
): Promise<void> {
  const deadline = Date.now() + timeoutMinutes * 60_000;
  for (let seconds = 1; !(await isDone()); seconds = Math.min(seconds + 1, MAX_POLL_SECONDS)) {
    if (Date.now() > deadline) {
      throw new UserError(`AWS has not finished ${what} after ${timeoutMinutes} minutes`);
    }
    await sleep(seconds * 1_000);
  }
}
