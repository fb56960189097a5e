import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import * as z from "zod";
import { createNodeTransport } from "../../../core/clients/http/transport.ts";
import type { AppRoleCredentials } from "../../../core/clients/vault/login.ts";
import { RealClock } from "../../../local/clock.ts";
import { watchProcess } from "../../../local/stack/consul-agents.ts";
import { reservePorts } from "../../../local/stack/ports.ts";
import {
  addAppRoleUser,
  NODE_ROLE,
  operate,
  setUpOverHttp,
  setUpRotationOverHttp,
  type VaultOperator,
} from "../../../local/vault/set-up.ts";
import { until } from "../../helpers/wait.ts";
import { call, EVERYTHING, NOTHING, newJwtKeys, type VaultServer } from "./server.ts";

const IssuerId = z.object({ data: z.object({ issuer_id: z.string() }) });
const Issuers = z.object({
  data: z.object({ key_info: z.record(z.string(), z.object({ is_default: z.boolean() })) }),
});

/** A real OpenBao of its own. */
export async function startOpenBao(bin: string): Promise<VaultServer> {
  const openBao = await startRealOpenBao({ bin });
  const operator = (method: "GET" | "POST" | "DELETE", path: string, body?: unknown) =>
    vaultOperator(openBao, method, path, body);
  const jwtKeys = newJwtKeys();
  const drover = await setUpOpenBao(openBao);
  await operator("POST", "sys/auth/jwt", { type: "jwt" });
  await operator("POST", "auth/jwt/config", { jwt_validation_pubkeys: [jwtKeys.publicKey] });
  await operator("POST", "auth/jwt/role/drover", {
    role_type: "jwt",
    bound_audiences: ["vault"],
    user_claim: "sub",
    token_policies: ["drover"],
    token_ttl: "20m",
  });
  return {
    address: openBao.address,
    rootToken: openBao.rootToken,
    users: {
      drover,
      everything: await addOpenBaoUser(openBao, "everything", EVERYTHING),
      nothing: await addOpenBaoUser(openBao, "nothing", NOTHING),
      rotate: await asOperator(openBao, setUpRotationOverHttp),
    },
    jwtKeys,
    async makeShortSecretId(instanceId) {
      const metadata = JSON.stringify({ instance_id: instanceId });
      const body = { metadata, num_uses: 1, ttl: "1s" };
      await operator("POST", `auth/approle/role/${NODE_ROLE}/secret-id`, body);
    },
    async addTokenRole(name, role) {
      await operator("POST", `auth/token/roles/${name}`, {
        orphan: role.isOrphan,
        token_period: role.periodSeconds,
        allowed_policies: role.allowedPolicies,
        renewable: role.isRenewable,
        token_num_uses: role.numUses,
        token_bound_cidrs: role.boundCidrs,
        token_explicit_max_ttl: role.explicitMaxSeconds,
      });
    },
    async removeTokenRole(name) {
      await operator("DELETE", `auth/token/roles/${name}`);
    },
    async addAppRole(name, secretIdNumUses) {
      await operator("POST", `auth/approle/role/${name}`, { secret_id_num_uses: secretIdNumUses });
    },
    async addCertificateRole(name, role) {
      await operator("POST", `pki/roles/${name}`, {
        allowed_domains: role.allowedDomains,
        allow_bare_domains: true,
        allow_subdomains: true,
        allowed_uri_sans: role.allowedUriSans,
        key_type: "ec",
        max_ttl: role.maxTtlSeconds,
        no_store: role.isForgetful,
        generate_lease: role.isLeased,
      });
    },
    async addIssuer() {
      const body = { common_name: "root", key_type: "ec" };
      const made = await operator("POST", "pki/root/rotate/internal", body);
      await operator("POST", "pki/config/issuers", {
        default: IssuerId.parse(made).data.issuer_id,
      });
    },
    async revokeFormerIssuers() {
      const { data } = Issuers.parse(await operator("GET", "pki/issuers?list=true"));
      for (const [id, { is_default }] of Object.entries(data.key_info)) {
        if (!is_default) await operator("POST", `pki/issuer/${id}/revoke`);
      }
    },
    clock: new RealClock(),
    wait: (seconds) => pause(seconds * 1_000),
    async throttle() {
      // The first call of the interval is let through.
      const quota = { path: "auth/token", rate: 1, interval: "60s" };
      await operator("POST", "sys/quotas/rate-limit/contract", quota);
      const root = { token: openBao.rootToken, body: { accessor: "none" } };
      await call(openBao, "POST", "auth/token/lookup-accessor", root);
    },
    async endThrottling() {
      await operator("DELETE", "sys/quotas/rate-limit/contract");
    },
    async seal() {
      await operator("POST", "sys/seal");
    },
    stop: openBao.stop,
  };
}

interface RealOpenBao {
  readonly address: string;
  readonly rootToken: string;
  /** What it has logged lately. */
  log(): string;
  stop(): Promise<void>;
}

