import * as z from "zod";
import type { Transport } from "../../core/clients/http/transport.ts";
import {
  type AppRoleCredentials,
  appRoleLogin,
  type LoginMethod,
} from "../../core/clients/vault/login.ts";
import { documentedPolicy } from "../hcl.ts";
import type { VaultModel } from "./model.ts";

/** The policy that docs/ tells operators to give Drover. */
export const DROVER_POLICY = documentedPolicy("vault-drover");

/** The role in that policy: the one new nodes log in with. */
export const NODE_ROLE = "drover-node";

/** How Drover logs in to a model. */
export interface DroverLogin {
  readonly login: LoginMethod;
  /** What `vault.login.secret` of the configuration has to hold, as JSON. */
  readonly credentials: AppRoleCredentials;
}

/** What an operator sets up for Drover: its policy, a role for the new nodes, and one for itself. */
export function setUpForDrover(
  model: VaultModel,
  { nodeTokenTtlSeconds = 3_600, droverTokenTtlSeconds = 1_200 } = {},
): DroverLogin {
  model.putPolicy("drover", DROVER_POLICY);
  model.addAppRole(NODE_ROLE, { policies: [], tokenTtlSeconds: nodeTokenTtlSeconds });
  const roleId = model.addAppRole("drover", {
    policies: ["drover"],
    tokenTtlSeconds: droverTokenTtlSeconds,
  });
  const credentials = { roleId, secretId: model.addSecretId("drover").secretId };
  return { login: appRoleLogin({ credentials: async () => credentials }), credentials };
}

/** The policy that docs/ tells operators to give Drover for its rotations. */
export const ROTATION_POLICY = documentedPolicy("vault-rotate");

/** The roles in that policy: those whose tokens, secret ids and certificates are rotated. */
export const ROTATED_TOKEN_ROLE = "nomad-server";
export const ROTATED_APP_ROLE = "backup";
export const ROTATED_PKI_ROLE = "nomad-client";

/** What those who use the tokens and secret ids may do, and a path that they may read by it. */
const USER_POLICY = `path "secret/data/nomad" { capabilities = ["read"] }`;
export const READABLE_PATH = "secret/data/nomad";
const PERIOD_SECONDS = 3_600;
const TOKEN_TTL_SECONDS = 1_200;
/** What the certificates are for; Drover's mark is among their names. */
const DOMAIN = "nomad";
const URIS = "drover://*";
const CERTIFICATE_SECONDS = 30 * 86_400;
const CA_SECONDS = 10 * 365 * 86_400;

/** What an operator sets up so that Drover can rotate. @returns what it logs in with. */
export function setUpForRotation(model: VaultModel): AppRoleCredentials {
  model.putPolicy("rotate", ROTATION_POLICY);
  model.putPolicy("user", USER_POLICY);
  model.secrets.set("nomad", { found: "yes" });
  model.addTokenRole(ROTATED_TOKEN_ROLE, {
    isOrphan: true,
    periodSeconds: PERIOD_SECONDS,
    allowedPolicies: ["user"],
  });
  model.mountPki().addRole(ROTATED_PKI_ROLE, {
    allowedDomains: [DOMAIN],
    allowedUriSans: [URIS],
    maxTtlSeconds: CERTIFICATE_SECONDS,
  });
  const users = { policies: ["user"], tokenTtlSeconds: TOKEN_TTL_SECONDS };
  model.addAppRole(ROTATED_APP_ROLE, users);
  const own = { policies: ["rotate"], tokenTtlSeconds: TOKEN_TTL_SECONDS };
  const roleId = model.addAppRole("rotate", own);
  return { roleId, secretId: model.addSecretId("rotate").secretId };
}

/** The same on a real server. @throws {OperatorError} when the operator's token may not do that. */
export async function setUpRotationOverHttp(operator: VaultOperator): Promise<AppRoleCredentials> {
  await enable(operator, "auth", "approle");
  await setUpPki(operator);
  await operate(operator, "POST", "sys/policies/acl/user", { policy: USER_POLICY });
  await operate(operator, "POST", READABLE_PATH, { data: { found: "yes" } });
  await operate(operator, "POST", `auth/token/roles/${ROTATED_TOKEN_ROLE}`, {
    orphan: true,
    token_period: PERIOD_SECONDS,
    allowed_policies: ["user"],
  });
  await operate(operator, "POST", `auth/approle/role/${ROTATED_APP_ROLE}`, {
    token_policies: ["user"],
    token_ttl: TOKEN_TTL_SECONDS,
  });
  return addAppRoleUser(operator, "rotate", ROTATION_POLICY);
}

