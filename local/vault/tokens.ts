import { type Cancel, type ModelClock, plusSeconds } from "../clock.ts";

export interface ModelToken {
  readonly id: string;
  readonly accessor: string;
  readonly policies: readonly string[];
  readonly meta: Readonly<Record<string, string>> | null;
  /** What made it, such as `auth/approle/login`. */
  readonly path: string;
  readonly createdAt: Date;
  /** How long it was made to live; 0: it does not expire. */
  readonly ttlSeconds: number;
  /** Null: it does not expire. */
  readonly expiresAt: Date | null;
  readonly renewedAt?: Date;
  /** The token that it ends with; undefined for an orphan. */
  readonly parent?: string;
  /** The token role that made it. */
  readonly role?: string;
  readonly isRenewable: boolean;
  /** 0: it was made for any number of uses. */
  readonly numUses: number;
  readonly usesLeft: number;
  /** Where it may come from; empty: from anywhere. */
  readonly boundCidrs: readonly string[];
  /** It ends so long after its creation, however often it is renewed; 0: it does not. */
  readonly explicitMaxSeconds: number;
}

export type TokenInput = Pick<ModelToken, "policies"> &
  Partial<
    Pick<
      ModelToken,
      | "meta"
      | "path"
      | "ttlSeconds"
      | "parent"
      | "role"
      | "isRenewable"
      | "numUses"
      | "boundCidrs"
      | "explicitMaxSeconds"
    >
  >;

interface Entry {
  token: ModelToken;
  cancel: Cancel | undefined;
  /** Revokes what was leased with it. */
  readonly leases: Set<() => void>;
  /** Some may have ended. */
  readonly children: Set<string>;
}

/** Vault's `max_lease_ttl`, and its default: what is not periodic lives no longer than that. */
export const LONGEST_SECONDS = 2_764_800;

/** Of OpenBao's tokens. */
const PREFIX = "s.";

/** The tokens that have neither expired nor been revoked. */
export class Tokens {
  readonly #clock: ModelClock;
  readonly #newId: () => string;
  readonly #byId = new Map<string, Entry>();
  readonly #byAccessor = new Map<string, Entry>();

  constructor(clock: ModelClock, newId: () => string) {
    this.#clock = clock;
    this.#newId = newId;
  }

