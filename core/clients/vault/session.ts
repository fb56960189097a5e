import * as z from "zod";
import { secondsBetween } from "../../contracts/util/time.ts";
import { type Clock, PortError } from "../../engine/ports/index.ts";
import {
  type Api,
  type ApiClientOptions,
  type ApiHttp,
  findMeaning,
  type Meaning,
  type MeaningRow,
  type NamedCall,
  openApi,
} from "../http/api.ts";
import type { LoginMethod, LoginRequest } from "./login.ts";

interface VaultSessionOptions extends Omit<ApiClientOptions, "token" | "refreshToken"> {
  /** For Vault Enterprise or OpenBao. */
  readonly namespace?: string;
  readonly login: LoginMethod;
  /** The configuration section that describes this server, for errors. @default "vault" */
  readonly section?: string;
  /** The section that has `login`. @default `section` */
  readonly loginSection?: string;
  readonly clock: Clock;
}

/** A login to Vault, and calls with its token. */
export interface VaultSession extends LeasedToken {
  /** Calls with the session's token. After a 403, the session logs in again and retries the call once. */
  readonly http: ApiHttp;
  /** Calls with another token, or with none. These calls are not retried after a 403. */
  as(token: string | undefined): ApiHttp;
  close(): void;
}

const LoginReading = z.object({
  auth: z.object({ client_token: z.string().min(1), lease_duration: z.number().nonnegative() }),
});

/** Opens a session, which logs in at the first call. */
export function createVaultSession(options: VaultSessionOptions): VaultSession {
  const { namespace, login, clock, section = "vault" } = options;
  const api = vaultApi(section, options.loginSection);
  const requestDefaults = { ...(namespace && { headers: { "X-Vault-Namespace": namespace } }) };
  const anonymous = openApi(api, { ...options, token: async () => undefined }, requestDefaults);
  const { transport, close } = anonymous;
  const leased = leaseToken(clock, () => logIn(anonymous.http, login));
  const withSessionToken = {
    ...options,
    transport,
    token: leased.token,
    refreshToken: leased.refresh,
  };
  return {
    ...leased,
    http: openApi(api, withSessionToken, requestDefaults).http,
    as(token) {
      const withGivenToken = { ...options, transport, token: async () => token };
      return openApi({ ...api, ...WITH_FOREIGN_TOKEN }, withGivenToken, requestDefaults).http;
    },
    close,
  };
}

async function logIn(http: ApiHttp, login: LoginMethod): Promise<Lease> {
  const request = await login.request();
  try {
    return await send(http, request);
  } catch (error) {
    const isDenied = error instanceof PortError && error.kind === "denied";
    const fresh = isDenied ? await login.freshRequest?.() : undefined;
    if (!fresh || JSON.stringify(fresh) === JSON.stringify(request)) throw error;
    return send(http, fresh);
  }
}

async function send(http: ApiHttp, { mount, body, secrets }: LoginRequest): Promise<Lease> {
  const path = `/v1/auth/${mount}/login`;
  const call = { method: "POST", path, body, secrets, repeatable: true } as const;
  const found = await http.read(call, LoginReading);
  if (!found) throw new PortError("vault", "denied", `POST ${path}: Vault does not know the role`);
  const { client_token, lease_duration } = found.value.auth;
  return { token: client_token, seconds: lease_duration };
}

interface EngineTokenOptions {
  /** Where the secrets engine is mounted, `nomad` or `consul` by default. */
  readonly mount: string;
  readonly role: string;
  readonly clock: Clock;
}

/** Nomad's engine calls the token `secret_id`, Consul's calls it `token`. */
const CredentialsReading = z.object({
  lease_duration: z.number().nonnegative(),
  data: z
    .object({ secret_id: z.string().min(1) })
    .transform(({ secret_id }) => secret_id)
    .or(z.object({ token: z.string().min(1) }).transform(({ token }) => token)),
});

