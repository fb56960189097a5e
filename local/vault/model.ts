import type { ModelClock } from "../clock.ts";
import { FaultQueue, type Seed, TimeAndChance } from "../server-model.ts";
import {
  type AppRole,
  type AppRoleInput,
  type JwtAuthOptions,
  type ModelSecretId,
  newAppRole,
  type SecretIdInput,
} from "./auth-methods.ts";
import { Pki } from "./pki.ts";
import {
  DEFAULT_POLICY,
  type ModelToken,
  NEW_TOKEN_ROLE,
  Policy,
  type TokenInput,
  type TokenRole,
  Tokens,
  Wrappings,
} from "./tokens.ts";

interface VaultModelOptions {
  /** Decides ids. @default 1 */
  readonly seed?: Seed;
  /** Whether it was never initialised. @default false */
  readonly isNew?: boolean;
}

/**
 * A Vault or OpenBao in memory. Time is the clock's. Programs talk to it through `startVaultFace` or
 * `modelVaultSession`; the methods here are for what its operators set up and for looking at it.
 */
export class VaultModel {
  readonly clock: ModelClock;
  readonly faults = new FaultQueue<FaultKind>();
  readonly tokens: Tokens;
  readonly wrappings: Wrappings;
  /** The roles of each AppRole auth method, by mount and name. */
  readonly appRoles = new Map<string, Map<string, AppRole>>();
  /** JWT auth methods, by mount. */
  readonly jwtAuths = new Map<string, JwtAuthOptions>();
  /** Secrets engines for the tokens of other systems, by mount. */
  readonly engines = new Map<string, Engine>();
  /** PKI secrets engines, by mount. */
  readonly pkis = new Map<string, Pki>();
  readonly tokenRoles = new Map<string, TokenRole>();
  /** Of a KV engine of version 2 at `secret`, by path. */
  readonly secrets = new Map<string, Readonly<Record<string, string>>>();
  /** The key that the storage is encrypted with. */
  barrier: { readonly term: number; readonly installedAt: Date };
  /** A token that may do everything; empty for a new server. */
  readonly rootToken: string;
  /** The paths of secrets engines, auth methods and audit devices that were mounted over HTTP. */
  readonly mounts = {
    mounts: new Set<string>(),
    auth: new Set<string>(),
    audit: new Set<string>(),
  };
  /** Settings by path, as they were written. */
  readonly kept = new Map<string, object>();
  isInitialised: boolean;
  isSealed: boolean;
  /** A standby says so in `sys/health`, and forwards everything else. */
  isStandby = false;
  readonly #source: TimeAndChance;
  readonly #policies = new Map([["default", new Policy(DEFAULT_POLICY)]]);

  constructor(clock: ModelClock, { seed = 1, isNew = false }: VaultModelOptions = {}) {
    this.clock = clock;
    this.#source = new TimeAndChance(clock, seed);
    const newTokenId = () => randomText(this.#source.chance);
    this.tokens = new Tokens(clock, newTokenId);
    this.wrappings = new Wrappings(clock, newTokenId);
    this.barrier = { term: 1, installedAt: clock.now() };
    this.isInitialised = !isNew;
    this.isSealed = isNew;
    this.rootToken = isNew ? "" : this.initialise();
  }

  /** Makes the first token, which may do everything, and unseals the server. */
  initialise(): string {
    this.isInitialised = true;
    this.isSealed = false;
    return this.tokens.create({ policies: ["root"] }).id;
  }

  /** @param text in HCL. */
  putPolicy(name: string, text: string): void {
    this.#policies.set(name, new Policy(text));
  }

  /** The policies with these names; those nobody has put allow nothing. */
  policies(names: readonly string[]): Policy[] {
    return names.flatMap((name) => this.#policies.get(name) ?? []);
  }

  /** @returns the token. */
  createToken(input: TokenInput): string {
    return this.tokens.create(input).id;
  }

  /** Adds a role for `auth/token/create`. */
  addTokenRole(name: string, input: Partial<TokenRole>): void {
    this.tokenRoles.set(name, { ...NEW_TOKEN_ROLE, ...input });
  }

  /** Adds a role of AppRole, with the auth method where there is none. @returns its role id. */
  addAppRole(name: string, input: AppRoleInput, mount = "approle"): string {
    const role = newAppRole(name, input, this.#source);
    this.appRoles.getOrInsert(mount, new Map()).set(name, role);
    return role.roleId;
  }

  /** @throws when there is no such role. */
  addSecretId(role: string, input: Partial<SecretIdInput> = {}, mount = "approle"): ModelSecretId {
    const found = this.appRoles.get(mount)?.get(role);
    if (!found) throw new Error(`there is no role ${role} under ${mount}`);
    return found.secretIds.create({ metadata: {}, numUses: 0, ttlSeconds: 0, ...input });
  }

  /** Mounts a PKI secrets engine that has a root. */
  mountPki(mount = "pki"): Pki {
    const pki = new Pki(this.#source);
    pki.addRoot();
    this.pkis.set(mount, pki);
    return pki;
  }

  /** Every secret id that somebody could still log in with, Drover's own among them. */
  secretIds(): ModelSecretId[] {
    const roles = [...this.appRoles.values()].flatMap((mount) => [...mount.values()]);
    return roles.flatMap(({ secretIds }) =>
      secretIds.listed().filter((each) => !secretIds.hasExpired(each)),
    );
  }

  /** Every token that lives. */
  liveTokens(): ModelToken[] {
    return this.tokens.all();
  }

  /** What a search for a node finds: the secret ids and tokens with its id in their metadata. */
  ofNode(id: string): { secretIds: ModelSecretId[]; tokens: ModelToken[] } {
    return {
      secretIds: this.secretIds().filter(({ metadata }) => metadata.instance_id === id),
      tokens: this.liveTokens().filter(({ meta }) => meta?.instance_id === id),
    };
  }
}

/** As the random part of tokens and accessors: 24 letters and digits. */
function randomText(chance: () => number): string {
  const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
  return Array.from({ length: 24 }, () => letters[Math.floor(chance() * letters.length)]).join("");
}

/** What a secrets engine issued. */
interface Issued {
  /** As the answer has it: `secret_id` and `accessor_id` of Nomad, `token` and `accessor` of Consul. */
  readonly data: Readonly<Record<string, string>>;
  /** Ends it where it was issued. */
  revoke(): void;
}

/** A secrets engine for the tokens of another system. */
interface Engine {
  readonly ttlSeconds: number;
  /** @returns undefined when there is no such role. */
  issue(role: string): Issued | undefined;
}

/** What can be wrong with Vault's servers as a caller sees it. */
export type FaultKind =
  /** Nobody answers: the connection is refused or dropped. */
  | "away"
  /** 429: a rate limit quota. */
  | "throttled"
  /** 503: this server is sealed. */
  | "sealed"
  /** A standby of OpenBao whose active server is gone: it answers what it can read, and 307 to all else. */
  | "no-active"
  /** 403: the token is unknown, whatever it is. */
  | "denied"
  /** The request is carried out, but the answer never arrives. */
  | "answer-lost";
