import {
  GetSecretValueCommand,
  type GetSecretValueResponse,
  type SecretsManagerClient,
} from "@aws-sdk/client-secrets-manager";
import * as z from "zod";
import { type Clock, PortError } from "../../engine/ports/index.ts";
import { TtlCache } from "../cache.ts";
import { findToken, tryParseJson } from "../stored-token.ts";
import type { AppRoleCredentials } from "../vault/login.ts";
import { isNamed, toRedactedPortError } from "./sdk.ts";

const SYSTEM = "secrets-manager";
const CACHE_TTL_SECONDS = 300;

/** A secret in Secrets Manager. No error contains its value. */
interface Secret {
  /** The text, cached for five minutes. @throws {PortError} naming the secret. */
  text(): Promise<string>;
  /** Bypasses the cache. Use this when the cached value was rejected. */
  refresh(): Promise<string>;
}

export function createSecret(client: SecretsManagerClient, id: string, clock: Clock): Secret {
  const values = new TtlCache(clock, CACHE_TTL_SECONDS, (name) => fetchText(client, name));
  return { text: () => values.get(id), refresh: () => values.refresh(id) };
}

/**
 * The token in a secret's text, in any form that `findToken` reads.
 * @param id names the secret in errors.
 * @throws {PortError} `invalid`.
 */
export function tokenIn(text: string, id: string): string {
  const token = findToken(text);
  if (token) return token;
  const want =
    'a token as text, the output of acl token create, or JSON such as {"token":"…"}, but its value is malformed';
  throw new PortError(SYSTEM, "invalid", `secret ${id} must hold ${want}`);
}

/** The current text of a secret. @throws {PortError} naming the secret, but not its value. */
export async function fetchText(client: SecretsManagerClient, id: string): Promise<string> {
  const answer = await client
    .send(new GetSecretValueCommand({ SecretId: id }))
    .catch((cause: unknown) => {
      throw secretError(id, "secretsmanager:GetSecretValue", cause);
    });
  return stringOf(answer, id);
}

/** @throws {PortError} `invalid` for a binary secret. */
export function stringOf({ SecretString }: GetSecretValueResponse, id: string): string {
  if (SecretString !== undefined) return SecretString;
  throw new PortError(SYSTEM, "invalid", `secret ${id} is binary; it must hold text`);
}

/** Wraps the error of a call about a secret. The message names the secret and never contains its value. */
export function secretError(id: string, action: string, cause: unknown): PortError {
  if (isNamed(cause, "ResourceNotFoundException")) {
    const text = `${action}: there is no secret ${id}, or no such version or value of it: create it, or correct its name in the configuration`;
    return new PortError(SYSTEM, "invalid", text, { cause });
  }
  if (isScheduledForDeletion(cause)) {
    const text = `secret ${id} is scheduled for deletion: ${deletedSecretFix(id)}`;
    return new PortError(SYSTEM, "invalid", text, { cause });
  }
  const error = toRedactedPortError(SYSTEM, action, cause);
  const text = `secret ${id}: ${error.message}`;
  return new PortError(SYSTEM, error.kind, text, { cause: error.cause });
}

/** Whether an error of the SDK says that the secret is scheduled for deletion. */
export function isScheduledForDeletion(error: unknown): boolean {
  return isNamed(error, "InvalidRequestException") && /(for deletion|was deleted)/.test(`${error}`);
}

/** The advice for a secret that is scheduled for deletion. For up to 30 days it can be neither read nor created again. */
export function deletedSecretFix(id: string): string {
  return `run "aws secretsmanager restore-secret --secret-id ${id}", or, to discard its value, delete-secret with --force-delete-without-recovery`;
}

const AppRole = z.object({ roleId: z.string().min(1), secretId: z.string().min(1) });
const ClientCertificate = z.object({
  certificate: z.string().min(1),
  privateKey: z.string().min(1),
});

/**
 * The AppRole credentials in a secret's text.
 * @param id names the secret in the error.
 * @throws {PortError} `invalid`.
 */
export function appRoleIn(text: string, id: string): AppRoleCredentials {
  return jsonIn(AppRole, text, id, '{"roleId":"…","secretId":"…"}');
}

/** A client certificate and its key. @param id names the secret in the error. @throws {PortError} `invalid`. */
export function clientCertificateIn(text: string, id: string): z.infer<typeof ClientCertificate> {
  return jsonIn(ClientCertificate, text, id, '{"certificate":"…","privateKey":"…"} in PEM');
}

/**
 * Parses the JSON in a secret's text. Unlike the parser's own error, this function's error does not quote the text.
 * @param id names the secret in the error.
 * @param expected what the secret must hold, as an example.
 * @throws {PortError} `invalid`.
 */
export function jsonIn<T extends z.ZodType>(
  schema: T,
  text: string,
  id: string,
  expected: string,
): z.output<T> {
  const parsed = schema.safeParse(tryParseJson(text));
  if (parsed.success) return parsed.data;
  const message = `secret ${id} must hold JSON ${expected}`;
  throw new PortError("secrets-manager", "invalid", message);
}
