import {
  isPublished,
  type PublishedRotation,
  type Rotation,
} from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds, MAX_CLOCK_SKEW_SECONDS } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { Kind, RotationPorts, RotationRecord } from "./ports.ts";
import { readCurrentSecret } from "./secret.ts";
import { type Publishing, Rotating } from "./step.ts";

const DAY_MILLISECONDS = 86_400_000;
/** The time limit of a search, within the function's timeout of 30 s. A Vault with many thousands of tokens can exceed it. */
const SEARCH_SECONDS = 25;
/** Limits the record's size. Further orphans are found the next day. */
const MAX_ORPHANS = 50;

/** Whether a day has passed since the last search for orphans. */
export function isSearchDue({ attempt, unreferenced }: RotationRecord, now: Date): boolean {
  const foundAt = unreferenced?.foundAt.getTime() ?? 0;
  return !attempt && foundAt + DAY_MILLISECONDS <= now.getTime();
}

/**
 * Revokes orphans: credentials that were created for a rotation, and are neither current nor part of an attempt. They arise
 * when a server answers a mint too late, or an operator overwrites the secret during an attempt. An orphan is revoked only if
 * two daily searches have found it, and nobody has renewed it in between.
 */
export async function removeOrphans(rotation: Rotation, ports: RotationPorts): Promise<void> {
  const record = await ports.rotations.get(rotation.name);
  const isDue = record && isSearchDue(record, ports.clock.now());
  if (!isDue || !isPublished(rotation) || (await ports.control.mode()) !== "act") return;
  const pass = new Rotating(rotation, record, ports, "act");
  pass.begin("remove-orphans");
  const accessors = await searchAndRevoke(pass).catch((error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    ports.metrics.count(METRICS.rotationUndone);
    pass.saw(`can't search for orphaned credentials: ${error.message}`);
    // No retry before tomorrow, since a search puts much load on the server.
    return record.unreferenced?.accessors ?? [];
  });
  await ports.journal.write(pass.journal);
  const unreferenced = { foundAt: pass.now, accessors: accessors.slice(0, MAX_ORPHANS) };
  // If an attempt has begun meanwhile, this write fails and the search is repeated after it.
  await ports.rotations.put({ ...record, unreferenced });
}

/** Searches for orphans, and revokes those that the previous search also found. @returns the orphans that stay valid. */
async function searchAndRevoke(pass: Publishing): Promise<readonly string[]> {
  const { ports, rotation, record } = pass;
  const { unreferenced: before } = record;
  const kind = ports.kindOf(rotation) as Kind;
  const found = await ports.within(findOrphans(pass, kind), SEARCH_SECONDS);
  if (!found) return before?.accessors ?? [];
  const stillValid: string[] = [];
  const since = addSeconds(before?.foundAt ?? pass.now, -MAX_CLOCK_SKEW_SECONDS);
  for (const accessor of found) {
    const status = before?.accessors.includes(accessor) && (await kind.lookUp(accessor));
    if (!before || !status) {
      stillValid.push(accessor);
    } else if (status.renewedAt && status.renewedAt > since) {
      stillValid.push(accessor);
      ports.metrics.count(METRICS.rotationStillUsed);
      pass.saw(`${accessor} is orphaned, but is not revoked because somebody still renews it`);
    } else {
      await kind.revoke(accessor);
      pass.did(`revoked ${accessor}, which has been orphaned for a day`);
    }
  }
  return stillValid;
}

/** @returns undefined when Drover can't tell which credential is in use. */
async function findOrphans(
  { ports, rotation }: Publishing,
  kind: Kind,
): Promise<readonly string[] | undefined> {
  const { value } = await readCurrentSecret(rotation.secret, ports.secrets);
  const current = value && (await kind.identify(value));
  if (!current) return undefined;
  const made = await kind.madeFor();
  // If an operator has stored the current value, Drover has not delivered it, so consumers may still hold the previous
  // credential.
  if (!made.includes(current.accessor) && !kind.issuing && hasConsumersOrMirrors(rotation, ports))
    return undefined;
  return made.filter((accessor) => accessor !== current.accessor);
}

function hasConsumersOrMirrors(
  rotation: PublishedRotation,
  { consumersOf, mirrorsOf }: RotationPorts,
): boolean {
  return consumersOf(rotation).length > 0 || mirrorsOf(rotation).length > 0;
}