async function setUpPki(operator: VaultOperator): Promise<void> {
  if (await enable(operator, "mounts", "pki")) {
    await operate(operator, "POST", "sys/mounts/pki/tune", { max_lease_ttl: CA_SECONDS });
    await operate(operator, "POST", "pki/root/generate/internal", {
      common_name: "root",
      key_type: "ec",
      ttl: CA_SECONDS,
    });
  }
  await operate(operator, "POST", `pki/roles/${ROTATED_PKI_ROLE}`, {
    allowed_domains: [DOMAIN],
    allow_bare_domains: true,
    allow_subdomains: true,
    allowed_uri_sans: [URIS],
    key_type: "ec",
    max_ttl: CERTIFICATE_SECONDS,
  });
}

const RoleId = z.object({ data: z.object({ role_id: z.string() }) });
const SecretId = z.object({ data: z.object({ secret_id: z.string() }) });

/**
 * Sets up for Drover, on a real server, what docs/tasks/join.md tells operators to: AppRole, a role for new
 * nodes, and one for Drover itself with the policy of infra/policies. What has these names is written
 * over.
 * @returns what Drover logs in with, for a day.
 * @throws {OperatorError} when the operator's token may not do that.
 */
export async function setUpOverHttp(operator: VaultOperator): Promise<AppRoleCredentials> {
  await enable(operator, "auth", "approle");
  await operate(operator, "POST", `auth/approle/role/${NODE_ROLE}`, {
    token_ttl: "1h",
    secret_id_num_uses: 1,
  });
  return addAppRoleUser(operator, "drover", DROVER_POLICY);
}

/** Adds a role of AppRole with this policy alone. @returns what to log in with. */
export async function addAppRoleUser(
  operator: VaultOperator,
  name: string,
  policy: string,
): Promise<AppRoleCredentials> {
  await operate(operator, "POST", `sys/policies/acl/${name}`, { policy });
  const role = `auth/approle/role/${name}`;
  await operate(operator, "POST", role, {
    token_policies: [name],
    token_ttl: "20m",
    secret_id_ttl: "24h",
  });
  return newSecretId(operator, name);
}

/** Makes a secret id of a role of AppRole. @returns what to log in with. */
export async function newSecretId(
  operator: VaultOperator,
  name: string,
): Promise<AppRoleCredentials> {
  const role = `auth/approle/role/${name}`;
  const { data: id } = RoleId.parse(await operate(operator, "GET", `${role}/role-id`));
  const { data: secret } = SecretId.parse(await operate(operator, "POST", `${role}/secret-id`));
  return { roleId: id.role_id, secretId: secret.secret_id };
}

/** Enables an auth method or a secrets engine, at its own name. @returns whether it was not there yet. */
async function enable(
  operator: VaultOperator,
  what: "auth" | "mounts",
  type: string,
): Promise<boolean> {
  try {
    await operate(operator, "POST", `sys/${what}/${type}`, { type });
    return true;
  } catch (error) {
    const isThere =
      error instanceof OperatorError && error.message.includes("path is already in use");
    if (isThere) return false;
    throw error;
  }
}

/** An operator of a Vault or OpenBao, real or not. */
export interface VaultOperator {
  readonly transport: Transport;
  readonly token: string;
  readonly namespace?: string | undefined;
}

/** What an operator was answered that was not done. */
class OperatorError extends Error {
  override readonly name = "OperatorError";
  readonly status: number;

  constructor(what: string, status: number, body: string) {
    super(`${what}: Vault answered ${status} ${body.trim()}`);
    this.status = status;
  }
}

/** A call as an operator makes it. @throws {OperatorError} when the answer is no 2xx. */
export async function operate(
  { transport, token, namespace }: VaultOperator,
  method: "GET" | "POST" | "DELETE",
  path: string,
  body?: unknown,
): Promise<unknown> {
  const answer = await transport.send({
    method,
    path: `/v1/${path}`,
    headers: {
      "X-Vault-Token": token,
      "Content-Type": "application/json",
      ...(namespace && { "X-Vault-Namespace": namespace }),
    },
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const { status, body: text } = answer;
  if (status < 200 || status > 299) throw new OperatorError(`${method} ${path}`, status, text);
  return text === "" ? undefined : JSON.parse(text);
}
