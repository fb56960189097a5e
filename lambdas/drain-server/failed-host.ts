import { PRODUCTS, TITLES } from "../../core/contracts/stored/snapshots.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { again, next } from "../../core/engine/engine.ts";
import { PERSIST_BEFORE_ACTING, type StepResult } from "../../core/nodes/pass.ts";
import { onlyServer, type Server } from "../../core/servers/quorum.ts";
import type { ServerPass } from "../../core/servers/state.ts";
import { noteServerFaults } from "../../core/servers/state.ts";
import { quorumOf } from "../../core/servers/steps.ts";
import { describeFailedStatusCheck } from "./diagnose.ts";
import { checkCircuitBreaker } from "./heal.ts";
import { isProtectedByOwner } from "./protection.ts";

const POLL_SECONDS = 30;
/** How long to wait for the failed host to recover. A recovery loses no data, whereas a restore does. */
const TOLERANCE_SECONDS = 600;
/**
 * After a longer gap between two checks, the failure counts as new, and the disk is saved again. The server may have
 * run during the gap, and an earlier disk snapshot would lack those writes.
 */
const UNWATCHED_SECONDS = 600;
/**
 * The maximum age of the raft snapshots at the time of the failure. Restoring older snapshots loses too much data for
 * Drover to decide alone.
 */
const MAX_SNAPSHOT_AGE_SECONDS = 3_600;

/**
 * If the host of a single-server cluster has failed, snapshots the disk and terminates the instance. No replacement can join
 * the failed server, and Auto Scaling keeps the instance until a replacement has joined. Once the instance is gone,
 * first-start restores the raft snapshots.
 */
export async function replaceFailedHost(pass: ServerPass): Promise<StepResult> {
  const { instanceId, ports, now } = pass;
  const server = onlyServer(quorumOf(pass));
  const why = server?.instanceId === instanceId && (await findFailure(pass, server));
  const stored = pass.healing.hostFailure;
  if (!why) {
    if (stored) noteServerFaults(pass, { hostFailure: undefined });
    return next;
  }
  const isWatched = secondsBetween(stored?.seenAt ?? now, now) < UNWATCHED_SECONDS;
  const known = isWatched ? stored : undefined;
  const since = known?.since ?? now;
  noteServerFaults(pass, { hostFailure: { ...known, since, seenAt: now } });
  if (secondsBetween(since, now) < TOLERANCE_SECONDS)
    return again(
      POLL_SECONDS,
      `${why}; Drover gives the only server ${TOLERANCE_SECONDS / 60} min to recover`,
    );
  const obstacle =
    ((await isProtectedByOwner(pass, server))
      ? "it is protected from scale-in (without the protection, Drover terminates it and restores the last snapshots)"
      : undefined) ??
    (await checkRecentSnapshots(pass, since)) ??
    (await checkCircuitBreaker(pass));
  if (obstacle) return again(POLL_SECONDS, `${why}; the server is not replaced while ${obstacle}`);
  if (!known?.savedAs) return saveDisk(pass, since);
  await pass.act(
    "terminated the instance, so that its replacement can restore the raft snapshots",
    () => ports.servers.terminate(instanceId),
  );
  return again(2, "EC2 has not terminated the instance yet");
}

/** EC2 and the server's agents must both show the failure. A stopped instance has no address, and is left to its operator. */
async function findFailure(
  { ports }: ServerPass,
  { instanceId, address, agents }: Server,
): Promise<string | undefined> {
  if (!address || Object.values(agents).includes("works")) return undefined;
  const status = await ports.compute.status(instanceId);
  return status && describeFailedStatusCheck(status);
}

async function checkRecentSnapshots(
  { ports }: ServerPass,
  failedAt: Date,
): Promise<string | undefined> {
  for (const product of PRODUCTS) {
    const snapshot = await ports.servers.newestSnapshot(product);
    if (!snapshot) return `there is no snapshot of ${TITLES[product]}`;
    if (secondsBetween(snapshot.at, failedAt) > MAX_SNAPSHOT_AGE_SECONDS)
      return `the newest snapshot of ${TITLES[product]} is too old to restore automatically (from ${formatTime(snapshot.at)})`;
  }
  return undefined;
}

/**
 * The disk holds the only copy of the latest writes, so its EBS snapshot never expires. The key lets a later pass find a
 * snapshot that a crashed pass started.
 */
async function saveDisk(pass: ServerPass, since: Date): Promise<StepResult> {
  const { instanceId, ports } = pass;
  const key = `failed-host/${instanceId}/${since.toISOString()}`;
  const found = await ports.snapshots.find(key);
  if (found.length === 0) {
    await pass.act("started a snapshot of the instance's disk", () =>
      ports.snapshots.create(instanceId, key).then(() => "done"),
    );
  }
  const idsIn = (state: string) => found.flatMap((each) => (each.state === state ? each.id : []));
  const [failed] = idsIn("error");
  if (failed)
    return again(POLL_SECONDS, `the server's disk can't be saved: snapshot ${failed} has failed`);
  if (found.length === 0 || idsIn("pending").length > 0)
    return again(POLL_SECONDS, "the snapshot of the server's disk is not complete");
  noteServerFaults(pass, { hostFailure: { since, seenAt: pass.now, savedAs: idsIn("completed") } });
  return again(1, PERSIST_BEFORE_ACTING);
}
