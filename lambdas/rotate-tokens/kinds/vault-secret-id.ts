import { randomBytes } from "node:crypto";
import * as z from "zod";
import { type ApiCall, type ApiHttp, Time } from "../../../core/clients/http/api.ts";
import {
  filterAsync,
  listKeys,
  RoleIdReading,
  secretIdCall,
  tokenCall,
  WrappingReading,
} from "../../../core/clients/vault/index.ts";
import type { AppRoleCredentials } from "../../../core/clients/vault/login.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import type { Rotation } from "../../../core/contracts/config/rotation.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import { testCredential } from "../clients/sessions.ts";
import {
  type CredentialStatus,
  credentialStatus,
  describeShortLifetime,
  type Kind,
  type Value,
} from "../ports.ts";
import {
  isMadeFor,
  type Maker,
  metadataFor,
  revokeToken,
  TokenReading,
  tokensMadeFor,
} from "./vault-token.ts";

interface VaultSecretIdOptions {
  readonly session: VaultSession;
  readonly rotation: Extract<Rotation, { kind: "vault-secret-id" }>;
  /** The deployment's name. */
  readonly deployment: string;
}

const SECRET_BYTES = 32;

/**
 * Secret ids of an AppRole role, of which several can be valid at once. Drover generates each one, so that it is stored before
 * Vault knows it. Destroying a secret id does not revoke the tokens of earlier logins.
 */
export function vaultSecretIdKind(options: VaultSecretIdOptions): Kind {
  const { session, rotation, deployment } = options;
  const { http } = session;
  const { mount, role, ttlSeconds } = rotation;
  const maker: Maker = { deployment, rotation: rotation.name };
  const rolePath = `/v1/auth/${mount}/role/${role}`;

  function noRole({ method, path }: ApiCall): PortError {
    const text = `${method} ${path}: there is no AppRole role ${role} under ${mount}`;
    return new PortError("vault", "invalid", `${text}: create it, or correct the rotation`);
  }

  async function readRoleId(): Promise<string> {
    const call = { method: "GET", path: `${rolePath}/role-id` } as const;
    const found = await http.read(call, RoleIdReading);
    if (!found) throw noRole(call);
    return found.value.data.role_id;
  }

  function checkRole(before: Value, roleId: string): void {
    if (!before.roleId || before.roleId === roleId) return;
    const text = `the secret is for another AppRole role than ${role} under ${mount}`;
    throw new PortError("vault", "invalid", `${text}: correct the rotation, or the secret`);
  }

  const bySecret = (secretId: string) => lookUpSecretId(http, rolePath, secretId);
  const byAccessor = async (accessor: string) =>
    (await http.read(secretIdCall(rolePath, "lookup", accessor), SecretIdReading))?.value.data;

  return {
    canCreateFirstCredential: true,
    isRenewed: false,

    checkMint: async (before) => checkRole(before, await readRoleId()),

    async generateValue() {
      return { roleId: await readRoleId(), secretId: randomBytes(SECRET_BYTES).toString("hex") };
    },

    // Repeatable: a secret id that is registered already was made by an earlier try.
    async mint(attempt, before, generated = {}) {
      const { roleId, secretId } = partsOf(generated);
      checkRole(before, roleId);
      const body = {
        secret_id: secretId,
        metadata: JSON.stringify(metadataFor(maker, attempt)),
        ...(ttlSeconds !== undefined && { ttl: `${ttlSeconds}s` }),
      };
      const path = `${rolePath}/custom-secret-id`;
      const call: ApiCall = { method: "POST", path, body, secrets: [secretId], repeatable: true };
      if (!(await http.send(call))) throw noRole(call);
      const made = await bySecret(secretId);
      if (!made)
        throw new PortError(
          "vault",
          "unavailable",
          `POST ${path}: Vault accepted the new secret id, but a lookup does not find it`,
        );
      const status = secretIdStatus(made);
      return { ...status, value: { roleId, secretId, accessor: status.accessor } };
    },

    async madeFor(attempt) {
      const all = await listKeys(http, `${rolePath}/secret-id/`);
      return filterAsync(all, async (each) =>
        isMadeFor(maker, attempt, (await byAccessor(each))?.metadata),
      );
    },

    async identify(value) {
      const found = await bySecret(partsOf(value).secretId);
      return found && secretIdStatus(found);
    },

    async lookUp(accessor) {
      const found = await byAccessor(accessor);
      return found && secretIdStatus(found);
    },

    async test(value) {
      const parts = partsOf(value);
      const found = await bySecret(parts.secretId);
      if (!found) return { works: false, why: "Vault does not know the secret id" };
      // With limited uses, the test itself would consume a login.
      if (found.secret_id_num_uses > 0) {
        const why = `auth/${mount}/role/${role}: the secret id has a limited number of uses`;
        return { works: false, why: `${why}: set secret_id_num_uses to 0` };
      }
      const short = describeShortLifetime(rotation, secretIdStatus(found).lifeSeconds);
      if (short) {
        const fix = `raise secret_id_ttl of auth/${mount}/role/${role} and the mount's max_lease_ttl`;
        return { works: false, why: `${short}: ${fix}` };
      }
      let accessor = "";
      const result = await testCredential(async () => {
        const login = await logIn(session, mount, parts);
        if (!login) return `POST /v1/auth/${mount}/login: Vault says invalid role or secret id`;
        accessor = login.accessor;
        return undefined;
      });
      if (accessor) await revokeToken(http, accessor);
      return result;
    },

    // The token of a login has the metadata of its secret id.
    async endTests(attempt) {
      for (const accessor of await tokensMadeFor(session, maker, attempt)) {
        await revokeToken(http, accessor);
      }
    },

    async revoke(accessor) {
      await http.send(secretIdCall(rolePath, "destroy", accessor));
    },
  };
}

