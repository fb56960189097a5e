import * as z from "zod";
import { hostOf } from "../../../core/clients/aws/signed-query.ts";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { readRaft } from "../../../core/clients/raft.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import type { Config } from "../../../core/contracts/config/index.ts";
import { partitionOf } from "../../../core/contracts/stored/introduction.ts";
import { SNAPSHOT_POLICY } from "../../../core/contracts/stored/snapshots.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { FirstStartPorts, LoginPorts, Part, Settings, VaultServer } from "../ports.ts";
import { sendSnapshot } from "./acls.ts";
import { vaultLogins } from "./vault-logins.ts";
import { mount, mounts, stored } from "./vault-parts.ts";

interface VaultConnection {
  readonly address: string;
  readonly session: Pick<VaultSession, "as">;
}

interface VaultServersOptions {
  /** A connection to each server. */
  readonly sessions: () => Promise<readonly VaultConnection[]>;
  readonly config: Config;
  /** The text of a policy in infra/policies. */
  readonly policy: (name: string) => string;
  /** Where Nomad publishes its signing keys, and the CA of its certificate. */
  readonly signingKeys: { readonly url: string; readonly ca?: string | undefined };
  readonly logins: LoginPorts;
}

/**
 * Requests status 200 for uninitialised, sealed and standby servers. Vault's default statuses would look like errors.
 */
const HEALTH = {
  method: "GET",
  path: "/v1/sys/health",
  query: { uninitcode: "200", sealedcode: "200", standbycode: "200", perfstandbycode: "200" },
} as const;
const Health = z.object({ initialized: z.boolean(), sealed: z.boolean(), standby: z.boolean() });

const SHARES = { recovery_shares: 5, recovery_threshold: 3 };
const Keys = z
  .object({ root_token: z.string().min(1), recovery_keys_base64: z.array(z.string()) })
  .transform(({ root_token: rootToken, recovery_keys_base64: keys }) => {
    return { rootToken, recoveryKeys: keys.join(" ") };
  });

/** Vault's servers, as first-start sets them up. They unseal themselves. */
export function createVaultServers(options: VaultServersOptions): FirstStartPorts["vault"] {
  return {
    servers: async () => {
      const found = await options.sessions();
      const reads = found.map((connection) => readServer(connection, options));
      const answered = (await Promise.allSettled(reads)).flatMap((read) =>
        read.status === "fulfilled" ? [read.value] : [],
      );
      return answered.some(({ isInitialised }) => isInitialised) ? answered : Promise.all(reads);
    },
  };
}

async function readServer(
  { address, session }: VaultConnection,
  options: VaultServersOptions,
): Promise<VaultServer> {
  const anonymous = session.as(undefined);
  const health = await anonymous.read(HEALTH, Health);
  if (!health) throw new PortError("vault", "invalid", `${address} is not a Vault server`);
  const { initialized, sealed, standby } = health.value;
  return {
    address,
    isInitialised: initialized,
    isSealed: sealed,
    isActive: initialized && !sealed && !standby,
    async initialise() {
      const call = { method: "PUT", path: "/v1/sys/init", body: SHARES } as const;
      const found = await anonymous.read(call, Keys);
      if (found) return found.value;
      throw new PortError(
        "vault",
        "invalid",
        `PUT ${call.path}: the answer of ${address} is empty`,
      );
    },
    knows: (token) =>
      session
        .as(token)
        .send({ method: "GET", path: "/v1/auth/token/lookup-self" })
        .then(Boolean, (error: unknown) => {
          if (error instanceof PortError && error.kind === "denied") return false;
          throw error;
        }),
    async countVoters(rootToken) {
      const peers = await readRaft("vault", session.as(rootToken));
      const voters = peers.filter(({ voter, healthy }) => voter && healthy);
      return { voters: voters.length, peers: peers.length };
    },
    restore: (token, file) => sendSnapshot("vault", session.as(token), file),
    parts: async (rootToken) => partsOf(session.as(rootToken), options),
    logins: (rootToken) => vaultLogins(session.as(rootToken), options),
  };
}

const WORKLOADS = "jwt-nomad";
const WORKLOAD_ROLE = "nomad-workloads";
const MAPPED_CLAIMS = ["nomad_namespace", "nomad_job_id", "nomad_task"];

