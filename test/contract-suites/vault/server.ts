import { generateKeyPairSync, sign } from "node:crypto";
import { expect } from "vitest";
import { createVault } from "../../../core/clients/vault/index.ts";
import {
  type AppRoleCredentials,
  appRoleLogin,
  type LoginMethod,
} from "../../../core/clients/vault/login.ts";
import { createVaultSession } from "../../../core/clients/vault/session.ts";
import type { WrappedSecretId } from "../../../core/cluster/ports/cluster.ts";
import { Rotation } from "../../../core/contracts/config/rotation.ts";
import { vaultCertificateKind } from "../../../lambdas/rotate-tokens/kinds/vault-certificate.ts";
import { vaultSecretIdKind } from "../../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import {
  type VaultTokenOptions,
  vaultTokenKind,
} from "../../../lambdas/rotate-tokens/kinds/vault-token.ts";
import type { Kind, Minted } from "../../../lambdas/rotate-tokens/ports.ts";
import { type ModelClock, RealClock } from "../../../local/clock.ts";
import type { CertificateRole } from "../../../local/vault/pki.ts";
import {
  NODE_ROLE,
  ROTATED_APP_ROLE,
  ROTATED_PKI_ROLE,
  ROTATED_TOKEN_ROLE,
} from "../../../local/vault/set-up.ts";
import type { TokenRole } from "../../../local/vault/tokens.ts";
import { newAttempt } from "../shared.ts";

/** What may do everything but is not root. */
export const EVERYTHING = `path "*" { capabilities = ["create", "read", "update", "delete", "list"] }`;
/** What has nothing of what Drover needs. */
export const NOTHING = `path "secret/none" { capabilities = ["read"] }`;

interface JwtKeys {
  readonly publicKey: string;
  readonly privateKey: string;
}

/** A Vault or OpenBao, real or not, set up for Drover; AppRole users by what they may do. */
export interface VaultServer {
  readonly address: string;
  readonly rootToken: string;
  readonly users: Readonly<
    Record<"drover" | "everything" | "nothing" | "rotate", AppRoleCredentials>
  >;
  /** Of the JWT auth method's role `drover`, which is for the audience `vault`. */
  readonly jwtKeys: JwtKeys;
  /** Makes a secret id of the role of new nodes that lives a second. */
  makeShortSecretId(instanceId: string): Promise<void>;
  /** Adds a role for `auth/token/create`. */
  addTokenRole(name: string, role: Partial<TokenRole>): Promise<void>;
  removeTokenRole(name: string): Promise<void>;
  /** Adds a role of AppRole whose secret ids are for so many logins. */
  addAppRole(name: string, secretIdNumUses: number): Promise<void>;
  /** Adds a role to the PKI secrets engine. */
  addCertificateRole(name: string, role: Partial<CertificateRole>): Promise<void>;
  /** Gives the PKI secrets engine another root, which issues from now on. */
  addIssuer(): Promise<void>;
  /** Revokes all roots of the PKI secrets engine but that which issues. */
  revokeFormerIssuers(): Promise<void>;
  /** The server's time. */
  readonly clock: ModelClock;
  /** Lets time pass. */
  wait(seconds: number): Promise<void>;
  /** From now on a rate limit quota refuses. */
  throttle(): Promise<void>;
  endThrottling(): Promise<void>;
  seal(): Promise<void>;
  stop(): Promise<void>;
}

/** Drover's client, without retries. */
export function vaultOf(
  server: VaultServer,
  who: keyof VaultServer["users"] | LoginMethod = "drover",
  {
    namespace,
    ...options
  }: { readonly role?: string; readonly mount?: string; readonly namespace?: string } = {},
) {
  const login =
    typeof who === "string" ? appRoleLogin({ credentials: async () => server.users[who] }) : who;
  const session = createVaultSession({
    address: server.address,
    login,
    ...(namespace && { namespace }),
    clock: new RealClock(),
    retry: { retries: 0 },
  });
  const vault = createVault({ session, role: NODE_ROLE, deployment: "contract", ...options });
  return { vault, session };
}

