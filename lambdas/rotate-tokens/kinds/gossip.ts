import { createHash, randomBytes } from "node:crypto";
import type { ApiClientOptions } from "../../../core/clients/http/api.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import type { CredentialStatus, Kind, Value } from "../ports.ts";

/**
 * The key with which a cluster's agents encrypt their gossip. Every agent gets the new key before any uses it, and all use it
 * before the old key is removed, so no agent is ever cut off. A key's accessor is its fingerprint.
 */
export function gossipKind(keyring: Keyring, clock: Clock): Kind {
  const { system } = keyring;

  async function lookUp(accessor: string): Promise<CredentialStatus | undefined> {
    return findKeyByFingerprint(accessor, await keyring.pools()) === undefined
      ? undefined
      : { accessor };
  }

  /** Installs a key on all members. @returns a message about the members that still lack it. */
  async function installKey(key: string): Promise<string | undefined> {
    const lack = async () => describeMissingKey(key, await keyring.pools());
    if (!(await catchPartialFailure(lack()))) return undefined;
    return catchPartialFailure(keyring.change("install", key).then(lack));
  }

  /** A first value that no member has may belong to another cluster. */
  async function checkMint(before: Value, wasValid: boolean): Promise<void> {
    const old = fingerprintOf(keyOf(before, system));
    if (wasValid || (await lookUp(old))) return;
    const text = `no cluster member has gossip key ${old}, which the secret holds: store the key that is in use in the secret`;
    throw new PortError(system, "invalid", text);
  }

  return {
    isRenewed: false,
    checkMint,

    generateValue: async () => ({ key: randomBytes(KEY_BYTES).toString("base64") }),

    async mint(_attempt, before, generated = {}, wasValid = false) {
      await checkMint(before, wasValid);
      const key = keyOf(generated, system);
      return { value: { key }, accessor: fingerprintOf(key), createdAt: clock.now() };
    },

    // A new key is stored in the secret before any member has it, so there are no orphans.
    madeFor: async () => [],

    identify: (value) => lookUp(fingerprintOf(keyOf(value, system))),

    lookUp,

    async test(value) {
      const why = describeMissingKey(keyOf(value, system), await keyring.pools());
      return why === undefined ? { works: true } : { works: false, why };
    },

    distribute: (value) => installKey(keyOf(value, system)),

    async use(value) {
      const key = keyOf(value, system);
      // Members that have joined since the test only have the old key.
      const lack = await installKey(key);
      if (lack) return lack;
      const used = keyring.change("use", key).then(() => keyring.pools());
      return catchPartialFailure(used.then((pools) => describeOtherPrimaries(key, pools)));
    },

    async revoke(accessor) {
      const pools = await keyring.pools();
      const key = findKeyByFingerprint(accessor, pools);
      if (key === undefined) return;
      const users = describeKeyUsers(key, pools);
      if (users) {
        throw new PortError(system, "invalid", `key ${accessor} is not removed: ${users}`);
      }
      await keyring.change("remove", key);
    },
  };
}

function findKeyByFingerprint(accessor: string, pools: readonly Pool[]): string | undefined {
  return pools
    .flatMap(({ keys }) => [...keys.keys()])
    .find((key) => fingerprintOf(key) === accessor);
}

/** For AES-256. */
const KEY_BYTES = 32;
const FINGERPRINT_LENGTH = 16;

/** A fingerprint that identifies the key in logs and records without revealing it. */
export function fingerprintOf(key: string): string {
  return createHash("sha256").update(key).digest("hex").slice(0, FINGERPRINT_LENGTH);
}

/**
 * The key in a secret's value. A plain-text secret is read as the field `token`.
 * @throws {PortError} `invalid` when the value has no key.
 */
function keyOf({ key, token }: Value, system: string): string {
  const text = (key ?? token)?.trim();
  if (text) return text;
  throw new PortError(system, "invalid", "the secret has no field key: put the gossip key into it");
}

/** Agents that gossip with each other, and how many of them have which key. */
export interface Pool {
  /** For messages. */
  readonly name: string;
  readonly members: number;
  readonly keys: ReadonlyMap<string, number>;
  /** How many members have each key as their primary; undefined if the server does not report that. */
  readonly primaries: ReadonlyMap<string, number> | undefined;
}

/**
 * The gossip keys of a cluster's agents. Each call asks every member of every pool, and may be repeated. Methods
 * throw a `PortError`, also when only some members have answered.
 */
export interface Keyring {
  readonly system: "consul" | "nomad";
  pools(): Promise<readonly Pool[]>;
  /** Members refuse to use a key that they lack, and to remove their primary key. */
  change(what: "install" | "use" | "remove", key: string): Promise<void>;
}

/**
 * The options of keyring calls. A server responds once all members have answered or Serf's timeout has passed, which grows with
 * the cluster. So the calls are not retried immediately.
 */
export const KEYRING_CALLS = {
  requestTimeoutSeconds: 8,
  retry: { retries: 0, totalMilliseconds: 8_000 },
} as const satisfies Partial<ApiClientOptions>;

/** Serf's error text when some of the members have not answered, or have refused. */
const PARTIAL_FAILURE = /\d+\/\d+ nodes reported/;

/** Returns Serf's partial failure as a reason to wait, instead of throwing it. */
async function catchPartialFailure(
  request: Promise<string | undefined>,
): Promise<string | undefined> {
  return request.catch((error: unknown) => {
    const isPartialFailure =
      error instanceof PortError &&
      error.kind === "unavailable" &&
      PARTIAL_FAILURE.test(error.message);
    if (isPartialFailure) return error.message;
    throw error;
  });
}

/** A message about the members that lack the key; undefined when all have it. */
function describeMissingKey(key: string, pools: readonly Pool[]): string | undefined {
  return describe(pools, "lack the key", ({ members, keys }) => members - (keys.get(key) ?? 0));
}

/** A message about the members whose primary is another key. Pools that don't report primaries are skipped. */
function describeOtherPrimaries(key: string, pools: readonly Pool[]): string | undefined {
  return describe(pools, "do not encrypt with the key", ({ members, primaries }) =>
    primaries ? members - (primaries.get(key) ?? 0) : 0,
  );
}

/** A message about the members whose primary is this key. Pools that don't report primaries are skipped. */
function describeKeyUsers(key: string, pools: readonly Pool[]): string | undefined {
  return describe(pools, "encrypt with the key", ({ primaries }) => primaries?.get(key) ?? 0);
}

function describe(
  pools: readonly Pool[],
  what: string,
  count: (pool: Pool) => number,
): string | undefined {
  const found = pools.flatMap((pool) => {
    const some = count(pool);
    return some > 0 ? [`${some} of ${pool.members} members of ${pool.name} ${what}`] : [];
  });
  return found.join(", ") || undefined;
}
