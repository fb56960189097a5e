import * as z from "zod";
import { type ApiHttp, Time } from "../../../core/clients/http/api.ts";
import { filterAsync, listKeys, tokenCall } from "../../../core/clients/vault/index.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import type { RotationName } from "../../../core/contracts/config/rotation.ts";
import type { AttemptId } from "../../../core/contracts/stored/rotation-item.ts";
import { addSeconds } from "../../../core/contracts/util/time.ts";
import { type Clock, isRefusal, PortError } from "../../../core/engine/ports/index.ts";
import { testCredential } from "../clients/sessions.ts";
import {
  type CredentialStatus,
  credentialStatus,
  type Kind,
  type Review,
  type Value,
} from "../ports.ts";
import { tokenOf } from "./acl-token.ts";
import {
  compareTokens,
  defectOf,
  describeShortGrace,
  expectedToken,
  type Role,
  RoleReading,
  type Token,
  type TokenRotation,
} from "./vault-token-rules.ts";

export interface VaultTokenOptions {
  readonly session: VaultSession;
  readonly rotation: TokenRotation;
  /** The deployment's name. */
  readonly deployment: string;
  readonly clock: Clock;
}

const MintReading = z.object({
  auth: z.object({
    client_token: z.string().min(1),
    accessor: z.string(),
    lease_duration: z.number(),
  }),
});

const CapabilitiesReading = z.object({ data: z.record(z.string(), z.array(z.string())) });

const NO_ROLE = "the role does not exist: create it";

/** Service and batch tokens of Vault and OpenBao. */
const TOKEN_PATTERN = /^(hv)?[sb]\.\S+$/;

const LOOKUP_SELF = { method: "GET", path: "/v1/auth/token/lookup-self" } as const;

/**
 * Periodic service tokens, created through an orphan token role.
 *
 * Drover checks a token's validity with its own login, by `auth/token/lookup` and `lookup-accessor`: Vault answers "bad token"
 * and "invalid accessor" only for invalid tokens. `lookup-self` with the token itself proves nothing: OpenBao returns the same
 * 403 "permission denied" for an invalid token, for a token bound to other addresses than Drover's, and for a token whose
 * entity is disabled (`fetchACLTokenEntryAndEntity` in internal/vault/request_handling.go).
 */
