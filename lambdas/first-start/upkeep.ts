import { hash } from "node:crypto";
import type { Difference } from "../../core/contracts/stored/first-start.ts";
import { redact } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { FirstStartPorts, Part, Settings, Start, VaultServer } from "./ports.ts";
import { checkRareSecrets } from "./rare-secrets.ts";
import unrecorded from "./unrecorded.json" with { type: "json" };

/*
 * The record stores a fingerprint of every value that Drover has written to a field of a part. Drover updates a field only if
 * it still has one of those values; any other value is an operator's edit. Earlier values count too, because a restore brings
 * them back.
 */

type Fingerprints = Readonly<Record<string, readonly string[]>>;

/**
 * Fingerprints of the values written by releases that did not record any. Fields that depend on the configuration have
 * none.
 */
const UNRECORDED: Readonly<Record<string, Fingerprints>> = unrecorded;
const MAX_FINGERPRINTS = 20;

/** The parts that are kept up to date, by product. An error aborts only that product's list. */
const LISTS: Readonly<Record<string, (pass: Start) => Promise<readonly Part[]>>> = {
  Nomad: ({ ports }) => ports.nomad.parts(),
  Consul: async ({ ports: { consul } }) => [...(await consul.parts()), ...consul.partsForJobs()],
  Vault: vaultParts,
};

/** The interval between comparisons. Each comparison adds entries to Vault's audit log. */
const COMPARE_SECONDS = 300;
/** The time of the last comparison. Kept only in memory, so that a newly deployed function compares at once. */
const COMPARED_AT = new WeakMap<FirstStartPorts, Date>();

/**
 * Updates a bootstrapped cluster's parts to this version of Drover, and records the differences that it must leave alone.
 * @param furtherUpkeep further upkeep that runs at the same interval, after Drover's own policies.
 */
export async function keepUpToDate(
  pass: Start,
  furtherUpkeep: (pass: Start) => Promise<void>,
): Promise<void> {
  const { ports, record, now } = pass;
  const last = COMPARED_AT.get(ports);
  const isSettled = record.differences?.every(({ state }) => state !== "failed");
  if (isSettled && last && secondsBetween(last, now) < COMPARE_SECONDS) return;
  if ((await ports.control.mode()) !== "act") return;
  const differences: Difference[] = [];
  for (const [title, list] of Object.entries(LISTS)) {
    try {
      for (const part of await list(pass)) differences.push(...(await apply(part, pass)));
    } catch (error) {
      if (!(error instanceof PortError)) throw error;
      const reason = `can't keep the policies and roles in ${title} up to date: ${error.message}`;
      differences.push({ name: title, state: "failed", reason: redact(reason) });
    }
  }
  differences.push(...(await checkRareSecrets(pass)));
  journalNewDifferences(differences, record.differences, pass);
  await furtherUpkeep(pass);
  // `drover history --follow` ends when it sees the journal line of the wait. Clearing `waiting` writes that line again
  // after the new lines.
  pass.record = {
    ...pass.record,
    differences,
    ...(pass.lines.length > 0 && { waiting: undefined }),
  };
  COMPARED_AT.set(ports, now);
}

/** Journals the differences that the previous comparison did not find. */
export function journalNewDifferences(
  differences: readonly Difference[],
  before: readonly Difference[] | undefined,
  pass: Start,
): void {
  for (const { name, state, reason } of differences) {
    if (!before?.some((each) => each.name === name && each.state === state)) pass.saw(reason);
  }
}

/** @throws {PortError} like `activeVault`. */
export async function vaultParts(pass: Start): Promise<readonly Part[]> {
  const { active, rootToken } = await activeVault(pass);
  return active.parts(rootToken);
}

/**
 * @throws {PortError} if no server is active, or if the active server may be a foreign Vault, which must not get the root
 *   token.
 */
