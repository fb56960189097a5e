import type { X509Certificate } from "node:crypto";
import * as z from "zod";
import {
  appRoleIn,
  clientCertificateIn,
  tokenIn,
} from "../../../core/clients/aws/secrets-manager.ts";
import { tryParseJson } from "../../../core/clients/stored-token.ts";
import type { AppRoleCredentials } from "../../../core/clients/vault/login.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import type { RotationName } from "../../../core/contracts/config/rotation.ts";
import type { TrustedCa, WatchedCredential } from "../../../core/contracts/config/watched.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import { aclTokenStatus } from "../kinds/acl-token.ts";
import { readOwnToken as readOwnConsulToken } from "../kinds/consul-token.ts";
import { readOwnToken as readOwnNomadToken } from "../kinds/nomad-token.ts";
import { certificateStatus, readCertificates } from "../kinds/vault-certificate.ts";
import { type Login, logIn, lookUpSecretId, secretIdStatus } from "../kinds/vault-secret-id.ts";
import type { Lifetime, Watched } from "../ports.ts";
import type { AclSession } from "./sessions.ts";

interface WatchAccess {
  readonly servers: WatchServers;
  readonly clock: Clock;
  /** The text of a secret as it is now. @throws {PortError} naming the secret. */
  text(secret: string): Promise<string>;
}

const TITLES: Readonly<Record<WatchedCredential["kind"], string>> = {
  "nomad-token": "token",
  "consul-token": "token",
  "vault-secret-id": "secret id",
  jwt: "JWT",
  "client-certificate": "client certificate",
};

export function createWatched(
  credential: WatchedCredential,
  { servers, clock, text }: WatchAccess,
): Watched {
  const { kind, secret, fields } = credential;
  const lifetime = createLifetimeReader(credential, servers, clock);
  const rotate = kind === "jwt" ? "" : ", or have it rotated: add it to rotate.of";
  return {
    name: fields[0],
    kind,
    secret,
    what: `the ${TITLES[kind]} in secret ${secret} (${fields.join(", ")})`,
    fix: `put a new one into the secret${rotate}`,
    look: async () => lifetime(await text(secret)),
  };
}

/**
 * Drover warns in the last third of a credential's lifetime, which for a CA can be years. With this cap on the lifetime, the
 * warning comes at most 90 days before expiry.
 */
const MAX_CA_LIFE_SECONDS = 3 * 90 * 86_400;

export function watchCa({ pem, fields }: TrustedCa): Watched {
  return {
    name: fields[0],
    kind: "ca",
    what: `a CA certificate in ${fields.join(", ")}`,
    fix: "add its replacement there and deploy; remove it when no server's certificate depends on it",
    async look() {
      const first = firstToExpire(pem);
      if (!first)
        throw new PortError("configuration", "invalid", "the value is not a PEM certificate");
      const { lifeSeconds = 0, ...status } = certificateStatus(first);
      return { ...status, lifeSeconds: Math.min(lifeSeconds, MAX_CA_LIFE_SECONDS) };
    },
  };
}

/** The servers on which a watched credential looks itself up. Methods throw a `PortError`. */
export interface WatchServers {
  nomad(): Promise<Pick<AclSession, "as">>;
  consul(): Promise<Pick<AclSession, "as">>;
  /** @param rotation a rotation that names its own Vault. @default the Vault of the section `vault` */
  vault(rotation?: RotationName): Promise<Pick<VaultSession, "as">>;
}

/** Returns a function that reads a credential's lifetime, given the text of its secret: see `Watched.look`. */
function createLifetimeReader(
  credential: WatchedCredential,
  servers: WatchServers,
  clock: Clock,
): (text: string) => Promise<Lifetime | undefined> {
  const { kind, secret } = credential;
  switch (kind) {
    case "nomad-token":
    case "consul-token":
      return async (text) => {
        const value = { token: tokenIn(text, secret) };
        const token =
          kind === "nomad-token"
            ? await readOwnNomadToken(await servers.nomad(), value)
            : await readOwnConsulToken(await servers.consul(), value);
        return token && aclTokenStatus(token);
      };
    case "vault-secret-id": {
      const { mount, rotation } = credential;
      return withInvalidLoginBackoff(clock, async (text) =>
        readOwnSecretId(await servers.vault(rotation), mount, appRoleIn(text, secret)),
      );
    }
    case "jwt":
      return async (text) => jwtLifetime(tokenIn(text, secret)) ?? throwUnreadable(secret, "a JWT");
    case "client-certificate":
      return async (text) => {
        const first = firstToExpire(clientCertificateIn(text, secret).certificate);
        if (first) return certificateStatus(first);
        return throwUnreadable(secret, "a certificate in PEM in its field certificate");
      };
  }
}

