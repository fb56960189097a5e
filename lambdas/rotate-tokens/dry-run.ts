import { isPublished, type Rotation } from "../../core/contracts/config/rotation.ts";
import {
  type AttemptId,
  rotationRequestRefusal,
} from "../../core/contracts/stored/rotation-item.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { permissionSourceFor } from "./mint.ts";
import {
  type ClusterManagedKey,
  type Kind,
  newRecord,
  PlainText,
  type Review,
  type RotationPorts,
  type Value,
} from "./ports.ts";
import { emptySecretMessage, readCurrentSecret } from "./secret.ts";
import { type Publishing, Rotating } from "./step.ts";

/** Of the function's 30 s, this leaves enough to write the journal. */
const CHECK_SECONDS = 20;

/**
 * Changes nothing, and logs in the journal what a rotation would do, or why it would fail.
 * @param request the id of the request, which the line with the verdict gets.
 */
export async function dryRun(
  rotation: Rotation,
  ports: RotationPorts,
  request?: AttemptId,
): Promise<void> {
  const { name, kind } = rotation;
  const record = (await ports.rotations.get(name)) ?? newRecord(name, kind);
  const pass = new Rotating(rotation, record, ports, "observe");
  pass.begin("rehearse");
  const why = await ports.within(describeSteps(pass), CHECK_SECONDS).catch((error: unknown) => {
    if (error instanceof PortError) return error.message;
    throw error;
  });
  const refusal = rotationRequestRefusal(record, await ports.control.mode(), pass.now);
  if (refusal) pass.saw(`a request would be refused now: ${refusal}`);
  if (why) pass.saw(`the rotation would fail: ${why}`, CODES.dryRunBlocked, { why });
  const lines = pass.journal.map((line, index, { length }) =>
    index === length - 1 ? { ...line, attempt: request } : line,
  );
  // A batch is not atomic, and readers take any of its lines for the end. So a failure is stored first.
  if (why) await ports.journal.write(lines.splice(-1));
  await ports.journal.write(lines);
}

/** @returns why the rotation would fail. */
async function describeSteps(pass: Rotating): Promise<string | undefined> {
  const { ports, rotation } = pass;
  if (!isPublished(rotation)) {
    const { id, createdAt } = await (ports.kindOf(rotation) as ClusterManagedKey).newest();
    pass.saw(`key ${id} is in use since ${formatTime(createdAt)}`);
    pass.would("requested a new key");
    return undefined;
  }
  const { secret, graceSeconds } = rotation;
  const kind = ports.kindOf(rotation) as Kind;
  const { version, value } = await readCurrentSecret(secret, ports.secrets);
  if (!value && !kind.canCreateFirstCredential) return emptySecretMessage(secret);
  const status = value && (await kind.identify(value));
  if (!value) pass.saw(`secret ${secret} holds nothing yet`);
  else if (!status) pass.saw(`the credential in secret ${secret} is not valid`);
  else pass.saw(`version ${version} of secret ${secret} is ${status.accessor}, which is valid`);
  const before = await permissionSourceFor(pass as Publishing, kind, value ?? {});
  await kind.checkMint?.(before, Boolean(status ?? (value && pass.record.current?.accessor)));
  const { refusal, notes } = await preview(kind, status && value);
  for (const note of notes) pass.saw(note);
  if (refusal) return refusal;
  if (value instanceof PlainText) {
    const form = kind.plainTokens ? "stays so" : "becomes JSON: its readers have to accept that";
    pass.saw(`secret ${secret} is plain text, and ${form}`);
  }
  pass.would(`created a new credential, tested it and made it current in secret ${secret}`);
  for (const mirror of ports.mirrorsOf(rotation)) {
    await mirror.check();
    pass.would(`written it to ${mirror.name}`);
  }
  for (const consumers of ports.consumersOf(rotation)) {
    const names = (await consumers.members()).join(", ") || "no machine (none is in service)";
    pass.would(`had ${consumers.what} on ${names}`);
  }
  if (kind.issuing) {
    const names = kind.issuing.certificates.map(({ name }) => name).join(", ");
    const rotated = names && `, and after the next rotation of ${names}`;
    pass.would(`made it the default issuer once Drover itself trusts it${rotated}`);
  }
  if (status) pass.would(`revoked ${status.accessor} ${graceSeconds} s after that`);
  return undefined;
}

async function preview(kind: Kind, old: Value | undefined): Promise<Review> {
  if (kind.preview) return kind.preview(old);
  if (!old) return { notes: [] };
  const result = await kind.test(old);
  return {
    notes: [result.works ? "the credential works" : `the credential does not work: ${result.why}`],
  };
}
