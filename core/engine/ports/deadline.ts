import { AsyncLocalStorage } from "node:async_hooks";
import { secondsBetween } from "../../contracts/util/time.ts";
import { type Clock, PortError } from "./index.ts";

/**
 * The deadline of an invocation. The handler gets the deadline from Lambda, and it bounds every request to AWS and the
 * servers. Nested code can only move the deadline earlier, to reserve time for what follows. The CLI has no deadline.
 */
interface Scope {
  readonly secondsLeft: () => number;
  readonly isUrgent: boolean;
}

const scopes = new AsyncLocalStorage<Scope>();
const UNLIMITED: Scope = { secondsLeft: () => Number.POSITIVE_INFINITY, isUrgent: false };
const current = (): Scope => scopes.getStore() ?? UNLIMITED;

/** The deadline has aborted a request, or prevented it from being sent. An aborted write may still have taken effect. */
export class OutOfTime extends PortError {
  constructor(system: string, call: string) {
    super(system, "unavailable", `${call}: Drover ran out of time before ${system} answered`);
  }
}

/** A bulk read has used up its time. What it has read is cached, so another attempt gets further. */
export class PartlyRead extends PortError {
  /** @param all undefined for a paged list, whose length shows only at its end. */
  constructor(system: string, read: number, all: number | undefined, what: string) {
    const count = all === undefined ? read : `${read} of ${all}`;
    super(system, "unavailable", `Drover has read ${count} ${what} so far`);
  }
}

/** Seconds until the caller's deadline; infinity if there is none. */
export function secondsLeft(): number {
  return current().secondsLeft();
}

/** Runs an invocation. Requests still queued at its end are not sent, so they take no connection from the next invocation. */
export async function asInvocation<Value>(
  remainingSeconds: () => number,
  work: () => Promise<Value>,
): Promise<Value> {
  let hasEnded = false;
  const secondsLeft = (): number => (hasEnded ? 0 : remainingSeconds());
  try {
    return await scopes.run({ secondsLeft, isUrgent: false }, work);
  } finally {
    hasEnded = true;
  }
}

/** Runs `work` with a second deadline. The earlier of the two counts. */
export function withDeadline<Value>(remainingSeconds: () => number, work: () => Value): Value {
  const outer = current();
  const secondsLeft = (): number => Math.min(outer.secondsLeft(), remainingSeconds());
  return scopes.run({ ...outer, secondsLeft }, work);
}

/** Times out the requests of `work` after `seconds`, or at the deadline if that is earlier. */
export function limitedTo<Value>(seconds: number, clock: Clock, work: () => Value): Value {
  const beganAt = clock.now();
  return withDeadline(() => seconds - secondsBetween(beganAt, clock.now()), work);
}

/** Times out the requests of `work` `seconds` before the deadline. */
export function reserving<Value>(seconds: number, work: () => Value): Value {
  const outer = current();
  return scopes.run({ ...outer, secondsLeft: () => outer.secondsLeft() - seconds }, work);
}

/** The requests of `work` get a connection before the other requests of the invocation. */
export function urgently<Value>(work: () => Value): Value {
  return scopes.run({ ...current(), isUrgent: true }, work);
}

export function isUrgent(): boolean {
  return current().isUrgent;
}

/** Calls `action` at the deadline. @returns a function that cancels the call. */
export function onDeadline(action: () => void): () => void {
  const seconds = secondsLeft();
  const timer = Number.isFinite(seconds)
    ? setTimeout(action, Math.max(0, Math.ceil(seconds * 1_000)))
    : undefined;
  return () => clearTimeout(timer);
}
