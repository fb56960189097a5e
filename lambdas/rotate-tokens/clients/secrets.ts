import {
  DescribeSecretCommand,
  GetSecretValueCommand,
  PutSecretValueCommand,
  type SecretsManagerClient,
  UpdateSecretVersionStageCommand,
} from "@aws-sdk/client-secrets-manager";
import * as z from "zod";
import { isNamed } from "../../../core/clients/aws/sdk.ts";
import { secretError, stringOf } from "../../../core/clients/aws/secrets-manager.ts";
import { findToken, tryParseJson } from "../../../core/clients/stored-token.ts";
import { isRefusal, PortError } from "../../../core/engine/ports/index.ts";
import { PlainText, type SecretVersions, type Value, type Versions } from "../ports.ts";

const SYSTEM = "secrets-manager";
const CURRENT = "AWSCURRENT";
const PENDING = "AWSPENDING";

/** Id and label of the empty placeholder version. The fixed id makes its creation idempotent. */
const PLACEHOLDER_VERSION = "d0000000-0000-4000-8000-000000000000";
const PLACEHOLDER_LABEL = "DROVERNOTHING";

/**
 * The versions of secrets in Secrets Manager. No error ever contains a value.
 *
 * Secrets Manager never deletes a version with a staging label. It moves AWSPREVIOUS to the formerly current version, which
 * therefore stays readable until a third version becomes current. A version that is neither current, previous nor pending has
 * no label: Secrets Manager keeps it for at least a day, and deletes it once the secret has more than a hundred versions.
 * `value` then returns undefined, and the credential has to be revoked by its accessor.
 */
export function createSecretVersions(client: SecretsManagerClient): SecretVersions {
  async function versions(secret: string): Promise<Versions> {
    const { VersionIdsToStages = {} } = await call(secret, "secretsmanager:DescribeSecret", () =>
      client.send(new DescribeSecretCommand({ SecretId: secret })),
    );
    const withLabel = (label: string) =>
      Object.entries(VersionIdsToStages).find(([, labels]) => labels.includes(label))?.[0];
    return { current: withLabel(CURRENT), pending: withLabel(PENDING) };
  }

  async function moveLabel(
    SecretId: string,
    VersionStage: string,
    { from, to }: { readonly from?: string | undefined; readonly to?: string },
  ): Promise<void> {
    const input = { SecretId, VersionStage, RemoveFromVersionId: from, MoveToVersionId: to };
    const command = new UpdateSecretVersionStageCommand(input);
    await call(SecretId, "secretsmanager:UpdateSecretVersionStage", () => client.send(command));
  }

  /** Reads no labels first: a late answer could hide this one, and a label that stays blocks Secrets Manager's next rotation. */
  async function dropPending(secret: string, version: string): Promise<void> {
    await moveLabel(secret, PENDING, { from: version }).catch(async (error: unknown) => {
      // Secrets Manager refuses to take a label off a version that does not have it.
      if (!isRefusal(error) || (await versions(secret)).pending === version) throw error;
    });
  }

  return {
    versions,
    dropPending,
    async value(secret, version) {
      const command = new GetSecretValueCommand({ SecretId: secret, VersionId: version });
      const text = await client.send(command).then(
        (answer) => stringOf(answer, secret),
        (cause: unknown) => {
          // When Secrets Manager starts a rotation, it makes a version without a value.
          if (isNamed(cause, "ResourceNotFoundException")) return undefined;
          throw toSecretError(secret, "secretsmanager:GetSecretValue", cause);
        },
      );
      return text === undefined ? undefined : readValue(text, secret);
    },
    async putNothing(secret) {
      const command = new PutSecretValueCommand({
        SecretId: secret,
        ClientRequestToken: PLACEHOLDER_VERSION,
        SecretString: writeValue({}),
        VersionStages: [PLACEHOLDER_LABEL],
      });
      await call(secret, "secretsmanager:PutSecretValue", () => client.send(command));
      // The first version becomes current automatically, unless a pending version exists. The move names no version to take the
      // label from, so it fails if another version has become current meanwhile.
      const { current } = await versions(secret);
      if (!current) await moveLabel(secret, CURRENT, { to: PLACEHOLDER_VERSION });
    },
    async putPending(secret, version, value) {
      const command = new PutSecretValueCommand({
        SecretId: secret,
        ClientRequestToken: version,
        SecretString: writeValue(value),
        VersionStages: [PENDING],
      });
      await call(secret, "secretsmanager:PutSecretValue", () => client.send(command));
    },
    async promote(secret, version) {
      const { current } = await versions(secret);
      if (current !== version) await moveLabel(secret, CURRENT, { from: current, to: version });
      await dropPending(secret, version);
    },
  };
}

async function call<T>(secret: string, action: string, send: () => Promise<T>): Promise<T> {
  return send().catch((cause: unknown) => {
    throw toSecretError(secret, action, cause);
  });
}

function toSecretError(secret: string, action: string, cause: unknown): PortError {
  if (!isNamed(cause, "ResourceExistsException")) return secretError(secret, action, cause);
  const text = `${action}: the new version of secret ${secret} already exists with another value`;
  return new PortError(SYSTEM, "invalid", text, { cause });
}

const Fields = z.record(z.string(), z.string());

/** Errors never quote the text. */
function readValue(text: string, secret: string): Value {
  const value = parseValue(text);
  if (value) return value;
  const want = "plain text, or a JSON object with only string values";
  throw new PortError(SYSTEM, "invalid", `secret ${secret} must hold ${want}`);
}

/**
 * Parses the fields of a JSON object; plain text and the output of `acl token create` become the field `token`.
 * @returns undefined for any other text.
 */
export function parseValue(text: string): Value | undefined {
  const trimmed = text.trim();
  if (trimmed === "") return {};
  const token = findToken(trimmed);
  if (!trimmed.startsWith("{")) return new PlainText(token ?? trimmed);
  const json = tryParseJson(trimmed);
  if (token && !("token" in Object(json))) return { token };
  return Fields.safeParse(json).data;
}

function writeValue(value: Value): string {
  return value instanceof PlainText ? value.token : JSON.stringify(value);
}
