import { isDeepStrictEqual } from "node:util";
import { again, finish, next } from "../../core/engine/engine.ts";
import { isRefusal, PortError } from "../../core/engine/ports/index.ts";
import { listConsumers, restartDelivery } from "./delivery.ts";
import { type Credential, type Kind, PlainText, type TextForm, type Value } from "./ports.ts";
import {
  hasCredential,
  makeCurrent,
  readStoredVersion,
  readVersion,
  validCredential,
} from "./secret.ts";
import type { Publishing, RotationResult, RotationStep } from "./step.ts";

/*
 * These two steps choose the credential that consumers have to use, the target, and store it as `record.current`. Every
 * pass checks that choice against the secret and the server. The later steps are the same for any target.
 */

/** Makes the new credential the target. */
export const promote: RotationStep = {
  name: "promote",
  async run(pass, kind) {
    const { id, minted, before, promotingAt, promotedAt } = pass.attempt;
    const held = await readCredentialInSecret(pass, kind, promotedAt);
    const isCurrent = isSame(held, minted);
    if (isCurrent && promotedAt) return next;
    if (held && !isCurrent && (promotedAt || !isSame(held, before))) {
      return pass.rollBack("somebody else has put another value into the secret meanwhile");
    }
    // A version that Secrets Manager does not show yet is not invalid.
    if (!promotedAt) await readStoredVersion(pass.rotation.secret, id, pass.ports.secrets);
    const target = isCurrent ? held : await validCredential(pass, kind, id);
    if (!target)
      return pass.rollBack(`${minted?.accessor} became invalid before the rotation finished`);
    if (!promotingAt) {
      await pass.saveAttempt({ promotingAt: pass.now, untouched: await listConsumers(pass) });
    }
    const waitReason = await publish(pass, kind, { ...minted, ...target }, "promotedAt");
    return waitReason ? pass.waitOrRollBack(waitReason) : next;
  },
};

/** Chooses the target of a rollback: a valid credential that an operator has stored, or else the old credential. */
export const restore: RotationStep = {
  name: "restore",
  async run(pass, kind) {
    const { id, minted, before, promotingAt, restoredAt, takenBack } = pass.attempt;
    const held = await readCredentialInSecret(pass, kind, restoredAt);
    const isNew = isSame(held, minted);
    if (isNew && (restoredAt || !promotingAt)) {
      return rollForward(pass, "somebody else has made the new one current, so it stays");
    }
    // No consumer can have read the new credential.
    if (!promotingAt) {
      if (held) pass.record = { ...pass.record, current: held };
      return next;
    }
    if (restoredAt && isSame(held, pass.record.current)) return next;
    const target =
      (!isNew && held) || (before && (await validCredential(pass, kind, before.version)));
    if (target) {
      const waitReason = await publish(pass, kind, target, "restoredAt");
      return waitReason ? again(5, waitReason) : next;
    }
    if (isNew || (await validCredential(pass, kind, id))) {
      const old =
        before && (await readVersion(pass.rotation.secret, before.version, pass.ports.secrets));
      const noOld = old ? "the old one is dead" : "there is no old one";
      await pass.saveAttempt({ isOldInvalid: true });
      return rollForward(pass, `${noOld}, so the new one stays`);
    }
    // Neither credential is valid. The scheduled check finds the invalid secret, and starts the next attempt.
    await pass.ports.secrets.dropPending(pass.rotation.secret, id);
    return finish("taken-back", takenBack?.why ?? "");
  },
};

/**
 * Reads the secret's valid credential. If the server is unavailable, a published target is assumed to be valid, so that its
 * delivery continues. Only the revocation needs proof.
 */
async function readCredentialInSecret(
  pass: Publishing,
  kind: Kind,
  publishedAt: Date | undefined,
): Promise<Credential | undefined> {
  const { current: target } = pass.record;
  const { current: version } = await pass.ports.secrets.versions(pass.rotation.secret);
  return validCredential(pass, kind).catch((error: unknown) => {
    const isUnavailable = error instanceof PortError && !isRefusal(error);
    if (isUnavailable && publishedAt && version === target?.version) return target;
    throw error;
  });
}