  create(input: TokenInput): ModelToken {
    const token = newToken(input, this.#clock.now(), this.#newId);
    const entry: Entry = { token, cancel: undefined, leases: new Set(), children: new Set() };
    this.#byId.set(token.id, entry);
    this.#byAccessor.set(token.accessor, entry);
    if (token.parent !== undefined) this.#byId.get(token.parent)?.children.add(token.id);
    this.#endInTime(entry);
    return token;
  }

  find(id: string | undefined): ModelToken | undefined {
    return id === undefined ? undefined : this.#byId.get(id)?.token;
  }

  byAccessor(accessor: string): ModelToken | undefined {
    return this.#byAccessor.get(accessor)?.token;
  }

  all(): ModelToken[] {
    return [...this.#byId.values()].map(({ token }) => token);
  }

  /**
   * The token a request came with, one use less of it.
   * @returns undefined too when it is bound to addresses, which none of the model's callers has: Vault
   * says no more of it.
   */
  use(id: string): ModelToken | undefined {
    const entry = this.#byId.get(id);
    if (!entry || entry.token.boundCidrs.length > 0) return undefined;
    const { numUses, usesLeft } = entry.token;
    if (numUses > 0) entry.token = { ...entry.token, usesLeft: usesLeft - 1 };
    if (numUses > 0 && usesLeft === 1) this.revoke(entry.token);
    return entry.token;
  }

  /** Has it live for so many seconds from now, or for as many as it was made for. */
  renew({ id, ttlSeconds }: ModelToken, seconds: number, isPeriodic: boolean): ModelToken {
    const entry = this.#byId.get(id);
    if (!entry) throw new Error("this token is dead");
    const now = this.#clock.now();
    const wanted = plusSeconds(now, seconds || ttlSeconds);
    const { createdAt, explicitMaxSeconds } = entry.token;
    const mostSeconds = explicitMaxSeconds || (isPeriodic ? Infinity : LONGEST_SECONDS);
    const last = mostSeconds < Infinity ? plusSeconds(createdAt, mostSeconds) : wanted;
    const expiresAt = wanted < last ? wanted : last;
    entry.token = { ...entry.token, expiresAt, renewedAt: now };
    this.#endInTime(entry);
    return entry.token;
  }

  /** Ends a token, its children, and what was leased by it. */
  revoke({ id, accessor }: ModelToken): void {
    const entry = this.#byId.get(id);
    if (!entry) return;
    this.#byId.delete(id);
    this.#byAccessor.delete(accessor);
    entry.cancel?.();
    for (const end of entry.leases) end();
    for (const child of entry.children) {
      const token = this.find(child);
      if (token) this.revoke(token);
    }
  }

  /** Calls `end` when so many seconds are over or the token ends, whichever comes first. */
  lease({ id }: ModelToken, seconds: number, end: () => void): void {
    const leases = this.#byId.get(id)?.leases;
    const once = () => {
      cancel();
      leases?.delete(once);
      end();
    };
    const cancel = this.#clock.in(seconds, once);
    leases?.add(once);
  }

  #endInTime(entry: Entry): void {
    entry.cancel?.();
    const { token } = entry;
    entry.cancel = token.expiresAt
      ? this.#clock.at(token.expiresAt, () => this.revoke(token))
      : undefined;
  }
}

function newToken(input: TokenInput, createdAt: Date, newId: () => string): ModelToken {
  const { ttlSeconds = 0, numUses = 0 } = input;
  return {
    meta: null,
    path: "auth/token/create",
    isRenewable: ttlSeconds > 0,
    boundCidrs: [],
    explicitMaxSeconds: 0,
    ...input,
    ttlSeconds,
    numUses,
    usesLeft: numUses,
    id: PREFIX + newId(),
    accessor: newId(),
    createdAt,
    expiresAt: ttlSeconds > 0 ? plusSeconds(createdAt, ttlSeconds) : null,
  };
}

/** A role of `auth/token/create/:role`. */
export interface TokenRole {
  readonly isOrphan: boolean;
  /** 0: the tokens are not periodic. */
  readonly periodSeconds: number;
  /** Empty: those of whoever asks. */
  readonly allowedPolicies: readonly string[];
  readonly isRenewable: boolean;
  /** 0: any number. */
  readonly numUses: number;
  /** Where the tokens may come from; empty: from anywhere. */
  readonly boundCidrs: readonly string[];
  /** 0: they live for as long as they are renewed. */
  readonly explicitMaxSeconds: number;
}

/** Vault's defaults. */
export const NEW_TOKEN_ROLE: TokenRole = {
  isOrphan: false,
  periodSeconds: 0,
  allowedPolicies: [],
  isRenewable: true,
  numUses: 0,
  boundCidrs: [],
  explicitMaxSeconds: 0,
};

type Capability = "create" | "read" | "update" | "delete" | "list" | "sudo" | "deny";

interface Rule {
  /** The paths that it covers. */
  readonly pattern: RegExp;
  /** Of its path, the characters that are no wildcard; Infinity when it has none. */
  readonly closeness: number;
  readonly capabilities: readonly string[];
  readonly minWrappingSeconds: number;
  readonly maxWrappingSeconds: number;
}

/** The policies of a token that is not made without the default one. */
export function withDefault(policies: readonly string[]): string[] {
  return [...new Set(["default", ...policies])].sort();
}

/** Every token has it, unless it was made without. */
export const DEFAULT_POLICY = `
path "auth/token/lookup-self" { capabilities = ["read"] }
path "auth/token/renew-self" { capabilities = ["update"] }
path "auth/token/revoke-self" { capabilities = ["update"] }
path "sys/capabilities-self" { capabilities = ["update"] }
path "sys/wrapping/wrap" { capabilities = ["update"] }
path "sys/wrapping/lookup" { capabilities = ["update"] }
path "sys/wrapping/unwrap" { capabilities = ["update"] }
`;

/** A policy in HCL, of which the model reads paths, capabilities and the wrapping limits. */
export class Policy {
  readonly text: string;
  readonly rules: readonly Rule[];

