import { isPublished, type Rotation } from "../../core/contracts/config/rotation.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { type ClusterManagedKey, type Kind, newRecord, type RotationPorts } from "./ports.ts";
import { emptySecretMessage, readCurrentSecret } from "./secret.ts";
import { Rotating } from "./step.ts";

/** Checks everything that a rotation needs, changes nothing, and logs in the journal what the rotation would do. */
export async function dryRun(rotation: Rotation, ports: RotationPorts): Promise<void> {
  const { name, kind } = rotation;
  const record = (await ports.rotations.get(name)) ?? newRecord(name, kind);
  const pass = new Rotating(rotation, record, ports, "observe");
  pass.begin("rehearse");
  await describeSteps(pass);
  const { attempt } = record;
  if (attempt)
    pass.saw(`attempt ${attempt.id} is under way: no other attempt can start until it ends`);
  await ports.journal.write(pass.journal);
}

async function describeSteps(pass: Rotating): Promise<void> {
  const { ports, rotation } = pass;
  if (!isPublished(rotation)) {
    const { id, createdAt } = await (ports.kindOf(rotation) as ClusterManagedKey).newest();
    pass.saw(`key ${id} is in use since ${formatTime(createdAt)}`);
    return pass.would("requested a new key");
  }
  const { secret, graceSeconds } = rotation;
  const kind = ports.kindOf(rotation) as Kind;
  const { version, value } = await readCurrentSecret(secret, ports.secrets);
  if (!value && !kind.canCreateFirstCredential) return pass.saw(emptySecretMessage(secret));
  const status = value && (await kind.identify(value));
  if (!value) pass.saw(`secret ${secret} holds nothing yet`);
  else if (!status) pass.saw(`the credential in secret ${secret} is not valid`);
  else pass.saw(`version ${version} of secret ${secret} is ${status.accessor}, which is valid`);
  if (value) {
    const result = await kind.test(value);
    pass.saw(result.works ? "the credential works" : `the credential does not work: ${result.why}`);
  }
  pass.would(`created a new credential, tested it and made it current in secret ${secret}`);
  for (const mirror of ports.mirrorsOf(rotation)) pass.would(`written it to ${mirror.name}`);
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
}