function isSame(one: Credential | undefined, other: Credential | undefined): boolean {
  return one !== undefined && one.accessor === other?.accessor;
}

/** Cancels a rollback. From here on, a failing consumer blocks the attempt instead of rolling it back. */
async function rollForward(pass: Publishing, reason: string): Promise<RotationResult> {
  const { takenBack, restoredAt, promotedAt, upTo, rejectedBy, ...attempt } = pass.attempt;
  const why = `${reason}, although ${takenBack?.why}`;
  // The same fault has blocked both the rotation and its rollback. The attempt ends here, so that it does not alternate
  // forever.
  if (attempt.rolledForward === why && promotedAt && !restoredAt) return finish("rotated", why);
  await pass.save({ attempt: { testedAt: pass.now, ...attempt, rolledForward: why } });
  return again(0, why);
}

/**
 * Has the servers use the target, and writes it to the secret and its mirrors.
 * @param milestone gets the time after the last write, and is stored together with the target.
 * @returns why the servers don't use the target yet.
 */
async function publish(
  pass: Publishing,
  kind: Kind,
  target: Credential,
  milestone: "promotedAt" | "restoredAt",
): Promise<string | undefined> {
  const { secret } = pass.rotation;
  const value = await readStoredVersion(secret, target.version, pass.ports.secrets);
  const waitReason = await kind.use?.(value);
  if (waitReason) return waitReason;
  const current = await makeCurrent(pass, target.version, value);
  // Mirrors that have fields get the accessor, which a plain secret can't hold.
  const lacksAccessor = kind.plainTokens && current instanceof PlainText;
  const fields = { ...current, ...(lacksAccessor && { accessor: target.accessor }) };
  await writeMirrors(pass, fields, await textFormOf(pass, kind, current));
  const isChange = !isSame(target, pass.record.current);
  const { attempt, failing } = isChange
    ? await restartDelivery(pass)
    : { ...pass.record, attempt: pass.attempt };
  const isRollback = pass.attempt.takenBack !== undefined;
  const renewal = isRollback && kind.isRenewed ? await kind.lookUp(target.accessor) : undefined;
  const unverified = { verifiedAt: undefined, targetRenewedAt: renewal?.renewedAt };
  await pass.save({
    current: target,
    attempt: { ...attempt, ...unverified, [milestone]: pass.now },
    failing,
    nothingSince: undefined,
    invalidSince: undefined,
  });
  pass.did(`made version ${target.version} current${isRollback ? " again" : ""}`);
  return undefined;
}

async function textFormOf(
  { rotation, attempt: { before }, ports }: Publishing,
  { plainTokens }: Kind,
  value: Value,
): Promise<TextForm> {
  if (!rotation.parameter) return {};
  const old = before && (await ports.secrets.value(rotation.secret, before.version));
  return {
    // A parameter can't be empty, so any other text is a placeholder.
    ...(plainTokens && { staysPlain: (text) => text === old?.token || plainTokens.test(text) }),
    ...(isDeepStrictEqual(value, old) && {
      isRestored: (former) => hasCredential(rotation, former, value),
    }),
  };
}

async function writeMirrors(pass: Publishing, value: Value, form: TextForm): Promise<void> {
  for (const mirror of pass.ports.mirrorsOf(pass.rotation)) {
    const { mirrored = [], takenBack } = pass.attempt;
    const wasWritten = mirrored.includes(mirror.name);
    try {
      await mirror.put(value, form);
    } catch (error) {
      // A rollback may skip a mirror that has refused every write, since it does not hold the new credential.
      if (takenBack && !wasWritten && isRefusal(error)) continue;
      throw error;
    }
    if (!wasWritten) await pass.saveAttempt({ mirrored: [...mirrored, mirror.name] });
  }
}
