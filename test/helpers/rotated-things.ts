import { X509Certificate } from "node:crypto";
import { appRoleLogin } from "../../core/clients/vault/login.ts";
import type { VaultSession } from "../../core/clients/vault/session.ts";
import { Rotate, type Rotation, type RotationKind } from "../../core/contracts/config/rotation.ts";
import {
  createVariableMirrors,
  type VariableMirrors,
} from "../../lambdas/rotate-tokens/clients/mirrors.ts";
import type { RotationServers } from "../../lambdas/rotate-tokens/index.ts";
import { consulGossipKey, nomadGossipKey } from "../../lambdas/rotate-tokens/kinds/cluster-keys.ts";
import type { AgentTokens } from "../../lambdas/rotate-tokens/kinds/consul-agent-tokens.ts";
import { consulTokenKind } from "../../lambdas/rotate-tokens/kinds/consul-token.ts";
import { nomadTokenKind } from "../../lambdas/rotate-tokens/kinds/nomad-token.ts";
import { vaultCertificateKind } from "../../lambdas/rotate-tokens/kinds/vault-certificate.ts";
import { vaultSecretIdKind } from "../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import { vaultTokenKind } from "../../lambdas/rotate-tokens/kinds/vault-token.ts";
import type { Kind } from "../../lambdas/rotate-tokens/ports.ts";
import { type Cancel, ModelClock, plusSeconds, VirtualClock } from "../../local/clock.ts";
import { ConsulModel } from "../../local/consul/model.ts";
import {
  inProcessConsul,
  inProcessNomad,
  inProcessVault,
  modelConsulSession,
  modelNomadSession,
  modelVaultSession,
} from "../../local/in-process.ts";
import type { TokenInput } from "../../local/nomad/access.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import type { PoolAnswer } from "../../local/server-model.ts";
import { VaultModel } from "../../local/vault/model.ts";
import { issueBy, newAuthority } from "../../local/vault/pki.ts";
import {
  READABLE_PATH,
  ROTATED_APP_ROLE,
  ROTATED_PKI_ROLE,
  ROTATED_TOKEN_ROLE,
  setUpForRotation,
} from "../../local/vault/set-up.ts";
import { type AroundCall, directly, wrap } from "./crash.ts";

/** @param around stands around each request to its server. */
type MakeRotated = (clock: VirtualClock, around?: AroundCall) => RotatedThing;

const SETTINGS = {
  name: "rotated",
  secret: "rotated",
  startedBy: "schedule",
  everySeconds: 86_400,
  verifySeconds: 120,
  graceSeconds: 60,
};

const REFUSED = "it is refused";

/** Nomad's as well as Consul's. */
export const TROUBLES = { away: "away", throttled: "throttled", leaderless: "no-leader" } as const;

const FIRST_KEY = Buffer.alloc(32, "first").toString("base64");
const AGENTS = ["agent-1", "agent-2"];

export const VAULT_TROUBLES = {
  away: "away",
  throttled: "throttled",
  sealed: "sealed",
  leaderless: "no-active",
} as const;

const FROM = new VirtualClock().now();

// The same in each world, since to make them takes the longest.
const ROOT = await newAuthority("root", { from: FROM, seconds: 365 * 86_400 });

const COMMON_NAME = "client.global.nomad";
const NAMES = { commonName: COMMON_NAME, hosts: [], addresses: [], uris: [] };
const LIFE = { from: FROM, seconds: 30 * 86_400 };
const FIRST = await issueBy(ROOT, NAMES, LIFE);

const serials = new Map<string, string>();

export const ROTATED_THINGS = {
  "vault-token": (clock, around): RotatedThing => rotatedToken(clock, around),
  "consul-token": (clock, around): RotatedThing => rotatedConsulToken(clock, around),
  "nomad-token": nomadToken,
  "nomad-token for management": managementToken,
  "consul-gossip-key": consulGossip,
  "nomad-gossip-key": nomadGossip,
  "vault-secret-id": (clock, around): RotatedThing => rotatedSecretId(clock, around),
  "vault-certificate": (clock, around): RotatedThing => rotatedCertificate(clock, around),
} as const satisfies Readonly<Record<string, MakeRotated>>;