  /** @throws for text in which it finds no rule. */
  constructor(text: string) {
    this.text = text;
    const code = text.replace(/^\s*#.*$/gm, "");
    this.rules = [...code.matchAll(/path\s+"([^"]+)"\s*\{([^}]*)\}/g)].map(([, path = "", body]) =>
      rule(path, body ?? ""),
    );
    if (this.rules.length === 0) throw new Error("there is no rule in this policy");
  }
}

/** Whether policies allow a request. The rule that fits closest counts, whatever the others say. */
export function allows(
  policies: readonly Policy[],
  path: string,
  capability: Capability,
  wrapSeconds: number,
): boolean {
  // A list's path ends in a slash, but a rule without it covers it too, unless there is one with it.
  const paths = capability === "list" ? [path, path.replace(/\/$/, "")] : [path];
  const all = policies.flatMap((policy) => policy.rules);
  const candidates = paths.map((each) => all.filter(({ pattern }) => pattern.test(each)));
  const found = candidates.find((rules) => rules.length > 0) ?? [];
  const closest = Math.max(...found.map(({ closeness }) => closeness));
  const rules = found.filter(({ closeness }) => closeness === closest);
  const capabilities = rules.flatMap((rule) => rule.capabilities);
  if (!capabilities.includes(capability) || capabilities.includes("deny")) return false;
  return rules.some(
    ({ minWrappingSeconds, maxWrappingSeconds }) =>
      wrapSeconds >= minWrappingSeconds && wrapSeconds <= maxWrappingSeconds,
  );
}

function rule(path: string, body: string): Rule {
  const list = /capabilities\s*=\s*\[([^\]]*)\]/.exec(body)?.[1] ?? "";
  const limit = (name: string) =>
    seconds(new RegExp(`${name}\\s*=\\s*"?([0-9smhd]+)"?`).exec(body)?.[1]);
  // `*` may stand at the end, `+` for whole segments.
  const source = path.replace(/\*$/, "").split("+").map(RegExp.escape).join("[^/]+");
  const hasWildcard = /[*+]/.test(path);
  return {
    pattern: new RegExp(`^${source}${path.endsWith("*") ? "" : "$"}`),
    closeness: hasWildcard ? path.replace(/[*+]/g, "").length : Number.POSITIVE_INFINITY,
    capabilities: [...list.matchAll(/"([a-z]+)"/g)].map(([, name = ""]) => name),
    minWrappingSeconds: limit("min_wrapping_ttl") ?? 0,
    maxWrappingSeconds: limit("max_wrapping_ttl") ?? Number.POSITIVE_INFINITY,
  };
}

/** A token for one use, whoever made it; its path is that of the answer inside. */
export interface Wrapping extends ModelToken {
  /** The body of the answer inside. */
  readonly content: unknown;
}

/** Wrapped answers: whoever has the wrapping token can fetch each of them once. */
export class Wrappings {
  readonly #clock: ModelClock;
  readonly #newId: () => string;
  readonly #wrappings = new Map<string, Wrapping>();

  constructor(clock: ModelClock, newId: () => string) {
    this.#clock = clock;
    this.#newId = newId;
  }

  wrap(path: string, ttlSeconds: number, content: unknown): Wrapping {
    const policies = ["response-wrapping"];
    const input = { policies, path, ttlSeconds, numUses: 1, isRenewable: false };
    const wrapping = { ...newToken(input, this.#clock.now(), this.#newId), content };
    this.#wrappings.set(wrapping.id, wrapping);
    return wrapping;
  }

  /** @returns undefined when it was unwrapped, has expired, or never was. */
  find(token: string): Wrapping | undefined {
    const found = this.#wrappings.get(token);
    return found?.expiresAt && found.expiresAt <= this.#clock.now() ? undefined : found;
  }

  /** Like `find`, by its accessor. */
  byAccessor(accessor: string): Wrapping | undefined {
    const found = [...this.#wrappings.values()].find((each) => each.accessor === accessor);
    return found && this.find(found.id);
  }

  /** Like `find`, and removes it. */
  take(token: string): Wrapping | undefined {
    const found = this.find(token);
    this.#wrappings.delete(token);
    return found;
  }
}

const SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 };

/** A duration in seconds, as Vault reads one: a number, `"90"`, `"90s"`, `"1h30m"`; else undefined. */
export function seconds(value: unknown): number | undefined {
  if (typeof value === "number") return value;
  if (typeof value !== "string" || value === "") return undefined;
  if (/^\d+$/.test(value)) return Number(value);
  if (!/^(\d+[smhd])+$/.test(value)) return undefined;
  return [...value.matchAll(/(\d+)([smhd])/g)].reduce(
    (sum, [, count, unit = ""]) => sum + Number(count) * (SECONDS[unit] ?? 0),
    0,
  );
}
