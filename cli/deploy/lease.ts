import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { oneLine } from "../../core/contracts/util/text.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import { explain, UserError } from "../../views/errors.ts";
import { readCaller } from "../caller.ts";
import { printError } from "../output.ts";
import { LockedError } from "./lock-timeout.ts";
import { changeRecord, type DeploymentRecord, type RecordLocation, readRecord } from "./record.ts";
import { isDenied } from "./stack-status.ts";

/** After a command crashes, its lease expires within this time. */
const LEASE_SECONDS = 120;
const RENEW_SECONDS = 30;

type StoredLease = NonNullable<DeploymentRecord["lease"]>;
type Progress = Pick<DeploymentRecord, "last">;

/** This command's lease was broken or has expired, and another command may have taken over. */
class LeaseError extends UserError {}

/** The exclusive right to change a deployment. */
export interface Lease {
  readonly holder: string;
  /** Aborted when the lease is found to be lost. */
  readonly signal: AbortSignal;
  /** False while the command runs without the lease. */
  isHeld(): boolean;
  /** Renews the lease, and stores the command's progress. @throws {UserError} if the lease is lost. */
  renew(progress?: Progress): Promise<void>;
}

/**
 * Runs `work` while no other deploy, destroy or restore can run. If the credentials are denied access to the lease,
 * `work` runs without it, after a warning. The lease is stored in the CDK's bootstrap bucket, so in an account that is
 * not bootstrapped, the first renewal after the bootstrap acquires it.
 * @param isUrgent runs `work` without the lease after any S3 error, not only after a denial.
 * @throws {UserError} if another command holds the lease.
 */
export async function withLease<Result>(
  location: RecordLocation,
  command: string,
  work: (lease: Lease) => Promise<Result>,
  { isUrgent = false } = {},
): Promise<Result> {
  const caller = await readCaller().catch(() => "an unknown caller");
  const ownLease = {
    id: randomBytes(4).toString("hex"),
    holder: `${caller} on ${hostname()}`,
    command,
    since: new Date(),
  };
  const lost = new AbortController();
  // "wanted": not acquired yet. "over": released, or the command continues without a lease.
  let state: "wanted" | "held" | "over" = "wanted";
  // Writes are serialized, so that a renewal can't overtake the release.
  let queue = Promise.resolve();
  const serialized = (action: () => Promise<void>): Promise<void> => {
    queue = queue.then(action, action);
    return queue;
  };

  async function write(progress: Progress): Promise<void> {
    if (state === "over") return;
    try {
      const isStored = await changeRecord(location, (record) => {
        if (record.lease?.id !== ownLease.id) {
          if (state === "held") throw leaseLostError(record);
          checkFree(location, record);
        }
        return {
          ...record,
          ...progress,
          lease: { ...ownLease, expiresAt: addSeconds(new Date(), LEASE_SECONDS) },
        };
      });
      if (isStored) state = "held";
    } catch (error) {
      const isConflict = error instanceof LeaseError || error instanceof LockedError;
      if (isConflict) lost.abort(error);
      if (isConflict || state === "held" || !(isUrgent || isDenied(error))) throw error;
      state = "over";
      printError(
        `warning: continuing without the deployment's lease (its lock), so a concurrent deployment is not prevented: ${explain(error as Error)}`,
      );
    }
  }
  async function release(): Promise<void> {
    const wasHeld = state === "held";
    state = "over";
    if (!wasHeld) return;
    await changeRecord(location, (record) =>
      record.lease?.id === ownLease.id ? { ...record, lease: undefined } : record,
    ).catch((error: Error) =>
      printError(
        `warning: the deployment's lease (its lock) was not released, and expires within ${LEASE_SECONDS} seconds: ${explain(error)}`,
      ),
    );
  }
  const renew = (progress: Progress = {}): Promise<void> => serialized(() => write(progress));

  await renew();
  // Errors are ignored here: if the failure lasts, the renewal before the next step reports it.
  const timer = setInterval(() => void renew().catch(() => {}), RENEW_SECONDS * 1_000);
  const stopListening = cleanUpOnSignal(() => serialized(release));
  try {
    return await work({
      holder: ownLease.holder,
      signal: lost.signal,
      isHeld: () => state === "held",
      renew,
    });
  } finally {
    clearInterval(timer);
    await serialized(release);
    stopListening();
  }
}

/** Fails early, before the user reads a plan and answers its prompts. @throws {UserError} if another command holds the lease. */
export async function checkNotLeased(location: RecordLocation): Promise<void> {
  checkFree(location, await readRecord(location).catch(() => ({})));
}

/** Breaks a lease. Its holder stops before the next step. @throws {UserError} if a lease with another id is held. */
export async function breakLease(
  location: RecordLocation,
  id: string,
): Promise<StoredLease | undefined> {
  let broken: StoredLease | undefined;
  await changeRecord(location, (record) => {
    if (record.lease?.id !== id) checkFree(location, record);
    else broken = record.lease;
    return { ...record, lease: undefined };
  });
  return broken;
}

/** @returns undefined if the lease has expired. */
export function currentLease({ lease }: DeploymentRecord): StoredLease | undefined {
  return lease && lease.expiresAt > new Date() ? lease : undefined;
}

export function describeLease({ holder, command, since }: StoredLease): string {
  return oneLine(`drover ${command} by ${holder}, since ${formatTime(since)}`, 300);
}

function checkFree({ name }: RecordLocation, record: DeploymentRecord): void {
  const lease = currentLease(record);
  if (!lease) return;
  throw new LockedError(
    `${name} is locked for ${describeLease(lease)}`,
    `If that command has crashed, its lease ends at ${formatTime(lease.expiresAt)}. To break it now: drover unlock ${lease.id}`,
  );
}

function leaseLostError({ lease }: DeploymentRecord): LeaseError {
  const next = lease ? `, and is now held for ${describeLease(lease)}` : "";
  return new LeaseError(
    `this command has lost its lease on the deployment, which was broken or has expired${next}`,
  );
}

/**
 * On SIGINT or SIGTERM, runs `cleanUp` before the process exits. If the signal has another listener, such as the toolkit's,
 * that listener ends the command instead.
 */
function cleanUpOnSignal(cleanUp: () => Promise<void>): () => void {
  const stop = (): void => void process.off("SIGINT", listener).off("SIGTERM", listener);
  const listener = async (signal: NodeJS.Signals): Promise<void> => {
    if (process.listenerCount(signal) > 1) return;
    stop();
    await cleanUp();
    process.kill(process.pid, signal);
  };
  process.on("SIGINT", listener).on("SIGTERM", listener);
  return stop;
}
