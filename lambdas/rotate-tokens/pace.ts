import { hasFailed, isCommandRunning } from "./deliveries.ts";
import type { Attempt, Consumers, Delivery, RotationRecord } from "./ports.ts";
import type { Publishing } from "./step.ts";

const BATCH_SIZE = 25;
/** Parameter Store allows three writes a second per account. */
const PARAMETER_BATCH_SIZE = 5;

/** The state of a group of consumers. */
interface Group {
  readonly members: readonly string[];
  readonly queue: readonly Delivery[];
  readonly deliveries: readonly Delivery[];
}

/**
 * Chooses the queued deliveries to send now. Consumers whose last reload failed go first, and the healthy ones wait while such
 * a failure may be caused by the credential.
 */
export async function nextBatch(
  pass: Publishing,
  { pace }: Consumers,
  group: Group,
): Promise<Delivery[]> {
  const { queue, deliveries } = group;
  if (pace === "batches") return queue.slice(0, BATCH_SIZE);
  if (pace === "small-batches") return queue.slice(0, PARAMETER_BATCH_SIZE);
  const isBusy = deliveries.some(({ result }) => !result);
  if (pace === "one-by-one") return isBusy || queue.length === 0 ? [] : nextRestart(pass, group);
  // The remaining pace is `one-first`: one canary, then batches.
  const failing = stillFailing(pass.record, group);
  const retries = queue.filter(({ nodeId }) => failing.includes(nodeId));
  if (retries.length > 0) return retries.slice(0, BATCH_SIZE);
  if (failing.some((id) => stopsReloads(id, pass.attempt))) return [];
  const hasCanaryPassed = deliveries.some(({ result }) => result === "success");
  if (hasCanaryPassed) return queue.slice(0, BATCH_SIZE);
  return isBusy ? [] : queue.slice(0, 1);
}

/**
 * Whether a consumer's failure stops the reloads of the others. A failure halts the rollout, except if the consumer also
 * fails with the old credential, or the old one is already invalid.
 */
export function stopsReloads(nodeId: string, { rejectedBy, isOldInvalid }: Attempt): boolean {
  return !isOldInvalid && !rejectedBy?.includes(nodeId);
}

/** Only one machine may be down at a time, even if several rotations restart the same group. */
async function nextRestart({ ports, record }: Publishing, group: Group): Promise<Delivery[]> {
  const others = (await ports.rotations.list()).filter(({ name }) => name !== record.name);
  const busyElsewhere = others
    .flatMap(({ attempt }) => attempt?.told ?? [])
    .filter(
      (each) => group.members.includes(each.nodeId) && (hasFailed(each) || isCommandRunning(each)),
    )
    .map(({ nodeId }) => nodeId);
  const down = [
    ...[record, ...others].flatMap((each) => stillFailing(each, group)),
    ...busyElsewhere,
  ];
  return group.queue.filter(({ nodeId }) => down.length === 0 || down.includes(nodeId)).slice(0, 1);
}

/** A consumer counts as failing, across targets and attempts, until it confirms a delivery or leaves its group. */
export function stillFailing(
  { failing = [], attempt }: RotationRecord,
  { members, deliveries }: Omit<Group, "queue">,
): string[] {
  const failed = [...(attempt?.told ?? []), ...deliveries]
    .filter(hasFailed)
    .map(({ nodeId }) => nodeId);
  const hasConfirmed = (id: string): boolean =>
    deliveries.some(({ nodeId, result }) => nodeId === id && result === "success");
  return [...new Set([...failing, ...failed])].filter(
    (id) => members.includes(id) && !hasConfirmed(id),
  );
}