export function vaultTokenKind(options: VaultTokenOptions): Kind {
  const { session, rotation, deployment, clock } = options;
  const { http } = session;
  const { role, policies = [], testPath } = rotation;
  const maker: Maker = { deployment, rotation: rotation.name };

  async function checkTestPath(token: string): Promise<string | undefined> {
    if (!testPath) return undefined;
    const path = `/v1/${testPath}`;
    const answer = await session.as(token).send({ method: "GET", path });
    return answer ? undefined : `GET ${path}: not found: correct testPath`;
  }

  async function lookUpValue(value: Value): Promise<LookedUp | undefined> {
    const token = tokenOf(value, "vault");
    const path = "/v1/auth/token/lookup";
    const body = { token };
    const call = { method: "POST", path, body, repeatable: true, secrets: [token] } as const;
    return (await http.read(call, TokenReading))?.value.data;
  }

  async function identify(value: Value): Promise<CredentialStatus | undefined> {
    const found = await lookUpValue(value);
    return found && tokenStatus(found);
  }

  async function readRole(): Promise<Role | undefined> {
    const path = `/v1/auth/token/roles/${role}`;
    return (await http.read({ method: "GET", path }, RoleReading))?.value.data;
  }

  async function preview(value: Value | undefined): Promise<Review> {
    const settings = await readRole();
    const next = settings && expectedToken(settings, rotation, clock.now());
    const defect = next ? defectOf(settings, next, rotation) : NO_ROLE;
    if (!next || defect) return { refusal: `auth/token/roles/${role}: ${defect}`, notes: [] };
    const denied = await describeMissingRights(http, role);
    const old = value && (await lookUpValue(value));
    const aboutGrace = describeShortGrace(next, rotation);
    if (denied || !old) return { refusal: denied, notes: aboutGrace };
    const { refusal, notes: losses } = compareTokens(withStatus(old), next, rotation);
    const notes = [...losses, ...aboutGrace];
    // A test would consume one of the old token's uses.
    if (refusal || old.num_uses !== 0) return { refusal, notes };
    try {
      return { refusal: await checkTestPath(tokenOf(value, "vault")), notes };
    } catch (error) {
      if (!isRefusal(error)) throw error;
      return { notes: [...notes, `the old token can't read testPath: ${error.message}`] };
    }
  }

  return {
    canCreateFirstCredential: true,
    isRenewed: true,
    plainTokens: TOKEN_PATTERN,
    identify,
    preview,

    async review(oldAccessor, mintedAccessor) {
      const old = await lookUpToken(http, oldAccessor);
      const next = old && (await lookUpToken(http, mintedAccessor));
      return next ? compareTokens(withStatus(old), withStatus(next), rotation) : { notes: [] };
    },

    // Not repeatable: each call makes another token.
    async mint(attempt) {
      const requestedAt = clock.now();
      const path = `/v1/auth/token/create/${role}`;
      const meta = metadataFor(maker, attempt);
      const body = { meta, ...(policies.length > 0 && { policies }) };
      const found = await http.read({ method: "POST", path, body }, MintReading);
      if (!found)
        throw new PortError(
          "vault",
          "invalid",
          `POST ${path}: the token role does not exist: create it`,
        );
      const { client_token: token, accessor, lease_duration } = found.value.auth;
      const status = credentialStatus(
        accessor,
        requestedAt,
        addSeconds(requestedAt, lease_duration),
      );
      return { ...status, value: { token, accessor } };
    },

    madeFor: (attempt) => tokensMadeFor(session, maker, attempt),

    async lookUp(accessor) {
      const found = await lookUpToken(http, accessor);
      return found && tokenStatus(found);
    },

    async test(value) {
      const token = tokenOf(value, "vault");
      const settings = await readRole();
      const result = await testCredential(async () => {
        const found = await session.as(token).read(LOOKUP_SELF, TokenReading);
        if (!found) return `GET ${LOOKUP_SELF.path}: Vault does not know the token`;
        const defect = settings ? defectOf(settings, found.value.data, rotation) : NO_ROLE;
        return defect ? `auth/token/roles/${role}: ${defect}` : checkTestPath(token);
      });
      const bounds = settings?.token_bound_cidrs ?? [];
      if (result.works || bounds.length === 0 || !(await identify(value))) return result;
      // Vault answers "permission denied" to a token that is used from outside its bound CIDRs.
      const where = `auth/token/roles/${role}: token_bound_cidrs allows only ${bounds.join(", ")}`;
      const fix = "add the addresses of Drover's functions, which have to test the token";
      return { works: false, why: `${where}: ${fix}. Vault said: ${result.why}` };
    },

    revoke: (accessor) => revokeToken(http, accessor),
  };
}

/** Names the calls that a dry run can't try, and that Drover's policy denies. Without the policy `default`, Drover can't ask. */
async function describeMissingRights(http: ApiHttp, role: string): Promise<string | undefined> {
  const paths = [`create/${role}`, "lookup-accessor", "revoke-accessor"].map(
    (end) => `auth/token/${end}`,
  );
  const call = {
    method: "POST",
    path: "/v1/sys/capabilities-self",
    body: { paths },
    repeatable: true,
  } as const;
  const found = await http.read(call, CapabilitiesReading).catch((error: unknown) => {
    if (!isRefusal(error)) throw error;
  });
  const denied = paths.filter((path) => found?.value.data[path]?.includes("update") === false);
  return denied.length > 0
    ? `Drover's policy in Vault lacks update on ${denied.join(", ")}`
    : undefined;
}