const ROOT_TOKEN = "root-of-the-tests";

/**
 * Starts an OpenBao in dev mode, unsealed and in memory, on a free port of 127.0.0.1.
 * @throws when it does not answer; what it logged is in the message.
 */
export async function startRealOpenBao({ bin }: { readonly bin: string }): Promise<RealOpenBao> {
  const [port = 0] = await reservePorts(1);
  const home = await mkdtemp(join(tmpdir(), "drover-openbao-"));
  const listen = `127.0.0.1:${port}`;
  const child = spawn(
    bin,
    [
      ...["server", "-dev", "-dev-no-store-token"],
      `-dev-root-token-id=${ROOT_TOKEN}`,
      `-dev-listen-address=${listen}`,
    ],
    {
      env: { PATH: process.env.PATH, HOME: home, AWS_EC2_METADATA_DISABLED: "true" },
      cwd: home,
      stdio: ["ignore", "pipe", "pipe"],
    },
  );
  const server = watchProcess(child);

  async function stop(): Promise<void> {
    await server.kill();
    await rm(home, { recursive: true, force: true });
  }

  const address = `http://${listen}`;
  const isHealthy = () =>
    fetch(`${address}/v1/sys/health`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(() => server.ended() || isHealthy()).catch(server.kill);
  if (!server.ended()) return { address, rootToken: ROOT_TOKEN, log: server.log, stop };
  await stop();
  throw new Error(`OpenBao (${bin}) did not start:\n${server.log()}`);
}

/** Sets up for Drover what docs/ tells operators to. @returns what Drover logs in with. */
export function setUpOpenBao(server: Server): Promise<AppRoleCredentials> {
  return asOperator(server, setUpOverHttp);
}

/** Adds a role of AppRole with this policy alone. @returns what to log in with. */
function addOpenBaoUser(server: Server, name: string, policy: string): Promise<AppRoleCredentials> {
  return asOperator(server, (operator) => addAppRoleUser(operator, name, policy));
}

/** A server, and who may do everything on it. */
interface Server {
  readonly address: string;
  readonly rootToken: string;
}

/** A call as an operator of Vault makes it. @throws {OperatorError} when the answer is no 2xx. */
export function vaultOperator(
  server: Server,
  method: "GET" | "POST" | "DELETE",
  path: string,
  body?: unknown,
): Promise<unknown> {
  return asOperator(server, (operator) => operate(operator, method, path, body));
}

/** Lets something be done with the root token. */
export async function asOperator<Value>(
  { address, rootToken: token }: Server,
  act: (operator: VaultOperator) => Promise<Value>,
): Promise<Value> {
  const transport = createNodeTransport({ address, requestTimeoutSeconds: 10, maxSockets: 5 });
  try {
    return await act({ transport, token });
  } finally {
    transport.close();
  }
}

interface Found {
  readonly data?: {
    readonly keys?: readonly string[];
    readonly metadata?: Readonly<Record<string, string>> | null;
    readonly meta?: Readonly<Record<string, string>> | null;
  };
}

/**
 * What a search as root finds of a node: the accessors of secret ids and of tokens that have its id in
 * their metadata. Secret ids that have expired are not counted, though they may still be listed.
 */
export async function searchVault(server: Server, instanceId: string) {
  const role = `auth/approle/role/${NODE_ROLE}`;
  const secretIds = await list(server, `${role}/secret-id`);
  const tokens = await list(server, "auth/token/accessors");
  const isOf = async (path: string, body: object) => {
    const { metadata, meta } = (await look(server, "POST", path, body))?.data ?? {};
    return (metadata ?? meta)?.instance_id === instanceId;
  };
  return {
    secretIds: await those(secretIds, (secret_id_accessor) =>
      isOf(`${role}/secret-id-accessor/lookup`, { secret_id_accessor }),
    ),
    tokens: await those(tokens, (accessor) => isOf("auth/token/lookup-accessor", { accessor })),
  };
}

async function list(server: Server, path: string): Promise<readonly string[]> {
  return (await look(server, "GET", `${path}?list=true`))?.data?.keys ?? [];
}

async function those(all: readonly string[], fits: (each: string) => Promise<boolean>) {
  const found = await Promise.all(all.map(fits));
  return all.filter((_, index) => found[index]);
}

/** @returns undefined for what has gone, or was never there. @throws when root is refused, or for a 5xx. */
async function look(
  { address, rootToken }: Server,
  method: string,
  path: string,
  body?: object,
): Promise<Found | undefined> {
  const answer = await fetch(`${address}/v1/${path}`, {
    method,
    headers: { "X-Vault-Token": rootToken, "Content-Type": "application/json" },
    ...(body && { body: JSON.stringify(body) }),
  });
  const text = await answer.text();
  if (answer.status === 200) return JSON.parse(text) as Found;
  if ([204, 400, 404].includes(answer.status)) return undefined;
  throw new Error(`${method} ${path}: ${answer.status} ${text}`);
}