/** A short-lived token from Vault's secrets engine for Nomad or Consul. */
export function createEngineToken(
  session: VaultSession,
  { mount, role, clock }: EngineTokenOptions,
): LeasedToken {
  const path = `/v1/${mount}/creds/${role}`;
  return leaseToken(clock, async () => {
    const found = await session.http.read({ method: "GET", path }, CredentialsReading);
    if (!found) throw new PortError("vault", "invalid", `GET ${path}: there is no such role`);
    const { data: token, lease_duration } = found.value;
    // Vault revokes the lease when the token that requested it expires, so the session limits its lifetime.
    // The minimum is 1 s, because 0 means no expiry.
    const left = Math.max(1, session.secondsLeft());
    const seconds = Math.min(lease_duration > 0 ? lease_duration : Number.POSITIVE_INFINITY, left);
    return { token, seconds: Number.isFinite(seconds) ? seconds : 0 };
  });
}

interface Lease {
  readonly token: string;
  /** 0 if the token does not expire. */
  readonly seconds: number;
}

/** A token that is replaced before it expires. Errors are a `PortError` of system `vault`. */
interface LeasedToken {
  /** The current token. */
  readonly token: () => Promise<string>;
  /** Issues a new token. Use this when the current token was rejected. */
  readonly refresh: () => Promise<string>;
  /** How long the current token remains valid: 0 without one, Infinity if it does not expire. */
  readonly secondsLeft: () => number;
}

/** A new token is issued after this fraction of the current token's lifetime. The remainder covers calls in flight. */
const RENEW_AFTER_FRACTION = 0.8;

/** Issues a token on demand. Concurrent callers share one request, and failures are not cached. */
function leaseToken(clock: Clock, issue: () => Promise<Lease>): LeasedToken {
  let current:
    | { readonly token: string; readonly since: Date; readonly seconds: number }
    | undefined;
  let pending: Promise<string> | undefined;
  const age = (since: Date) => secondsBetween(since, clock.now());

  async function renew(): Promise<string> {
    // Counted from the request, since the lifetime begins before the answer arrives.
    const since = clock.now();
    const { token, seconds } = await issue();
    current = { token, since, seconds: seconds > 0 ? seconds : Number.POSITIVE_INFINITY };
    return token;
  }

  function refresh(): Promise<string> {
    pending ??= renew().finally(() => {
      pending = undefined;
    });
    return pending;
  }

  return {
    refresh,
    token: async () =>
      !pending && current && age(current.since) < current.seconds * RENEW_AFTER_FRACTION
        ? current.token
        : refresh(),
    secondsLeft: () => (current ? Math.max(0, current.seconds - age(current.since)) : 0),
  };
}

/** The HTTP API of Vault and of OpenBao. */
export const VAULT = vaultApi("vault");

function vaultApi(section: string, loginSection = section): Api {
  return {
    system: "vault",
    title: "Vault",
    tokenHeader: "X-Vault-Token",
    addressSetting: `${section}.address`,
    meaningOf,
    fixForDenied(call, _hasToken, body) {
      // Vault passes on STS's answer, whose reason comes after the excerpt in the message.
      if (/scoped to a valid region/i.test(body)) {
        return `STS refuses the Region of the signature: set ${loginSection}.login.stsRegion to Vault's sts_region, or to us-east-1 if Vault has none`;
      }
      if (call.path.endsWith("/login")) {
        return `Vault refuses the login: check ${loginSection}.login (mount, role and secret) and that role's restrictions (bound_*)`;
      }
      return `The role that ${loginSection}.login names needs a policy with ${ruleFor(call)}`;
    },
  };
}

/** Overrides for calls with a token that is not Drover's, whose permissions do not depend on Drover's login. */
const WITH_FOREIGN_TOKEN: Pick<Api, "meaningOf" | "fixForDenied"> = {
  meaningOf: meaningWithForeignToken,
  fixForDenied(call, hasToken) {
    if (!hasToken) {
      return "Vault refuses the login: check the restrictions (such as bound CIDRs) of the role and of its secret ids";
    }
    return `Vault does not know the token, or its policies lack ${ruleFor(call)}`;
  },
};

/** Calls that also need the capability `sudo`. */
const SUDO = /^\/v1\/(auth\/token\/accessors\/|sys\/rotate|sys\/step-down)$/;

/** The name of an issuer or key in a path. The suggested policy has the wildcard `+` in its place. */
const NAME_SEGMENT = /(\/(?:issuer|key)\/)[^/]+/;