export async function activeVault({
  ports,
  names,
  record,
}: Start): Promise<{ readonly active: VaultServer; readonly rootToken: string }> {
  const { rootToken } = (await ports.secrets.read(names.vaultKeys)) ?? {};
  const [active, other] = (await ports.vault.servers()).filter(({ isActive }) => isActive);
  const notNow = (why: string) => new PortError("vault", "unavailable", why);
  if (!rootToken) throw notNow(`secret ${names.vaultKeys} has no rootToken`);
  if (!active) throw notNow("no Vault server is active yet");
  if (other) throw notNow(`Vault is active at both ${active.address} and ${other.address}`);
  if (record.wasVaultEmpty && !record.restoring) {
    throw notNow(
      "Vault was empty (uninitialised), so Drover stopped configuring it. If its data is back, repeat the set-up (drover docs first-start repeat-the-set-up); otherwise restore it (drover docs backup restore)",
    );
  }
  return { active, rootToken };
}

/**
 * Creates a part, or updates the fields that nobody has edited.
 * @param recreate whether it is created again if somebody has deleted it.
 * @returns the remaining differences from the desired state.
 */
export async function apply(
  part: Part,
  pass: Start,
  recreate = part.isRequired,
): Promise<readonly Difference[]> {
  const { name, wanted = {}, sufficient = {} } = part;
  const known = pass.record.written?.[name] ?? UNRECORDED[name];
  const stored = (await part.read()) || undefined;
  const found = stored && part.repoint && mayBeInherited(pass) ? part.repoint(stored) : stored;
  const isRepointed = fingerprint(found) !== fingerprint(stored);
  if (!found && known && !recreate) {
    return [{ name, state: "deleted", reason: `${name} was deleted: Drover does not recreate it` }];
  }
  const differing = Object.keys(wanted).filter(
    (field) => found && fingerprint(found[field]) !== fingerprint(wanted[field]),
  );
  const edited = differing.filter((field) => !known || !isOurs(found?.[field], known[field]));
  const ours = Object.fromEntries(
    Object.entries(wanted).filter(([field]) => !edited.includes(field)),
  );
  if (!found || isRepointed || differing.length > edited.length) {
    await part.write({ ...found, ...ours }, Boolean(found));
    pass.did(found ? `updated ${name}` : (part.journalMessage ?? `created ${name}`));
  }
  // Drover does not adopt an existing part of the same name that someone else created with other values.
  if (known || edited.length === 0) {
    const written = {
      ...pass.record.written,
      [name]: withValues(withValues(known, edited.length > 0 ? {} : sufficient), ours),
    };
    pass.record = { ...pass.record, written };
  }
  if (edited.length === 0) return [];
  const text = `${name} was edited (${edited.join(", ")})`;
  return edited.every((field) => isOurs(sufficient[field] ?? wanted[field], known?.[field]))
    ? [{ name, state: "edited", reason: `${text}: Drover keeps the edit` }]
    : [
        {
          name,
          state: "outdated",
          reason: `${text}, so Drover can't apply an update that it needs`,
        },
      ];
}

/** Whether the servers have just got snapshots that may be a former deployment's, whose fingerprints the record lacks. */
function mayBeInherited({ record, isRebuilt }: Start): boolean {
  return record.restoring !== undefined && (isRebuilt || !record.completedAt);
}

/** Whether Drover wrote this value. A field that Drover has never written counts as Drover's while it is empty. */
function isOurs(value: unknown, known: readonly string[] | undefined): boolean {
  if (known) return known.includes(fingerprint(value));
  return !value || (typeof value === "object" && Object.keys(value).length === 0);
}

function withValues(known: Fingerprints | undefined, values: Settings): Fingerprints {
  const fields = Object.entries(values).map(([field, value]) => {
    const all = new Set(known?.[field]).add(fingerprint(value));
    return [field, [...all].slice(-MAX_FINGERPRINTS)];
  });
  return { ...known, ...Object.fromEntries(fields) };
}

/** Ignores key order and blank lines. Records store the result, so the algorithm must not change. */
export function fingerprint(value: unknown): string {
  const text = JSON.stringify(value ?? null, (_key, each: unknown) => {
    if (typeof each === "string") return each.trim().replace(/\s*\n/g, "\n");
    if (!each || typeof each !== "object" || Array.isArray(each)) return each;
    return Object.fromEntries(Object.entries(each).sort(([a], [b]) => (a < b ? -1 : 1)));
  });
  return hash("sha256", text).slice(0, 12);
}
