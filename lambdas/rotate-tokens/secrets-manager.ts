import * as z from "zod";
import type { PublishedRotation, Rotation } from "../../core/contracts/config/rotation.ts";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import type { Kind, RotationPorts, Rotator } from "./ports.ts";
import { emptySecretMessage, readCurrentSecret } from "./secret.ts";
import { isReached, runRotationPass, type Until } from "./work.ts";

const LAST_STEP_FOR: Readonly<Record<SecretsManagerStep["Step"], Until>> = {
  createSecret: "mint",
  // There is nothing to set: the server already knows a credential that it has minted.
  setSecret: "mint",
  testSecret: "test",
  finishSecret: "promote",
};

/**
 * Runs one of the four steps that Secrets Manager requests; each may come twice. After the last step Drover continues by
 * itself: it delivers the new credential to the consumers and revokes the old one.
 * @throws when the step could not be done: Secrets Manager then retries.
 */
export async function runSecretsManagerStep(
  { Step, SecretId, ClientRequestToken }: SecretsManagerStep,
  { rotations, ports }: Rotator,
): Promise<void> {
  const rotation = rotations.find((each) => rotatesSecret(each, SecretId));
  if (!rotation) throw new Error(`SecretId: no rotation is configured for ${SecretId}`);
  const record = await ports.rotations.get(rotation.name);
  if (record?.last?.attempt === ClientRequestToken) {
    if (record.last.outcome === "rotated") return;
    throw new Error(`${rotation.name} was not rotated: ${record.last.why}`);
  }
  const attempt = record?.attempt?.id === ClientRequestToken ? record.attempt : undefined;
  const versions = attempt ? undefined : await ports.secrets.versions(rotation.secret);
  // Secrets Manager repeats a step of a rotation that has already finished.
  if (versions?.current === ClientRequestToken) return;
  if (!attempt && Step === "testSecret") return testCurrentValue(rotation, ports);
  if (!attempt && Step !== "createSecret") {
    throw new Error(`ClientRequestToken: ${rotation.name} has no such attempt under way`);
  }
  const mode = await ports.control.mode();
  if (!attempt && mode !== "act")
    throw new Error(`${rotation.name}: the mode is ${mode}, and Drover rotates only in mode act`);
  if (attempt?.promotedAt && !attempt.takenBack) return;
  const start = { kind: "start", by: "secrets-manager", attemptId: ClientRequestToken } as const;
  const { end, why } = await runRotationPass(rotation, start, ports, LAST_STEP_FOR[Step]);
  if (!end) throw new Error(why);
  if (!isReached(end)) throw new Error(`${rotation.name}: ${Step}: ${why}`);
}

/**
 * When a schedule is created, Secrets Manager asks to test a version that has no value, and deletes it again. So the
 * current value is tested.
 * @throws when it does not work.
 */
async function testCurrentValue(rotation: PublishedRotation, ports: RotationPorts): Promise<void> {
  const { name, secret } = rotation;
  const kind = ports.kindOf(rotation) as Kind;
  const { value } = await readCurrentSecret(secret, ports.secrets);
  if (!value) {
    if (kind.canCreateFirstCredential) return;
    throw new Error(`${name}: ${emptySecretMessage(secret)}`);
  }
  const result = await kind.test(value);
  if (!result.works)
    throw new Error(`${name}: the credential in secret ${secret} does not work: ${result.why}`);
}

/** Secrets Manager names a secret by its ARN, which ends in a hyphen and six random characters. */
function rotatesSecret(rotation: Rotation, arn: string): rotation is PublishedRotation {
  if (!("secret" in rotation)) return false;
  const { secret } = rotation;
  if (secret === arn) return true;
  const name = arn.split(":secret:")[1];
  return name !== undefined && name.slice(0, -7) === secret;
}

/** What Secrets Manager calls a rotation function with, four times a rotation. */
export const SecretsManagerStep = z.object({
  Step: z.enum(["createSecret", "setSecret", "testSecret", "finishSecret"]),
  /** The ARN of the secret. */
  SecretId: z.string().min(1),
  /** The id of the version that is to be made. */
  ClientRequestToken: AttemptId,
});
export type SecretsManagerStep = z.output<typeof SecretsManagerStep>;