function partsOf(http: ApiHttp, options: VaultServersOptions): readonly Part[] {
  const { config, policy, signingKeys } = options;
  return [
    // An audit log of all requests, with secrets hashed, in the server's own log.
    mount(http, "audit", "file", { type: "file", options: { file_path: "stdout" } }),
    mount(http, "mounts", "secret", { type: "kv", options: { version: "2" } }),
    stored(http, "sys/policies/acl/drover", {
      policy: policy("vault-drover") + policy("vault-servers"),
    }),
    stored(http, `sys/policies/acl/${SNAPSHOT_POLICY}`, { policy: policy("vault-snapshots") }),
    ...loginOfDrover(http, config),
    mount(http, "auth", WORKLOADS, { type: "jwt" }),
    stored(http, `auth/${WORKLOADS}/config`, {
      jwks_url: signingKeys.url,
      ...(signingKeys.ca && { jwks_ca_pem: signingKeys.ca }),
      jwt_supported_algs: ["RS256", "EdDSA"],
      default_role: WORKLOAD_ROLE,
    }),
    withPlaceholder(
      stored(http, `sys/policies/acl/${WORKLOAD_ROLE}`, { policy: policy("vault-jobs") }),
      "NOMAD_LOGIN",
      async () => (await mounts(http, "auth"))[`${WORKLOADS}/`]?.accessor,
    ),
    stored(http, `auth/${WORKLOADS}/role/${WORKLOAD_ROLE}`, {
      role_type: "jwt",
      bound_audiences: ["vault.io"],
      // Not the job id: Vault would treat same-named jobs of different namespaces as one entity, with shared secrets.
      user_claim: "/extra_claims/unique_id",
      user_claim_json_pointer: true,
      claim_mappings: Object.fromEntries(MAPPED_CLAIMS.map((claim) => [claim, claim])),
      token_type: "service",
      token_policies: [WORKLOAD_ROLE],
      // Nomad renews at half the period, and kills a task whose token has expired. Tasks thus survive a four-hour Vault
      // outage.
      token_period: 8 * 3_600,
    }),
  ];
}

/** The functions that log in with Drover's policy. Each IAM role is named after its function. */
const VAULT_USERS = ["join-server", "drain-server", "rotate-tokens"];

/** The AWS auth method, with roles for Drover's functions. OpenBao lacks that method, so its operators set up Drover's login. */
function loginOfDrover(http: ApiHttp, { name, account, region, vault }: Config): readonly Part[] {
  const login = vault?.login;
  if (login?.method !== "aws") return [];
  const { mount: path, role, serverId, stsRegion = region } = login;
  const arnStart = async () => `arn:${partitionOf(region)}:iam::${account}:role/${name}-`;
  const roleFor = (vaultRole: string, policy: string, functions: readonly string[]) => {
    const wanted = {
      auth_type: "iam",
      bound_iam_principal_arn: functions.map((each) => `ROLE_OF_${each}`),
      // Resolving ids needs IAM, which Vault can't reach without NAT. A redeployed role also gets a new id.
      resolve_aws_unique_ids: false,
      token_policies: [policy],
      token_ttl: 900,
    };
    return withPlaceholder(
      stored(http, `auth/${path}/role/${vaultRole}`, wanted, "patch"),
      "ROLE_OF_",
      arnStart,
    );
  };
  return [
    mount(http, "auth", path, { type: "aws" }),
    stored(
      http,
      `auth/${path}/config/client`,
      {
        sts_endpoint: `https://${hostOf("sts", stsRegion)}`,
        sts_region: stsRegion,
        ...(serverId && { iam_server_id_header_value: serverId }),
      },
      "patch",
    ),
    roleFor(role, "drover", VAULT_USERS),
    roleFor(SNAPSHOT_POLICY, SNAPSHOT_POLICY, ["snapshot-servers"]),
  ];
}

/**
 * Wraps a part whose settings have a placeholder for a cluster-specific value, so that its fingerprints match in all
 * clusters.
 */
function withPlaceholder(
  part: Part,
  placeholder: string,
  text: () => Promise<string | undefined>,
): Part {
  const replace = (settings: Settings, from = placeholder, to = placeholder): Settings =>
    JSON.parse(JSON.stringify(settings).replaceAll(from, to));
  return {
    ...part,
    async read() {
      const found = await part.read();
      return found && replace(found, await text(), placeholder);
    },
    write: async (settings, exists) =>
      part.write(replace(settings, placeholder, await text()), exists),
  };
}
