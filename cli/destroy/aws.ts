import { setTimeout as sleep } from "node:timers/promises";
import { UserError } from "../../views/errors.ts";

/** For every client of the removal: it makes many calls in a row, and AWS throttles some of them. */
export const PATIENT = { maxAttempts: 10 } as const;

/** All entries of a paginator. */
export async function allOf<Page, Entry>(
  pages: AsyncIterable<Page>,
  entriesOf: (page: Page) => readonly Entry[] | undefined,
): Promise<Entry[]> {
  return (await Array.fromAsync(pages)).flatMap((page) => entriesOf(page) ?? []);
}

/** For `catch`: what does not exist needs no deleting. Each service has its own name for that error. */
export function unlessGone(error: Error): undefined {
  if (/NotFound|^NoSuch/.test(error.name)) return;
  throw error;
}

const MAX_POLL_SECONDS = 10;

/** Asks until the answer is true, at first every second. @throws {UserError} after the timeout. */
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