/** The response to any kind of token lookup. */
export const TokenReading = z.object({
  data: z.object({
    accessor: z.string(),
    creation_time: z.number(),
    /** Null: it never expires. */
    expire_time: Time.nullable(),
    identity_policies: z.array(z.string()).nullish(),
    issue_time: Time.optional(),
    last_renewal: Time.optional(),
    last_renewal_time: z.number().optional(),
    meta: z.record(z.string(), z.string()).nullish(),
    num_uses: z.number(),
    orphan: z.boolean(),
    policies: z.array(z.string()),
    renewable: z.boolean().optional(),
    type: z.string(),
  }),
});
type LookedUp = z.infer<typeof TokenReading>["data"];

/**
 * The lifetime is computed from the last renewal and the expiry. Lookups don't show the `period` of a token that a role
 * created, since Vault applies the role's current period at each renewal.
 */
function tokenStatus(token: LookedUp): CredentialStatus {
  const { accessor, creation_time, last_renewal_time, expire_time } = token;
  const createdAt = token.issue_time ?? new Date(creation_time * 1_000);
  const renewedAt =
    token.last_renewal ?? (last_renewal_time ? new Date(last_renewal_time * 1_000) : undefined);
  const status = credentialStatus(accessor, renewedAt ?? createdAt, expire_time);
  return { ...status, createdAt, ...(renewedAt && { renewedAt }) };
}

function withStatus(token: LookedUp): Token {
  return { ...token, ...tokenStatus(token) };
}

/** @returns undefined when the token is not valid. */
async function lookUpToken(http: ApiHttp, accessor: string): Promise<LookedUp | undefined> {
  return (await http.read(tokenCall("lookup", accessor), TokenReading))?.value.data;
}

/** Revokes a token and its children. A token that is already invalid is not an error. */
export async function revokeToken(http: ApiHttp, accessor: string): Promise<void> {
  await http.send(tokenCall("revoke", accessor));
}

type Metadata = Readonly<Record<string, string>> | null | undefined;

/** Caches token metadata by accessor. Metadata never changes, and thousands of lookups for each rotation would be slow. */
const METADATA = new WeakMap<VaultSession, Map<string, Metadata>>();

/**
 * The accessors of the valid tokens whose metadata names the attempt. The token of a login has the metadata of its secret id.
 * @param attempt @default any attempt of this rotation
 */
export async function tokensMadeFor(
  session: VaultSession,
  maker: Maker,
  attempt?: AttemptId,
): Promise<string[]> {
  const { http } = session;
  const all = await listKeys(http, "/v1/auth/token/accessors/");
  const before = METADATA.get(session);
  const known = new Map(all.map((accessor) => [accessor, before?.get(accessor)]));
  METADATA.set(session, known);
  return filterAsync(all, async (accessor) => {
    const metadata = known.get(accessor) ?? (await lookUpToken(http, accessor))?.meta ?? {};
    known.set(accessor, metadata);
    return isMadeFor(maker, attempt, metadata);
  });
}

/** The deployment and the rotation that create a credential. */
export interface Maker {
  readonly deployment: string;
  readonly rotation: RotationName;
}

/** The metadata that marks a credential with its attempt. Anybody who may look the credential up can read it. */
export function metadataFor({ deployment, rotation }: Maker, attempt: AttemptId) {
  return { drover: deployment, drover_rotation: rotation, drover_attempt: attempt };
}

/** Whether the metadata names this attempt or, without `attempt`, any attempt of the rotation. */
export function isMadeFor(
  { deployment, rotation }: Maker,
  attempt: AttemptId | undefined,
  metadata: Metadata,
): boolean {
  const { drover, drover_rotation, drover_attempt } = metadata ?? {};
  if (drover !== deployment || drover_rotation !== rotation) return false;
  return drover_attempt !== undefined && (attempt === undefined || drover_attempt === attempt);
}