/** A raw call, as a new node or an operator makes it. */
export async function call(
  { address }: Pick<VaultServer, "address">,
  method: "GET" | "POST" | "DELETE",
  path: string,
  { token, body }: { readonly token?: string; readonly body?: unknown } = {},
) {
  const answer = await fetch(`${address}/v1/${path}`, {
    method,
    headers: { "Content-Type": "application/json", ...(token && { "X-Vault-Token": token }) },
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const text = await answer.text();
  return { status: answer.status, body: text === "" ? undefined : JSON.parse(text) };
}

type Who = keyof VaultServer["users"];

export function sessionOf(server: VaultServer, who: Who = "rotate") {
  return vaultOf(server, who).session;
}

/** Drover's strategy for the tokens of a token role. */
export function tokenKind(
  server: VaultServer,
  settings: Partial<VaultTokenOptions["rotation"]> = {},
  session = sessionOf(server),
): Kind {
  const rotation = Rotation.parse({
    kind: "vault-token",
    name: "nomad-token",
    secret: "nomad",
    role: ROTATED_TOKEN_ROLE,
    ...settings,
  });
  if (rotation.kind !== "vault-token") throw new Error("another kind");
  return vaultTokenKind({ session, rotation, deployment: "contract", clock: new RealClock() });
}

/** Drover's strategy for the secret ids of an AppRole role. */
export function secretIdKind(
  server: VaultServer,
  settings: { role?: string; ttlSeconds?: number; everySeconds?: number; who?: Who } = {},
): Kind {
  const { who = "rotate", ...others } = settings;
  const rotation = Rotation.parse({
    kind: "vault-secret-id",
    name: "backup-login",
    secret: "backup",
    role: ROTATED_APP_ROLE,
    everySeconds: 600,
    verifySeconds: 1,
    graceSeconds: 1,
    ...others,
  });
  if (rotation.kind !== "vault-secret-id") throw new Error("another kind");
  return vaultSecretIdKind({ session: sessionOf(server, who), rotation, deployment: "contract" });
}

/** Drover's strategy for the certificates of a role of the PKI secrets engine. */
export function certificateKind(
  server: VaultServer,
  settings: Readonly<Record<string, unknown>> & { readonly who?: Who } = {},
): Kind {
  const { who = "rotate", ...others } = settings;
  const rotation = Rotation.parse({
    kind: "vault-certificate",
    name: "nomad-certificate",
    secret: "nomad/certificate",
    role: ROTATED_PKI_ROLE,
    commonName: "client.global.nomad",
    altNames: ["web.nomad", "*.jobs.nomad"],
    ipSans: ["127.0.0.1", "fd00::1"],
    everySeconds: 600,
    verifySeconds: 1,
    graceSeconds: 1,
    ...others,
  });
  if (rotation.kind !== "vault-certificate") throw new Error("another kind");
  const { clock } = server;
  const session = sessionOf(server, who);
  return vaultCertificateKind({ session, rotation, deployment: "contract", clock });
}

/** Makes a token as a step of a rotation does. */
export function mint(kind: Kind, attempt = newAttempt()): Promise<Minted> {
  return kind.mint(attempt, {});
}

/** A call of whoever has the token. */
export function withToken(
  server: VaultServer,
  { value: { token } }: Minted,
  method: "GET" | "POST",
  path: string,
) {
  return call(server, method, path, token ? { token } : {});
}

/** A call as root. */
export function asRoot(server: VaultServer, method: "GET" | "POST", path: string, body?: unknown) {
  return call(server, method, path, { token: server.rootToken, body });
}

/** Unwraps as the user data of a new node does. */
export async function unwrap(server: VaultServer, wrappingToken: string) {
  return call(server, "POST", "sys/wrapping/unwrap", { token: wrappingToken });
}

/** Logs in as a new node does, from the wrapping to the token. */
export async function logInAsNode(server: VaultServer, wrapped: WrappedSecretId) {
  const { body } = await unwrap(server, wrapped.wrappingToken);
  const { secret_id } = body.data;
  const login = await logIn(server, wrapped, secret_id);
  expect(login.status).toBe(200);
  return login.body.auth as { client_token: string; accessor: string; metadata: unknown };
}

export async function logIn(server: VaultServer, wrapped: WrappedSecretId, secretId: string) {
  const body = { role_id: wrapped.roleId, secret_id: secretId };
  return call(server, "POST", `auth/${wrapped.mount}/login`, { body });
}

export function newJwtKeys(): JwtKeys {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  return {
    publicKey: publicKey.export({ type: "spki", format: "pem" }).toString(),
    privateKey: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

/**
 * A JWT (ES256) that is valid for five minutes, unless the claims say otherwise.
 * @param claims numbers are seconds from now, by the server's clock.
 */
export function signedJwt({ jwtKeys, clock }: VaultServer, claims: object): string {
  const now = Math.floor(clock.now().getTime() / 1_000);
  const all = Object.entries({ iat: 0, exp: 300, ...claims });
  const absolute = all.map(([name, value]) => [
    name,
    typeof value === "number" ? now + value : value,
  ]);
  const part = (value: object) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const head = part({ alg: "ES256", typ: "JWT" });
  const text = `${head}.${part(Object.fromEntries(absolute))}`;
  const key = { key: jwtKeys.privateKey, dsaEncoding: "ieee-p1363" } as const;
  return `${text}.${sign("sha256", Buffer.from(text), key).toString("base64url")}`;
}