function ruleFor({ method, path }: NamedCall): string {
  const capabilities = [capability(method, path), ...(SUDO.test(path) ? ["sudo"] : [])];
  const list = capabilities.map((each) => `"${each}"`).join(", ");
  const named = path.replace("/v1/", "").replace(NAME_SEGMENT, "$1+");
  return `path "${named}" { capabilities = [${list}] }`;
}

function capability(method: string, path: string): string {
  if (method === "DELETE") return "delete";
  if (method !== "GET") return "update";
  return path.endsWith("/") ? "list" : "read";
}

/** What the statuses and texts of Vault and OpenBao mean. */
const MEANINGS: readonly MeaningRow[] = [
  // OpenBao reports an unknown accessor with 400, Vault with 403. A 403 with any other text is about the caller's own token.
  {
    status: [400, 403, 404],
    path: /\/(lookup|revoke)-accessor$/,
    text: /\binvalid accessor\b|\btoken not found\b/,
    means: "absent",
  },
  // "bad token" always refers to the token that is looked up (`handleLookup` in token_store.go). If the caller's own token is
  // invalid, the response is "permission denied", in newer Vaults with "invalid token" (hashicorp/vault#26687).
  { status: 403, path: /\/auth\/token\/lookup(-accessor)?$/, text: /"bad token"/, means: "absent" },
  // The secret id that Drover generated already exists. An earlier try registered it, so the caller looks it up.
  {
    statusFrom: 400,
    path: /\/custom-secret-id$/,
    text: /SecretID is already registered/,
    means: "answer",
  },
  // Vault looks up an accessor in the namespace that the accessor names, or else in the root namespace.
  { status: 500, text: /token in different namespace/, means: "invalid" },
  { status: [401, 403], means: "denied" },
  // A wrong role, a used or expired secret id, or a JWT that does not match the role.
  { status: 400, path: /\/login$/, means: "denied" },
  { status: 429, means: "throttled" },
  // An unknown secret id: a lookup returns 404, a destroy 500.
  { status: [404, 500], text: /failed to find accessor entry/, means: "absent" },
  // A certificate to revoke that the engine has not stored, or has tidied away.
  {
    status: 400,
    path: /\/revoke$/,
    text: /certificate with serial \S+ not found/,
    means: "absent",
  },
  // An unknown issuer in a PKI secrets engine.
  {
    status: 500,
    path: /\/issuer\/[^/]+(\/|$)/,
    text: /unable to find PKI issuer for reference/,
    means: "absent",
  },
  // The issuer is revoked, or was never allowed to issue.
  { status: 500, text: /requested usage \S+ for issuer/, means: "invalid" },
  // An unknown AppRole role: 400 for a list, 404 for a new secret id, 500 for a lookup.
  { statusFrom: 400, text: /\brole \\"[^"]*\\" does not exist/, means: "absent" },
  // A Vault that does not store its data in Raft.
  { status: 404, path: /\/raft\/autopilot\/state$/, text: /unsupported path/, means: "absent" },
  // A 404 for a missing object has no error text. A 404 for an unknown mount or path has a text.
  { status: 404, text: /^\{"errors":\[\]\}$/, means: "absent" },
  // 307: a standby that can't forward. 412: a standby that does not know the token yet.
  { status: [307, 412], means: "unavailable" },
  { statusFrom: 500, means: "unavailable" },
];

export function meaningOf(status: number, body: string, call: NamedCall): Meaning {
  return findMeaning(MEANINGS, status, body, call);
}

/**
 * Vault's answer to a secret id that was destroyed, used up or has expired, or belongs to another role. Other
 * refusals of a login have status 400, too.
 */
const DEAD_SECRET_ID = /\binvalid (role or secret|secret|role) id\b/i;

/** Like `meaningOf`, for calls with a token that is not Drover's, or with none. A secret id that no longer works is `absent`. */
function meaningWithForeignToken(status: number, body: string, call: NamedCall): Meaning {
  const isLogin = status === 400 && call.path.endsWith("/login");
  return isLogin && DEAD_SECRET_ID.test(body) ? "absent" : meaningOf(status, body, call);
}
