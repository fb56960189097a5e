import { METRICS } from "../../core/contracts/names.ts";
import { MAX_READ_LAG_SECONDS } from "../../core/contracts/util/time.ts";
import { type Again, again, next } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import {
  credentialOf,
  type Kind,
  type Minted,
  PlainText,
  type TestResult,
  type Value,
} from "./ports.ts";
import {
  emptySecretMessage,
  type Held,
  readCurrentSecret,
  readStoredVersion,
  userFields,
  validCredential,
} from "./secret.ts";
import type { Publishing, RotationStep } from "./step.ts";

/**
 * Identifies the credential that consumers use, before a new one is created: the old credential is revoked at the end, and the
 * new one gets its permissions. For kinds that need no old credential, the secret may be empty.
 */
export const identifyCurrent: RotationStep = {
  name: "know-current",
  async run(pass, kind) {
    const { attempt, rotation } = pass;
    if (attempt.before) return next;
    const { version, value } = await ensureCurrentVersion(pass, kind);
    const status = value && (await kind.identify(value));
    if (status) {
      await kind.saveGrants?.(value);
      const before = credentialOf(version, status);
      await pass.save({
        current: before,
        attempt: { ...attempt, before },
        nothingSince: undefined,
      });
      return next;
    }
    pass.saw(
      value
        ? `the credential in secret ${rotation.secret} is already invalid`
        : `secret ${rotation.secret} holds nothing yet: Drover creates its first value`,
    );
    const accessor = (value && pass.record.current?.accessor) ?? "";
    await pass.saveAttempt({ before: { version, accessor } });
    return next;
  },
};

/**
 * Reads the secret. A secret without a current version gets an empty one: otherwise Secrets Manager would make the new
 * credential current as soon as it is stored, before it is tested.
 * @throws {PortError} `invalid` when the secret is empty and the kind needs an old credential.
 */
async function ensureCurrentVersion(
  { rotation: { secret }, ports: { secrets } }: Publishing,
  kind: Kind,
): Promise<Held & { readonly version: string }> {
  const { version, value } = await readCurrentSecret(secret, secrets);
  if (!value && !kind.canCreateFirstCredential) {
    throw new PortError("secrets-manager", "invalid", emptySecretMessage(secret));
  }
  if (version) return { version, value };
  await secrets.putNothing(secret);
  // An operator may have put a value into it at the same time.
  const after = await readCurrentSecret(secret, secrets);
  if (after.version) return { ...after, version: after.version };
  const text = `secret ${secret}: no version is current yet`;
  throw new PortError("secrets-manager", "unavailable", text);
}

/**
 * The most mints (tries to create the credential) in one attempt. Each may leave a version of the secret, or an orphaned
 * credential that has to be searched for.
 */
const MAX_MINTS = 15;
/**
 * The backoff after a failed mint doubles, up to ten minutes. All retries together take less than two hours. The first pause lets a
 * version show whose write got no answer, or its credential would be revoked as never stored.
 */
const PAUSE_SECONDS = MAX_READ_LAG_SECONDS;
const MAX_PAUSE_SECONDS = 600;
const POLL_SECONDS = 20;

/**
 * Creates the new credential and stores it as the secret's pending version. The record counts each mint before it begins. So
 * after a crash, the next pass searches for the lost credential, revokes it and creates another.
 */
export const mint: RotationStep = {
  name: "mint",
  async run(pass, kind) {
    const { attempt, rotation, ports, record } = pass;
    if (attempt.minted) return next;
    const stored =
      attempt.mints > 0 ? await ports.secrets.value(rotation.secret, attempt.id) : undefined;
    const known = stored && (await kind.identify(stored));
    // The server does not know the stored value. If Drover generated that value, it may just not be registered yet. If the
    // server generated it, it has expired or was revoked.
    if (stored && !known && !kind.generateValue)
      return pass.rollBack("the new credential has expired or was revoked");
    if (attempt.mints >= MAX_MINTS) {
      return pass.rollBack(`creating or storing a new credential failed ${MAX_MINTS} times`);
    }
    const pause = known ? 0 : secondsToNextMint(pass);
    if (pause > 0) {
      ports.metrics.count(METRICS.rotationHeldUp);
      return again(Math.min(pause, POLL_SECONDS), record.waiting?.why ?? "");
    }
    const found = known ?? (await mintAndStore(pass, kind, stored));
    await pass.saveAttempt({ minted: credentialOf(attempt.id, found) });
    pass.did(`created a new credential, ${found.accessor}, and stored it as version ${attempt.id}`);
    return next;
  },
};

function secondsToNextMint({ attempt, waitingSince, now }: Publishing): number {
  if (!waitingSince) return 0;
  let pauses = 0;
  for (let n = 0; n < attempt.mints; n++) {
    pauses += Math.min(MAX_PAUSE_SECONDS, PAUSE_SECONDS * 2 ** n);
  }
  return pauses - (now.getTime() - waitingSince.getTime()) / 1_000;
}

