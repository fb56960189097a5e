import { beforeEach, describe, expect, test } from "vitest";
import { readOwnSecretId } from "../../../lambdas/rotate-tokens/clients/watched.ts";
import {
  vaultWrappings,
  type Wrapping,
} from "../../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import type { Value } from "../../../lambdas/rotate-tokens/ports.ts";
import { ROTATED_APP_ROLE } from "../../../local/vault/set-up.ts";
import { newAttempt } from "../shared.ts";
import { asRoot, call, secretIdKind, sessionOf, unwrap, type VaultServer } from "./server.ts";

const invalid = { name: "PortError", system: "vault", kind: "invalid" };
const denied = { name: "PortError", system: "vault", kind: "denied" };

/** What the rotation of secret ids relies on. */
export function vaultSecretIdRotationContract(server: () => VaultServer): void {
  const choose = async (kind = secretIdKind(server()), attempt = newAttempt()) =>
    (await kind.generateValue?.(attempt)) ?? {};
  const make = async (kind = secretIdKind(server()), attempt = newAttempt()) =>
    kind.mint(attempt, {}, await choose(kind, attempt));
  const logIn = ({ roleId, secretId }: Value) => {
    const body = { role_id: roleId, secret_id: secretId };
    return call(server(), "POST", "auth/approle/login", { body });
  };
  const tokens = async (): Promise<string[]> =>
    (await asRoot(server(), "GET", "auth/token/accessors?list=true")).body.data.keys;

  describe("a secret id that is rotated", () => {
    test("is chosen first, opens nothing until it is minted, and is minted once", async () => {
      const kind = secretIdKind(server());
      const attempt = newAttempt();
      const chosen = await choose(kind, attempt);
      expect(chosen).toEqual({
        roleId: expect.any(String),
        secretId: expect.stringMatching(/^[0-9a-f]{64}$/),
      });
      expect(await kind.identify(chosen)).toBeUndefined();
      expect((await logIn(chosen)).status).toBe(400);
      const minted = await kind.mint(attempt, {}, chosen);
      expect(minted.value).toEqual({ ...chosen, accessor: minted.accessor });
      expect(await kind.mint(attempt, {}, chosen)).toEqual(minted);
      expect(await kind.madeFor(attempt)).toEqual([minted.accessor]);
      expect(await kind.madeFor()).toContain(minted.accessor);
      expect((await logIn(chosen)).status).toBe(200);
    });

    test("lives beside others, and is known by its value or its accessor", async () => {
      const kind = secretIdKind(server());
      const all = [await make(kind), await make(kind), await make(kind)];
      for (const { value, accessor, createdAt } of all) {
        const { roleId = "", secretId = "" } = value;
        const standing = { accessor, createdAt };
        expect(await kind.identify({ roleId, secretId })).toEqual(standing);
        expect(await kind.lookUp(accessor)).toEqual(standing);
        expect((await logIn(value)).status).toBe(200);
      }
    });

    test("says what it was made for", async () => {
      const attempt = newAttempt();
      const { accessor, value } = await make(secretIdKind(server()), attempt);
      const metadata = {
        drover: "contract",
        drover_rotation: "backup-login",
        drover_attempt: attempt,
      };
      const path = `auth/approle/role/${ROTATED_APP_ROLE}/secret-id-accessor/lookup`;
      const looked = await asRoot(server(), "POST", path, { secret_id_accessor: accessor });
      expect(looked.body.data).toMatchObject({ metadata, secret_id_num_uses: 0 });
      // The tokens of its users say so too.
      expect((await logIn(value)).body.auth.metadata).toEqual({
        ...metadata,
        role_name: ROTATED_APP_ROLE,
      });
      expect(await secretIdKind(server()).madeFor(newAttempt())).toEqual([]);
    });

    test("is tested by a login that leaves no token", async () => {
      const kind = secretIdKind(server());
      const { value } = await make(kind);
      const before = await tokens();
      expect(await kind.test(value)).toEqual({ works: true });
      expect((await tokens()).toSorted()).toEqual(before.toSorted());
      const other = { ...value, roleId: "another" };
      const trial = await kind.test(other);
      expect(trial).toEqual({
        works: false,
        why: expect.stringContaining("invalid role or secret"),
      });
      expect(JSON.stringify(trial)).not.toContain(value.secretId);
    });

    test("has what a test left that broke off ended, and no login of another one", async () => {
      const kind = secretIdKind(server());
      const [attempt, another] = [newAttempt(), newAttempt()];
      const [tested, used] = [await make(kind, attempt), await make(kind, another)];
      const left = (await logIn(tested.value)).body.auth.accessor;
      const kept = (await logIn(used.value)).body.auth.accessor;
      expect(await tokens()).toEqual(expect.arrayContaining([left, kept]));
      await kind.endTests?.(attempt);
      const living = await tokens();
      expect(living).not.toContain(left);
      expect(living).toContain(kept);
      expect(await kind.lookUp(tested.accessor)).toMatchObject({ accessor: tested.accessor });
    });

    test("fails its test if the mount lets it live for less than until the next one is in use", async () => {
      const DAY = 86_400;
      const kind = secretIdKind(server(), { ttlSeconds: 180 * DAY, everySeconds: 90 * DAY });
      const made = await make(kind);
      expect(made.lifeSeconds).toBe(32 * DAY);
      const why = expect.stringMatching(
        /^the credential expires after 2764800 s.*raise secret_id_ttl .*max_lease_ttl$/,
      );
      expect(await kind.test(made.value)).toEqual({ works: false, why });
    });

    test("that is for a number of logins fails its test, which uses none up", async () => {
      await server().addAppRole("limited", 5);
      const kind = secretIdKind(server(), { role: "limited", who: "everything" });
      const { value, accessor } = await make(kind);
      expect(await kind.test(value)).toEqual({
        works: false,
        why: expect.stringMatching(/^auth\/approle\/role\/limited: .*set secret_id_num_uses to 0$/),
      });
      const path = "auth/approle/role/limited/secret-id-accessor/lookup";
      const looked = await asRoot(server(), "POST", path, { secret_id_accessor: accessor });
      expect(looked.body.data.secret_id_num_uses).toBe(5);
    });

    test("ends when it is destroyed, alone, and what was logged in with it lives on", async () => {
      const kind = secretIdKind(server());
      const [old, current] = [await make(kind), await make(kind)];
      const token = (await logIn(old.value)).body.auth.client_token;
      await kind.revoke(old.accessor);
      await kind.revoke(old.accessor);
      expect(await kind.lookUp(old.accessor)).toBeUndefined();
      expect(await kind.identify(old.value)).toBeUndefined();
      expect((await logIn(old.value)).status).toBe(400);
      expect((await logIn(current.value)).status).toBe(200);
      expect((await call(server(), "GET", "auth/token/lookup-self", { token })).status).toBe(200);
      expect(await kind.test(old.value)).toMatchObject({ works: false });
    });

    test("expires after the configured TTL", async () => {
      const kind = secretIdKind(server(), { ttlSeconds: 600 });
      const { createdAt, expiresAt, lifeSeconds } = await make(kind);
      expect(lifeSeconds).toBe(600);
      expect((expiresAt?.getTime() ?? 0) - (createdAt?.getTime() ?? 0)).toBe(600_000);
    });

    test("is dead when it has expired, though it may be listed still", async () => {
      const kind = secretIdKind(server());
      const { roleId = "" } = await choose(kind);
      const value = { roleId, secretId: `brief-${newAttempt()}` };
      const path = `auth/approle/role/${ROTATED_APP_ROLE}/custom-secret-id`;
      const body = { secret_id: value.secretId, ttl: "1s" };
      const { secret_id_accessor } = (await asRoot(server(), "POST", path, body)).body.data;
      await server().wait(2);
      expect(await kind.identify(value)).toBeUndefined();
      expect(await kind.lookUp(secret_id_accessor)).toBeUndefined();
    });

    test("of another role than the one before is refused", async () => {
      const kind = secretIdKind(server());
      const chosen = await choose(kind);
      const before = { roleId: "another", secretId: "before" };
      await expect(kind.mint(newAttempt(), before, chosen)).rejects.toMatchObject(invalid);
      expect(await kind.identify(chosen)).toBeUndefined();
    });

    test("needs its policy: a lack of it is no death", async () => {
      const kind = secretIdKind(server());
      const { value, accessor } = await make(kind);
      const blind = secretIdKind(server(), { who: "nothing" });
      await expect(choose(blind)).rejects.toMatchObject(denied);
      await expect(blind.mint(newAttempt(), {}, value)).rejects.toMatchObject(denied);
      await expect(blind.identify(value)).rejects.toMatchObject(denied);
      await expect(blind.lookUp(accessor)).rejects.toMatchObject(denied);
      await expect(blind.madeFor(newAttempt())).rejects.toMatchObject(denied);
      await expect(blind.revoke(accessor)).rejects.toMatchObject(denied);
      expect(await kind.lookUp(accessor)).toMatchObject({ accessor });
    });

    test("needs a role that is there, and a value with both fields", async () => {
      const nowhere = secretIdKind(server(), { role: "nowhere", who: "everything" });
      await expect(choose(nowhere)).rejects.toMatchObject({
        ...invalid,
        message: expect.stringContaining("there is no AppRole role nowhere under approle"),
      });
      const kind = secretIdKind(server());
      await expect(kind.identify({ token: "plain" })).rejects.toMatchObject({
        ...invalid,
        message: expect.not.stringContaining("plain"),
      });
    });
  });
}