/** What can befall the server of something that is rotated. */
export type Trouble = "away" | "throttled" | "leaderless" | "sealed";

/** Something that is rotated, on a model of its server. */
export interface RotatedThing {
  readonly rotation: Rotation;
  readonly kind: Kind;
  /** What the secret holds at first; an empty text: it has no version. */
  readonly first: string;
  /** What goes wrong for whoever uses a value now. */
  problem(value: string): string | undefined | Promise<string | undefined>;
  /** Nomad's variables, where a copy of it is in one. */
  readonly variables?: VariableMirrors;
  /** The tokens of Consul's agents, where some are given it. */
  readonly agentTokens?: AgentTokens;
  /** Vault's wrappings, where machines get it in some. */
  readonly wrappings?: RotationServers["wrappings"];
  /** What the copy holds. */
  copy?(): string | undefined;
  /** All that live of those that are rotated, and all that a test of one has left behind. */
  living(): string[];
  /** Who uses it, beside those who read the secret: they renew it. */
  renew?(value: string): void;
  /** What can befall its server. */
  readonly troubles: readonly Trouble[];
  /** All attempts to reach the server fail, or no more. */
  fail(trouble: Trouble | undefined): void;
  /** The next request is carried out, but its answer never arrives. */
  loseAnswer(): void;
}

export function rotationOf<Of extends RotationKind>(
  kind: Of,
  settings: Readonly<Record<string, unknown>> = {},
): Extract<Rotation, { kind: Of }> {
  const [rotation] = Rotate.parse({ of: [{ ...SETTINGS, kind, ...settings }] }).of;
  return rotation as Extract<Rotation, { kind: Of }>;
}

interface Faults<Fault> {
  set(fault: Fault): void;
  next(fault: "answer-lost"): void;
  clear(): void;
}

/** @param faults how the model calls each trouble. */
export function troublesOf<Fault>(
  faults: Faults<Fault>,
  names: Partial<Readonly<Record<Trouble, Fault>>>,
): Pick<RotatedThing, "troubles" | "fail" | "loseAnswer"> {
  return {
    troubles: Object.keys(names) as Trouble[],
    fail(trouble) {
      const fault = trouble && names[trouble];
      if (fault === undefined) faults.clear();
      else faults.set(fault);
    },
    loseAnswer: () => faults.next("answer-lost"),
  };
}

/** Drover's calls to a model that is set up for rotation, each with something around it. */
export function vaultSession(
  model: VaultModel,
  around: AroundCall,
  transport = inProcessVault(model),
): VaultSession {
  const credentials = setUpForRotation(model);
  const login = appRoleLogin({ credentials: async () => credentials });
  return modelVaultSession(model, login, wrap(transport, around));
}

/** The clock of a server that is so many seconds ahead. */
export class ClockAhead extends ModelClock {
  readonly #clock: ModelClock;
  readonly #seconds: number;

  constructor(clock: ModelClock, seconds: number) {
    super();
    this.#clock = clock;
    this.#seconds = seconds;
  }