const LoginReading = z.object({
  auth: z.object({
    client_token: z.string().min(1),
    /** A batch token has no accessor, and can't be revoked. */
    accessor: z.string().default(""),
    token_type: z.string().optional(),
    metadata: z.object({ role_name: z.string().min(1) }),
  }),
});
export type Login = z.infer<typeof LoginReading>["auth"];

/** Logs in with a secret id. @returns undefined when the secret id is not valid. */
export async function logIn(
  session: Pick<VaultSession, "as">,
  mount: string,
  { roleId, secretId }: AppRoleCredentials,
): Promise<Login | undefined> {
  const path = `/v1/auth/${mount}/login`;
  const body = { role_id: roleId, secret_id: secretId };
  const call = { method: "POST", path, body, secrets: [secretId] } as const;
  return (await session.as(undefined).read(call, LoginReading))?.value.auth;
}

/** @throws {PortError} `invalid` when the role id or the secret id is missing. */
export function partsOf({ roleId, secretId }: Value): AppRoleCredentials {
  if (roleId && secretId) return { roleId, secretId };
  const missing = roleId ? "secretId" : "roleId";
  const text = `the secret has no field ${missing}: put roleId and secretId into it`;
  throw new PortError("vault", "invalid", text);
}

/** Looks up a secret id; undefined when it is not valid. @param rolePath `/v1/auth/<mount>/role/<role>` */
export async function lookUpSecretId(
  http: ApiHttp,
  rolePath: string,
  secretId: string,
): Promise<LookedUpSecretId | undefined> {
  const path = `${rolePath}/secret-id/lookup`;
  const body = { secret_id: secretId };
  const call = { method: "POST", path, body, secrets: [secretId], repeatable: true } as const;
  return (await http.read(call, SecretIdReading))?.value.data;
}

const SecretIdReading = z.object({
  data: z.object({
    creation_time: Time,
    /** In the year 1 when it never expires. */
    expiration_time: Time,
    metadata: z.record(z.string(), z.string()).nullable(),
    secret_id_accessor: z.string().min(1),
    /** The remaining logins; 0 means unlimited. */
    secret_id_num_uses: z.number(),
  }),
});
type LookedUpSecretId = z.infer<typeof SecretIdReading>["data"];

export function secretIdStatus(secretId: LookedUpSecretId): CredentialStatus {
  const { secret_id_accessor, creation_time, expiration_time } = secretId;
  return credentialStatus(secret_id_accessor, creation_time, expiration_time);
}

/** A wrapped response of Vault, which can be opened (unwrapped) once. */
export interface Wrapping {
  /** The single-use token that opens the wrapping. */
  readonly token: string;
  /** For checking whether the wrapping was opened. It can't open the wrapping. */
  readonly accessor: string;
  /** The API path that created the wrapping, as a lookup of its token reports it. */
  readonly creationPath: string;
}

export type Wrappings = ReturnType<typeof vaultWrappings>;

const WRAP = { method: "POST", path: "/v1/sys/wrapping/wrap" } as const;

/**
 * Response wrapping through `sys/wrapping/wrap`. Wrapping tokens are orphans, so they outlive the login that created them.
 * `lookup-accessor` finds a wrapping token until it is used, and does not consume it. Methods throw a `PortError` that never
 * contains the wrapped data.
 */
export function vaultWrappings({ http }: Pick<VaultSession, "http">) {
  return {
    /**
     * Safe to retry: each call creates another wrapping, and unused wrappings expire.
     * @param content what `sys/wrapping/unwrap` will return under `data`.
     */
    async wrap(content: Readonly<Record<string, string>>, ttlSeconds: number): Promise<Wrapping> {
      const found = await http.read(
        {
          ...WRAP,
          body: content,
          headers: { "X-Vault-Wrap-TTL": `${ttlSeconds}s` },
          secrets: Object.values(content),
          repeatable: true,
        },
        WrappingReading,
      );
      if (!found)
        throw new PortError(
          "vault",
          "invalid",
          `POST ${WRAP.path}: Vault returned no wrapping token`,
        );
      const { token, accessor, creation_path: creationPath } = found.value.wrap_info;
      return { token, accessor, creationPath };
    },
    /** False when the wrapping was opened or has expired. */
    async isUnopened(accessor: string): Promise<boolean> {
      return (await http.read(tokenCall("lookup", accessor), TokenReading)) !== undefined;
    },
  };
}