/** What the watch over the secret ids that Drover logs in with relies on. */
export function vaultOwnSecretIdContract(server: () => VaultServer): void {
  /** Another secret id of a role. */
  async function make(role: string, body: object = {}) {
    const path = `auth/approle/role/${role}`;
    const secretId = `own-${newAttempt()}`;
    const made = await asRoot(server(), "POST", `${path}/custom-secret-id`, {
      secret_id: secretId,
      ...body,
    });
    const { role_id: roleId } = (await asRoot(server(), "GET", `${path}/role-id`)).body.data;
    return { roleId, secretId, accessor: made.body.data.secret_id_accessor as string };
  }
  const read = (credentials: { roleId: string; secretId: string }) =>
    readOwnSecretId(sessionOf(server()), "approle", credentials);
  const tokens = async (): Promise<string[]> =>
    (await asRoot(server(), "GET", "auth/token/accessors?list=true")).body.data.keys.toSorted();

  describe("a secret id that is asked for with itself", () => {
    test.each(["drover", "rotate"] as const)(
      "says when it ends, by the policy of docs/ for %s, and leaves no token",
      async (who) => {
        const one = await make(who, { ttl: "600s" });
        const before = await tokens();
        const found = await read(one);
        expect(found).toEqual({
          accessor: one.accessor,
          createdAt: expect.any(Date),
          expiresAt: expect.any(Date),
          lifeSeconds: 600,
        });
        expect(await tokens()).toEqual(before);
      },
    );

    test("is dead once it is destroyed, has expired or was used up, and never was if it is unknown", async () => {
      await server().addAppRole("ending", 0);
      const [destroyed, brief, used] = [
        await make("ending"),
        await make("ending", { ttl: "1s" }),
        await make("ending", { num_uses: 1 }),
      ];
      const path = "auth/approle/role/ending/secret-id-accessor/destroy";
      await asRoot(server(), "POST", path, { secret_id_accessor: destroyed.accessor });
      await server().wait(2);
      // It is let in for the last time, and may ask nothing.
      await expect(read(used)).rejects.toMatchObject(denied);
      const unknown = { ...destroyed, secretId: "planted" };
      for (const one of [destroyed, brief, used, unknown]) expect(await read(one)).toBeUndefined();
      const { roleId } = server().users.drover;
      expect(await read({ ...(await make("ending")), roleId })).toBeUndefined();
    });

    test("is denied, and not dead, where others were refused by its role's id five times", async () => {
      await server().addAppRole("besieged", 0);
      const good = await make("besieged");
      for (let times = 0; times < 5; times++) {
        expect(await read({ ...good, secretId: "planted" })).toBeUndefined();
      }
      await expect(read(good)).rejects.toMatchObject({
        ...denied,
        message: expect.stringContaining("Vault answered 403"),
      });
    });

    test("starts the count anew when it is let in", async () => {
      await server().addAppRole("forgiven", 0);
      const good = await make("forgiven");
      for (let times = 0; times < 8; times++) {
        if (times % 4 === 0) await expect(read(good)).rejects.toMatchObject(denied);
        expect(await read({ ...good, secretId: "planted" })).toBeUndefined();
      }
    });

    test("can't be seen without its policy: what to allow is said, and no token is left", async () => {
      const one = await make("nothing", { ttl: "600s" });
      const before = await tokens();
      const rule =
        'path "auth/approle/role/nothing/secret-id/lookup" { capabilities = ["update"] }';
      const error = await read(one).catch((error: unknown) => error);
      expect(error).toMatchObject({ ...denied, message: expect.stringContaining(rule) });
      expect(String(error)).not.toContain(one.secretId);
      expect(await tokens()).toEqual(before);
    });
  });
}