/** @param stored the value that an earlier pass has generated and stored. */
async function mintAndStore(
  pass: Publishing,
  kind: Kind,
  stored: Value | undefined,
): Promise<Minted> {
  const { rotation, ports, attempt } = pass;
  // A generated value is stored before it is registered, so it can't get lost.
  if (!kind.generateValue && attempt.mints > 0) await revokeUnstoredCredentials(pass, kind);
  const { value: currentValue = {} } = await readCurrentSecret(rotation.secret, ports.secrets);
  const generated = stored ?? (await kind.generateValue?.(attempt.id));
  const others = userFields(rotation, currentValue);
  const staysPlain = kind.plainTokens && currentValue instanceof PlainText;
  const store = (value: Value) =>
    ports.secrets.putPending(
      rotation.secret,
      attempt.id,
      staysPlain && value.token ? new PlainText(value.token) : { ...others, ...value },
    );
  const issuer = kind.issuing && { formerIssuer: (await kind.issuing.current()) ?? "" };
  await pass.saveAttempt({ mints: attempt.mints + 1, ...issuer });
  if (generated && !stored) await store(generated);
  const wasValid = Boolean(attempt.before?.accessor);
  const minted = await kind.mint(
    attempt.id,
    await permissionSourceFor(pass, kind, currentValue),
    generated,
    wasValid,
  );
  if (!generated) await store(minted.value);
  return minted;
}

/**
 * The value whose permissions the new credential gets: the secret's current value or, if that is invalid, the last version that
 * the record knows.
 */
export async function permissionSourceFor(
  { record: { current }, rotation: { secret }, ports: { secrets } }: Publishing,
  kind: Kind,
  currentValue: Value,
): Promise<Value> {
  if (kind.canCreateFirstCredential || !current || (await kind.identify(currentValue)))
    return currentValue;
  return (await secrets.value(secret, current.version)) ?? currentValue;
}

/** Revokes the credentials that were created for the attempt and never stored. @param keptAccessor the accessor to keep. */
export async function revokeUnstoredCredentials(
  pass: Publishing,
  kind: Kind,
  keptAccessor?: string,
): Promise<void> {
  for (const accessor of await kind.madeFor(pass.attempt.id)) {
    if (accessor === keptAccessor) continue;
    await kind.revoke(accessor);
    pass.did(`revoked ${accessor}, which was created but never stored`);
  }
}

/** How long a failed test is retried, since a server may not know the new credential yet. */
const TEST_RETRY_SECONDS = 60;

/** Tests the new credential with a real call, before any consumer gets it. */
export const testNew: RotationStep = {
  name: "test",
  async run(pass, kind) {
    const { attempt, waitingSince } = pass;
    if (attempt.testedAt) return next;
    const value = await pendingValue(pass);
    const waitReason = await kind.distribute?.(value);
    if (waitReason) return pass.waitOrRollBack(waitReason);
    const result = await runTest(pass, kind, value);
    if (!result.works) {
      return pass.hasElapsed(waitingSince, TEST_RETRY_SECONDS)
        ? pass.rollBack(`the new credential does not work: ${result.why}`)
        : again(5, `the new credential does not work yet: ${result.why}`);
    }
    const wait = await cleanUpTests(pass, kind);
    if (wait) return wait;
    const refusal = await reviewReplacement(pass, kind);
    // The new credential has passed, so the backoff won't delay the replacement of an old one that becomes invalid.
    if (refusal) return pass.rollBack(refusal, { testedAt: pass.now });
    await pass.saveAttempt({ testedAt: pass.now });
    pass.saw("the new credential works");
    return next;
  },
};

/** Notes what consumers lose with the old credential. @returns why it must not be replaced. */
async function reviewReplacement(pass: Publishing, kind: Kind): Promise<string | undefined> {
  const { before, minted } = pass.attempt;
  if (!kind.review || !before?.accessor || !minted) return undefined;
  const { refusal, notes } = await kind.review(before.accessor, minted.accessor);
  for (const note of notes) pass.saw(note);
  if (!refusal || (await validCredential(pass, kind, before.version))) return refusal;
  // The secret holds an invalid value, which is always replaced. `before` names the credential that it held earlier.
  await pass.saveAttempt({ before: { ...before, accessor: "" } });
  pass.saw(`${before.accessor} is no longer in the secret, and is not revoked`);
  return undefined;
}

export function pendingValue({ attempt, rotation, ports }: Publishing): Promise<Value> {
  return readStoredVersion(rotation.secret, attempt.id, ports.secrets);
}

/** How long a server may keep working on a request after its caller has disconnected. This is Vault's own limit. */
const MAX_REQUEST_SECONDS = 90;

/** Tests the new credential. If a crash during the test could leak a login, the test's start is stored first. */
async function runTest(pass: Publishing, kind: Kind, value: Value): Promise<TestResult> {
  if (!kind.endTests) return kind.test(value);
  const { brokenTestAt } = pass.attempt;
  await pass.saveAttempt({ brokenTestAt: pass.now });
  const result = await kind.test(value);
  await pass.saveAttempt({ brokenTestAt });
  return result;
}

/**
 * Revokes the logins that a crashed test has leaked. That has to happen before consumers use the new credential, since their
 * logins look the same.
 */
async function cleanUpTests(pass: Publishing, kind: Kind): Promise<Again | undefined> {
  const { attempt, rotation, ports } = pass;
  const { brokenTestAt } = attempt;
  if (!brokenTestAt) return undefined;
  if (!pass.hasElapsed(brokenTestAt, MAX_REQUEST_SECONDS)) {
    const left = MAX_REQUEST_SECONDS - (pass.now.getTime() - brokenTestAt.getTime()) / 1_000;
    return again(
      left,
      "a test of the new credential was interrupted, and may still be running on the server",
    );
  }
  const { current } = await ports.secrets.versions(rotation.secret);
  // If an operator has already made the new version current, consumers may have logged in with it.
  if (current !== attempt.id) await kind.endTests?.(attempt.id);
  return undefined;
}