function throwUnreadable(secret: string, want: string): never {
  throw new PortError("secrets-manager", "invalid", `secret ${secret} must hold ${want}`);
}

/**
 * The certificate of a chain that expires first, since the others are useless without it.
 * @returns undefined when the text has no certificate, or an unparsable one.
 */
function firstToExpire(pem: string): X509Certificate | undefined {
  try {
    const chain = readCertificates(pem);
    return chain.toSorted((a, b) => a.validToDate.getTime() - b.validToDate.getTime())[0];
  } catch {
    return undefined;
  }
}

const Seconds = z.number().transform((seconds) => new Date(seconds * 1_000));
const Claims = z.object({ iat: Seconds, nbf: Seconds, exp: Seconds }).partial();

/** A JWT's lifetime according to its claims, which need no verification here; undefined when the JWT can't be parsed. */
function jwtLifetime(jwt: string): Lifetime | undefined {
  const [, payload = ""] = jwt.split(".");
  const claims = Claims.safeParse(tryParseJson(Buffer.from(payload, "base64url").toString()));
  if (!claims.success) return undefined;
  const { iat, nbf, exp } = claims.data;
  const createdAt = iat ?? nbf;
  return { ...(createdAt && { createdAt }), ...(exp && { expiresAt: exp }) };
}

const INVALID_LOGIN_BACKOFF_SECONDS = 3_600;

/**
 * Retries an invalid secret id only once an hour: after five refused logins, Vault locks the AppRole role for everybody.
 * @param readLifetime is given the text of the secret.
 */
function withInvalidLoginBackoff(
  clock: Clock,
  readLifetime: (text: string) => Promise<Lifetime | undefined>,
): (text: string) => Promise<Lifetime | undefined> {
  let backoff: { readonly text: string; readonly until: number } | undefined;
  return async (text) => {
    const now = clock.now().getTime();
    if (backoff?.text === text && now < backoff.until) return undefined;
    const found = await readLifetime(text);
    backoff = found ? undefined : { text, until: now + INVALID_LOGIN_BACKOFF_SECONDS * 1_000 };
    return found;
  };
}

/**
 * Logs in with a secret id and looks it up, which the role's policy has to allow. The login's token is revoked afterwards.
 * @param mount the mount path of the AppRole auth method.
 * @returns undefined when Vault refuses the login: the secret id is no longer valid.
 * @throws {PortError} of system `vault` when Vault is unreachable, or denies the lookup or the revocation.
 */
export async function readOwnSecretId(
  session: Pick<VaultSession, "as">,
  mount: string,
  credentials: AppRoleCredentials,
): Promise<Lifetime | undefined> {
  const auth = await logIn(session, mount, credentials);
  if (!auth) return undefined;
  const [found] = await Promise.allSettled([lookUp(session, mount, auth, credentials.secretId)]);
  const refusal = await revokeLogin(session, auth);
  if (found.status === "rejected") throw found.reason;
  if (refusal) throw refusal;
  return found.value;
}

async function lookUp(
  session: Pick<VaultSession, "as">,
  mount: string,
  { client_token, metadata }: Login,
  secretId: string,
): Promise<Lifetime> {
  const path = `/v1/auth/${mount}/role/${metadata.role_name}`;
  const found = await lookUpSecretId(session.as(client_token), path, secretId);
  if (found) return secretIdStatus(found);
  // The login worked a moment ago, so it consumed the secret id's last use, or the secret id has just expired.
  const text = `POST ${path}/secret-id/lookup: Vault no longer knows the secret id`;
  throw new PortError("vault", "unavailable", text);
}

/**
 * Revokes the token of a login. A batch token can't be revoked; it expires.
 * @returns the refusal if the token may not revoke itself, since every check would then leak a token.
 */
async function revokeLogin(
  session: Pick<VaultSession, "as">,
  { client_token, token_type }: Login,
): Promise<PortError | undefined> {
  if (token_type === "batch") return undefined;
  const call = { method: "POST", path: "/v1/auth/token/revoke-self", repeatable: true } as const;
  try {
    await session.as(client_token).send(call);
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    if (error.kind === "denied") return error;
  }
  return undefined;
}