const WRAP = "sys/wrapping/wrap";
const CONTENT = { role_id: "the role", secret_id: "the secret" };

/** What the delivery of a secret id in a wrapping relies on. */
export function vaultWrappedSecretContract(server: () => VaultServer): void {
  const wrappings = () => vaultWrappings(sessionOf(server()));
  let made: Wrapping;

  beforeEach(async () => {
    made = await wrappings().wrap(CONTENT, 600);
  });

  describe("what Drover wraps", () => {
    test("is what comes out, once, and says what made it", async () => {
      const body = { token: made.token };
      const looked = await call(server(), "POST", "sys/wrapping/lookup", { body });
      expect(looked.body.data).toMatchObject({ creation_path: WRAP, creation_ttl: 600 });
      expect(made.creationPath).toBe(WRAP);
      const opened = await unwrap(server(), made.token);
      expect([opened.status, opened.body.data]).toEqual([200, CONTENT]);
      expect((await unwrap(server(), made.token)).status).toBe(400);
    });

    test("is known by its accessor until it is opened, and is not opened by that", async () => {
      expect(await wrappings().isUnopened(made.accessor)).toBe(true);
      expect(await wrappings().isUnopened(made.accessor)).toBe(true);
      expect((await unwrap(server(), made.token)).status).toBe(200);
      expect(await wrappings().isUnopened(made.accessor)).toBe(false);
    });

    test("is an orphan: it outlives the login that made it, and opens nothing by its accessor", async () => {
      const body = { accessor: made.accessor };
      const { data } = (await asRoot(server(), "POST", "auth/token/lookup-accessor", body)).body;
      expect(data).toMatchObject({
        accessor: made.accessor,
        creation_ttl: 600,
        explicit_max_ttl: 600,
        id: "",
        meta: null,
        num_uses: 1,
        orphan: true,
        path: WRAP,
        policies: ["response-wrapping"],
        renewable: false,
        type: "service",
      });
    });

    test("runs out", async () => {
      const short = await wrappings().wrap(CONTENT, 1);
      await server().wait(2);
      expect(await wrappings().isUnopened(short.accessor)).toBe(false);
      expect((await unwrap(server(), short.token)).status).toBe(400);
    });

    test("asks for a wrapping, and for the policy that docs/ gives Drover", async () => {
      const session = sessionOf(server());
      const token = await session.token();
      const bare = await call(server(), "POST", WRAP, { token, body: CONTENT });
      expect(bare).toEqual({
        status: 400,
        body: { errors: ["endpoint requires response wrapping to be used"] },
      });
      const others = vaultWrappings(sessionOf(server(), "nothing"));
      await expect(others.isUnopened(made.accessor)).rejects.toMatchObject({ kind: "denied" });
    });
  });
}