  now(): Date {
    return plusSeconds(this.#clock.now(), this.#seconds);
  }

  at(when: Date, action: () => unknown): Cancel {
    return this.#clock.at(plusSeconds(when, -this.#seconds), action);
  }
}

/**
 * A token that a role of Vault's has made for whoever renews it.
 * @param first whether its secret holds one at first.
 */
export function rotatedToken(
  clock: VirtualClock,
  around = directly,
  settings = {},
  first = true,
  serverClock: ModelClock = clock,
) {
  const vault = new VaultModel(serverClock);
  const session = vaultSession(vault, around);
  const role = ROTATED_TOKEN_ROLE;
  const rotation = rotationOf("vault-token", { role, testPath: READABLE_PATH, ...settings });
  const ttlSeconds = vault.tokenRoles.get(role)?.periodSeconds ?? 0;
  const newToken = () => vault.createToken({ policies: ["default", "user"], role, ttlSeconds });
  const living = () => usersTokens(vault).map(({ id }) => id);
  return {
    vault,
    /** One that Drover has not made. */
    newToken,
    rotation,
    kind: vaultTokenKind({ session, rotation, deployment: "test", clock }),
    first: first ? newToken() : "",
    problem: (token: string) => (living().includes(token) ? undefined : REFUSED),
    living,
    renew(token: string): void {
      const found = vault.tokens.find(token);
      if (found) vault.tokens.renew(found, 0, true);
    },
    ...troublesOf(vault.faults, VAULT_TROUBLES),
  };
}

/**
 * A secret id of an AppRole role; its user holds no token of it, so that each one that lives is left over.
 * @param first whether its secret holds one at first.
 */
export function rotatedSecretId(
  clock: VirtualClock,
  around = directly,
  settings = {},
  first = true,
) {
  const vault = new VaultModel(clock);
  const session = vaultSession(vault, around);
  const rotation = rotationOf("vault-secret-id", { role: ROTATED_APP_ROLE, ...settings });
  // Longer than an attempt: what a test of it leaves is seen at the end.
  vault.addAppRole(ROTATED_APP_ROLE, { policies: ["user"], tokenTtlSeconds: 86_400 });
  const role = vault.appRoles.get("approle")?.get(ROTATED_APP_ROLE);
  if (!role) throw new Error("there is no such role");
  const { roleId, secretIds } = role;
  const newSecretId = () =>
    JSON.stringify({ roleId, secretId: vault.addSecretId(ROTATED_APP_ROLE).secretId });
  const opens = (secretId: string) => {
    const found = secretIds.bySecret(secretId);
    return found !== undefined && !secretIds.hasExpired(found);
  };
  return {
    vault,
    session,
    /** What a secret holds of one that Drover has not made. */
    newSecretId,
    rotation,
    kind: vaultSecretIdKind({ session, rotation, deployment: "test" }),
    first: first ? newSecretId() : "",
    problem: (secretId: string) => (opens(secretId) ? undefined : "it can't log in"),
    living: () => [
      ...secretIds.listed().map((each) => each.secretId),
      ...usersTokens(vault).map(({ accessor }) => `the token ${accessor}`),
    ],
    ...troublesOf(vault.faults, VAULT_TROUBLES),
  };
}

/** Those that what is rotated opens, but for Drover's own. */
function usersTokens(model: VaultModel) {
  return model.liveTokens().filter(({ policies }) => policies.includes("user"));
}

/**
 * A certificate of Vault's PKI that is rotated.
 * @param first what its secret holds at first; null: nothing.
 */
export function rotatedCertificate(
  clock: VirtualClock,
  around = directly,
  first: typeof FIRST | null = FIRST,
  serverClock: ModelClock = clock,
) {
  const model = new VaultModel(serverClock);
  const session = vaultSession(model, around);
  const pki = model.mountPki();
  pki.addRoot(ROOT);
  pki.addRole(ROTATED_PKI_ROLE, { allowedDomains: ["nomad"], allowedUriSans: ["drover://*"] });
  if (first) pki.store(first.certificate);
  const rotation = rotationOf("vault-certificate", {
    role: ROTATED_PKI_ROLE,
    commonName: COMMON_NAME,
  });
  const isAlive = (value: string) => {
    const found = pki.certificate(serialIn(value));
    return found !== undefined && !found.revokedAt && found.expiresAt > clock.now();
  };
  return {
    pki,
    rotation,
    kind: vaultCertificateKind({ session, rotation, deployment: "test", clock }),
    first: first ? JSON.stringify({ ...first, certificate: canonical(first.certificate) }) : "",
    problem: (value: string) => (isAlive(value) ? undefined : "it is revoked"),
    living: () => pki.living().map((serial) => canonical(pki.certificate(serial)?.pem ?? "")),
    ...troublesOf(model.faults, VAULT_TROUBLES),
  };
}

/** The serial number of the certificate in a secret's text, or in the text itself; read once. */
function serialIn(value: string): string {
  const known = serials.get(value);
  if (known) return known;
  const pem: string = value.startsWith("{") ? JSON.parse(value).certificate : value;
  const { serialNumber } = new X509Certificate(pem);
  const serial = (serialNumber.match(/../g) ?? []).join(":");
  serials.set(value, serial);
  return serial;
}

function canonical(pem: string): string {
  return new X509Certificate(pem).toString();
}

/** Drover's calls to a model, each with something around it. */
export function consulSession(model: ConsulModel, around: AroundCall) {
  return modelConsulSession(model, undefined, wrap(inProcessConsul(model), around));
}

/** Drover's calls to a model, each with something around it. */
export function nomadSession(model: NomadModel, around: AroundCall) {
  return modelNomadSession(model, undefined, wrap(inProcessNomad(model), around));
}

/** @param settings of its rotation. */
export function rotatedConsulToken(clock: VirtualClock, around = directly, settings = {}) {
  const consul = new ConsulModel(clock);
  const rotation = rotationOf("consul-token", { testPath: "/v1/agent/self", ...settings });
  const first = consul.createToken({
    nodePrefix: { "": "write" },
    agentPrefix: { "": "read" },
    description: "drover",
  });
  const session = consulSession(consul, around);
  const tokens = () =>
    consul.tokens().filter(({ description }) => description.startsWith("drover"));
  return {
    consul,
    rotation,
    kind: consulTokenKind({ deployment: "test", session, rotation }),
    first,
    problem: (token: string) => (consul.access.caller(token) === "unknown" ? REFUSED : undefined),
    living: () => tokens().map(({ secretId }) => secretId),
    ...troublesOf(consul.faults, TROUBLES),
  };
}

function nomadToken(clock: VirtualClock, around = directly): RotatedThing {
  return tokenOfNomad(clock, around, { input: { node: "read" }, testPath: "/v1/nodes" });
}

function managementToken(clock: VirtualClock, around = directly): RotatedThing {
  const input = { type: "management" } as const;
  return tokenOfNomad(clock, around, { input, testPath: "/v1/acl/tokens" });
}

function tokenOfNomad(
  clock: VirtualClock,
  around: AroundCall,
  { input, testPath }: { readonly input: TokenInput; readonly testPath: string },
): RotatedThing {
  const model = new NomadModel(clock);
  const nomadVariable = { path: "nomad/jobs/web", namespace: "web" };
  const rotation = rotationOf("nomad-token", { testPath, nomadVariable });
  const first = model.createToken({ ...input, name: "drover" });
  const copy = () => model.variables.get(nomadVariable.namespace, nomadVariable.path)?.items.token;
  const session = nomadSession(model, around);
  const { type = "client" } = input;
  const isRefused = (token: string) => model.access.token(token)?.type !== type;
  return {
    rotation,
    kind: nomadTokenKind({ deployment: "test", session, rotation, clock }),
    first,
    problem(token) {
      if (isRefused(copy() ?? token)) return "what the job reads is refused";
      return isRefused(token) ? REFUSED : undefined;
    },
    variables: createVariableMirrors(session),
    copy,
    living: () =>
      model.access
        .all()
        .filter(({ name }) => name.startsWith("drover"))
        .map(({ secretId }) => secretId),
    ...troublesOf(model.faults, TROUBLES),
  };
}

function consulGossip(clock: VirtualClock, around = directly): RotatedThing {
  const model = new ConsulModel(clock, { gossipKey: FIRST_KEY });
  for (const name of AGENTS) model.startAgent({ name });
  return {
    rotation: rotationOf("consul-gossip-key"),
    kind: consulGossipKey(consulSession(model, around), clock),
    ...gossip(() => model.gossip.list()),
    ...troublesOf(model.faults, TROUBLES),
  };
}

function nomadGossip(clock: VirtualClock, around = directly): RotatedThing {
  const model = new NomadModel(clock, { servers: 3, gossipKey: FIRST_KEY });
  return {
    rotation: rotationOf("nomad-gossip-key"),
    kind: nomadGossipKey(nomadSession(model, around), clock),
    ...gossip(() => [model.gossip.list()]),
    ...troublesOf(model.faults, TROUBLES),
  };
}

/** No member may encrypt with what another one can't decrypt, whatever a secret holds. */
function gossip(pools: () => readonly PoolAnswer[]) {
  return {
    first: FIRST_KEY,
    problem(): string | undefined {
      const cutOff = pools().flatMap(({ keys, primaries, members }) =>
        Object.keys(primaries).filter((key) => keys[key] !== members),
      );
      return cutOff.length > 0 ? "some members can't decrypt what others say" : undefined;
    },
    living: () => [...new Set(pools().flatMap(({ keys }) => Object.keys(keys)))],
  };
}
