import {
  isPublished,
  type PublishedRotation,
  type Rotation,
} from "../../core/contracts/config/rotation.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { isLeased, LeaseLost, leased } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { describe, isUnsent } from "./deliveries.ts";
import type { Attempt, Consumers, RotationPorts, RotationRecord } from "./ports.ts";
import { deliverRound } from "./round.ts";
import { readCurrentSecret } from "./secret.ts";
import { type Publishing, Rotating } from "./step.ts";

/** The consumers of a rotation that get wrappings: machines that start between rotations need one, too. */
function machinesWithWrappings(rotation: Rotation, ports: RotationPorts): Consumers | undefined {
  if (!isPublished(rotation)) return undefined;
  return ports.consumersOf(rotation).find(({ name }) => name === "wrapped");
}

/** Whether `deliverWrappings` has to deliver the wrappings. Once an attempt changes the secret, its own steps deliver them. */
export function mustDeliverWrappings(
  rotation: Rotation,
  attempt: Attempt | undefined,
  ports: RotationPorts,
): boolean {
  const isChanging = attempt?.promotingAt !== undefined || attempt?.takenBack !== undefined;
  return !isChanging && machinesWithWrappings(rotation, ports) !== undefined;
}

/**
 * Gives wrappings to machines that have started since the last rotation, and deletes those of machines that are gone. Does
 * nothing while another invocation holds the lease: the next scheduled check requests the delivery again.
 */
export async function deliverWrappings(rotation: Rotation, ports: RotationPorts): Promise<void> {
  const wrapped = machinesWithWrappings(rotation, ports);
  const stored = await ports.rotations.get(rotation.name);
  if (!isPublished(rotation) || !wrapped || !stored) return;
  const isFree =
    mustDeliverWrappings(rotation, stored.attempt, ports) && !isLeased(stored, ports.clock.now());
  if (!isFree || (await ports.control.mode()) !== "act") return;
  if (await areAllOpened(rotation, wrapped, stored, ports)) return;
  const record = await ports.rotations.put(leased(stored, ports));
  if (!record) return;
  const pass = new Rotating(rotation, record, ports, "act");
  pass.begin("deliver");
  let hasMore = false;
  try {
    hasMore = await giveWrappings(pass, wrapped);
  } catch (error) {
    if (error instanceof LeaseLost) return;
    if (!(error instanceof PortError)) throw error;
    ports.metrics.count(METRICS.rotationUndone);
    pass.saw(`can't deliver the current credential: ${error.message}`);
  } finally {
    await ports.rotations.put({ ...pass.record, lease: undefined, tick: stored.tick });
    await ports.journal.write(pass.journal);
  }
  if (hasMore) await ports.queue.send({ rotation: rotation.name, ask: { kind: "deliver" } }, 0);
}

/** Whether every machine has opened a wrapping of the current version, and no other machine has one. */
async function areAllOpened(
  { secret }: PublishedRotation,
  wrapped: Consumers,
  { delivered }: RotationRecord,
  { secrets }: RotationPorts,
): Promise<boolean> {
  const { current } = await secrets.versions(secret);
  if (!delivered || delivered.version !== current || delivered.what !== wrapped.what) return false;
  const members = await wrapped.members();
  const has = (id: NodeId) =>
    delivered.told.some(({ nodeId, result }) => nodeId === id && result === "success");
  return members.length === delivered.told.length && members.every(has);
}

async function giveWrappings(pass: Publishing, wrapped: Consumers): Promise<boolean> {
  const { version, value } = await readCurrentSecret(pass.rotation.secret, pass.ports.secrets);
  if (!version || !value) return false;
  const { deliveries, hasMore } = await deliverRound(pass, wrapped, { version, value });
  const unreached = deliveries.filter(isUnsent);
  if (unreached.length > 0) {
    pass.ports.metrics.count(METRICS.rotationUndone);
    pass.saw(`can't deliver the current credential: ${describe(unreached, "got no wrapping")}`);
  }
  const gone = deliveries.filter(({ result }) => result === "gone");
  if (gone.length === 0) return hasMore;
  await Promise.all(gone.map(({ nodeId }) => wrapped.forget?.(NodeId.parse(nodeId))));
  const others = deliveries.filter((each) => !gone.includes(each));
  await pass.save({ delivered: { version, what: wrapped.what, told: others } });
  return hasMore;
}
