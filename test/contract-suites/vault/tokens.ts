import { describe, expect, test } from "vitest";
import type { Value } from "../../../lambdas/rotate-tokens/ports.ts";
import { READABLE_PATH, ROTATED_TOKEN_ROLE } from "../../../local/vault/set-up.ts";
import type { TokenRole } from "../../../local/vault/tokens.ts";
import { newAttempt } from "../shared.ts";
import { asRoot, call, mint, sessionOf, tokenKind, type VaultServer, withToken } from "./server.ts";

const denied = { name: "PortError", system: "vault", kind: "denied" };
const invalid = { name: "PortError", system: "vault", kind: "invalid" };
const LOOKUP_SELF = "auth/token/lookup-self";

/** What the rotation of tokens relies on. */
export function vaultTokenRotationContract(server: () => VaultServer): void {
  describe("a token that is minted", () => {
    test("is a periodic orphan that says what it was made for", async () => {
      const attempt = newAttempt();
      const minted = await mint(tokenKind(server()), attempt);
      expect(minted).toMatchObject({ lifeSeconds: 3_600, value: { accessor: minted.accessor } });
      const { body } = await withToken(server(), minted, "GET", LOOKUP_SELF);
      expect(body.data).toMatchObject({
        orphan: true,
        type: "service",
        role: ROTATED_TOKEN_ROLE,
        policies: ["default", "user"],
        meta: { drover: "contract", drover_rotation: "nomad-token", drover_attempt: attempt },
        creation_ttl: 3_600,
        renewable: true,
      });
      // The role has the period, not the token.
      expect(body.data).not.toHaveProperty("period");
    });

    test("outlives the login that made it; one that is no orphan does not", async () => {
      await server().addTokenRole("child", { periodSeconds: 3_600, allowedPolicies: ["user"] });
      const session = sessionOf(server(), "everything");
      const orphan = await mint(tokenKind(server(), {}, session));
      const child = await mint(tokenKind(server(), { role: "child" }, session));
      await session.http.send({ method: "POST", path: "/v1/auth/token/revoke-self" });
      const kind = tokenKind(server());
      expect(await kind.lookUp(orphan.accessor)).toMatchObject({ accessor: orphan.accessor });
      expect(await kind.lookUp(child.accessor)).toBeUndefined();
    });

    test("has the policies that are asked for, of those the role allows", async () => {
      const asked = await mint(tokenKind(server(), { policies: ["user"] }));
      const { body } = await withToken(server(), asked, "GET", LOOKUP_SELF);
      expect(body.data.policies).toEqual(["default", "user"]);
      const other = tokenKind(server(), { policies: ["user", "rotate"] });
      await expect(mint(other)).rejects.toMatchObject({
        ...invalid,
        message: expect.stringContaining("must be subset of the role's allowed policies"),
      });
    });

    test("is refused by a role that is not there, and without the policy for it", async () => {
      const everybody = sessionOf(server(), "everything");
      await expect(mint(tokenKind(server(), { role: "no" }, everybody))).rejects.toMatchObject({
        ...invalid,
        message: expect.stringContaining("unknown role no"),
      });
      await expect(mint(tokenKind(server(), { role: "no" }))).rejects.toMatchObject({
        ...denied,
        message: expect.stringContaining(
          'path "auth/token/create/no" { capabilities = ["update"] }',
        ),
      });
    });
  });

  test("a renewal is seen, and has the token live for another period", async () => {
    const kind = tokenKind(server());
    const minted = await mint(kind);
    const before = await kind.lookUp(minted.accessor);
    await server().wait(2);
    const renewal = await withToken(server(), minted, "POST", "auth/token/renew-self");
    expect(renewal.body.auth).toMatchObject({ lease_duration: 3_600, renewable: true });
    const after = await kind.lookUp(minted.accessor);
    expect(after).toMatchObject({ lifeSeconds: 3_600, createdAt: before?.createdAt });
    const elapsed = (a?: Date, b?: Date) => ((b?.getTime() ?? 0) - (a?.getTime() ?? 0)) / 1_000;
    expect(elapsed(before?.createdAt, after?.renewedAt)).toBeGreaterThanOrEqual(2);
    expect(elapsed(before?.expiresAt, after?.expiresAt)).toBeGreaterThanOrEqual(2);
  });

  test("a token is not renewed when its role has gone, and lives until its end", async () => {
    await server().addTokenRole("going", {
      isOrphan: true,
      periodSeconds: 3_600,
      allowedPolicies: ["user"],
    });
    const kind = tokenKind(server(), { role: "going" }, sessionOf(server(), "everything"));
    const minted = await mint(kind);
    await server().removeTokenRole("going");
    const why =
      'failed to renew entry: original token role "going" could not be found, not renewing';
    expect(await withToken(server(), minted, "POST", "auth/token/renew-self")).toEqual({
      status: 500,
      body: { errors: [`1 error occurred:\n\t* ${why}\n\n`] },
    });
    expect(await kind.identify(minted.value)).toMatchObject({ accessor: minted.accessor });
    expect(await kind.test(minted.value)).toEqual({
      works: false,
      why: "auth/token/roles/going: the role does not exist: create it",
    });
  });

  describe("what was made for an attempt", () => {
    test("is found among all, while it lives", async () => {
      const kind = tokenKind(server());
      const attempt = newAttempt();
      const two = [await mint(kind, attempt), await mint(kind, attempt)].map((m) => m.accessor);
      await mint(kind);
      await mint(tokenKind(server(), { name: "another" as never }), attempt);
      expect((await kind.madeFor(attempt)).toSorted()).toEqual(two.toSorted());
      expect(await kind.madeFor()).toEqual(expect.arrayContaining([...two]));
      await kind.revoke(two[0] ?? "");
      expect(await kind.madeFor(attempt)).toEqual([two[1]]);
      expect(await kind.madeFor(newAttempt())).toEqual([]);
    });
  });

  describe("revoking", () => {
    test("ends the one, and may be done again", async () => {
      const kind = tokenKind(server(), { testPath: READABLE_PATH });
      const [old, current] = [await mint(kind), await mint(kind)];
      await kind.revoke(old.accessor);
      await kind.revoke(old.accessor);
      await kind.revoke("never-was");
      expect((await withToken(server(), old, "GET", READABLE_PATH)).status).toBe(403);
      expect((await withToken(server(), current, "GET", READABLE_PATH)).status).toBe(200);
    });

    test("ends its children too", async () => {
      const body = { policies: ["everything"], ttl: "1h" };
      const parent = (await asRoot(server(), "POST", "auth/token/create", body)).body.auth;
      const token = parent.client_token;
      const child = (await call(server(), "POST", "auth/token/create", { token, body: {} })).body;
      expect(child.auth).toMatchObject({ orphan: false, policies: ["default", "everything"] });
      const kind = tokenKind(server());
      await kind.revoke(parent.accessor);
      expect(await kind.lookUp(child.auth.accessor)).toBeUndefined();
    });
  });
}

/** How a dead token is told from one that can't be asked about. */
export function vaultTokenLifeContract(server: () => VaultServer): void {
  describe("whether a token lives", () => {
    test("can be looked up by its value alone, or by its accessor", async () => {
      const kind = tokenKind(server());
      const { value, accessor } = await mint(kind);
      const { token = "" } = value;
      const standing = { accessor, lifeSeconds: 3_600 };
      const found = await kind.identify({ token });
      expect(found).toMatchObject(standing);
      expect(found).not.toHaveProperty("renewedAt");
      expect(await kind.lookUp(accessor)).toEqual(found);
    });

    test("a revoked one, one that has expired and one that never was are dead", async () => {
      await server().addTokenRole("short", {
        isOrphan: true,
        periodSeconds: 1,
        allowedPolicies: ["user"],
      });
      const kind = tokenKind(server());
      const revoked = await mint(kind);
      await kind.revoke(revoked.accessor);
      const everybody = sessionOf(server(), "everything");
      const expired = await mint(tokenKind(server(), { role: "short" }, everybody));
      await server().wait(2);
      for (const { value, accessor } of [revoked, expired]) {
        expect(await kind.identify(value)).toBeUndefined();
        expect(await kind.lookUp(accessor)).toBeUndefined();
      }
      expect(await kind.identify({ token: "s.never-was" })).toBeUndefined();
      expect(await kind.lookUp("never-was")).toBeUndefined();
    });

    test("is not reported as revoked when the caller lacks the permission to look up tokens", async () => {
      const { value, accessor } = await mint(tokenKind(server()));
      const blind = tokenKind(server(), {}, sessionOf(server(), "nothing"));
      await expect(blind.identify(value)).rejects.toMatchObject({
        ...denied,
        message: expect.stringContaining('path "auth/token/lookup" { capabilities = ["update"] }'),
      });
      await expect(blind.lookUp(accessor)).rejects.toMatchObject(denied);
      await expect(blind.revoke(accessor)).rejects.toMatchObject(denied);
      await expect(blind.test(value)).rejects.toMatchObject(denied);
      await expect(blind.madeFor(newAttempt())).rejects.toMatchObject({
        ...denied,
        message: expect.stringContaining(
          'path "auth/token/accessors/" { capabilities = ["list", "sudo"] }',
        ),
      });
    });

    test("can't be checked with lookup-self: Vault answers 403 both for a token bound to other CIDRs and for a revoked token", async () => {
      await server().addTokenRole("elsewhere", {
        isOrphan: true,
        periodSeconds: 3_600,
        allowedPolicies: ["user"],
        boundCidrs: ["10.9.9.0/24"],
      });
      const everybody = sessionOf(server(), "everything");
      const bound = await mint(tokenKind(server(), { role: "elsewhere" }, everybody));
      const kind = tokenKind(server());
      const dead = await mint(kind);
      await kind.revoke(dead.accessor);
      const refused = { status: 403, body: { errors: ["permission denied"] } };
      expect(await withToken(server(), bound, "GET", LOOKUP_SELF)).toEqual(refused);
      expect(await withToken(server(), dead, "GET", LOOKUP_SELF)).toEqual(refused);
      expect(await kind.identify(bound.value)).toMatchObject({ accessor: bound.accessor });
      expect(await kind.identify(dead.value)).toBeUndefined();
    });

    test("a lack of policy is another answer", async () => {
      const minted = await mint(tokenKind(server()));
      expect(await withToken(server(), minted, "GET", "sys/key-status")).toEqual({
        status: 403,
        body: { errors: ["1 error occurred:\n\t* permission denied\n\n"] },
      });
    });

    test("an empty value is refused, because Vault would look up the caller's own token", async () => {
      for (const value of [{}, { token: "" }] as Value[]) {
        await expect(tokenKind(server()).identify(value)).rejects.toMatchObject(invalid);
      }
      const { token } = sessionOf(server());
      const own = await asRoot(server(), "POST", "auth/token/lookup", { token: "" });
      expect(own.body.data).toMatchObject({ id: server().rootToken });
      expect(await token()).not.toBe(server().rootToken);
    });
  });
}

const GOOD = { isOrphan: true, periodSeconds: 3_600, allowedPolicies: ["user"] };
const FIT: TokenRole = {
  ...GOOD,
  isRenewable: true,
  numUses: 0,
  boundCidrs: [],
  explicitMaxSeconds: 0,
};

/** What a new token has to be before consumers may get it. */
export function vaultTokenTestContract(server: () => VaultServer): void {
  describe("the test of a token", () => {
    const tryWith = async (settings: Parameters<typeof tokenKind>[1]) => {
      const kind = tokenKind(server(), settings, sessionOf(server(), "everything"));
      const minted = await mint(kind);
      return { minted, trial: await kind.test(minted.value) };
    };

    test("is a call by itself, and of what it is for", async () => {
      const kind = tokenKind(server(), { testPath: READABLE_PATH });
      const minted = await mint(kind);
      expect(await kind.test(minted.value)).toEqual({ works: true });
      // It is no renewal: that would look as if its consumer used it.
      expect(await kind.lookUp(minted.accessor)).not.toHaveProperty("renewedAt");
      expect(await kind.test({ token: minted.value.token ?? "" })).toEqual({ works: true });
    });

    test.each([
      [
        "what its policies lack",
        "secret/data/other",
        /403 .*policies lack path "secret\/data\/other"/,
      ],
      ["what is not there", "nowhere/at-all", /no handler for route|policies lack/],
    ])("fails for %s", async (_, testPath, why) => {
      const { minted, trial } = await tryWith({ testPath });
      expect(trial).toEqual({ works: false, why: expect.stringMatching(why) });
      expect(JSON.stringify(trial)).not.toContain(minted.value.token);
    });

    test("fails for one that is dead", async () => {
      const kind = tokenKind(server());
      const { value, accessor } = await mint(kind);
      await kind.revoke(accessor);
      expect(await kind.test(value)).toEqual({
        works: false,
        why: expect.stringContaining("Vault does not know the token"),
      });
    });

    test.each<[string, Partial<TokenRole>, string]>([
      ["is no orphan", { isOrphan: false }, "is not an orphan"],
      ["is not periodic", { periodSeconds: 0 }, "set token_period"],
      ["can't be renewed", { isRenewable: false }, "set renewable to true"],
      ["is for a number of uses", { numUses: 5 }, "set token_num_uses to 0"],
      [
        "ends before the next one is in use, however often it is renewed",
        { explicitMaxSeconds: 7 * 86_400 },
        "expires after 604800 s.*set token_explicit_max_ttl",
      ],
      [
        "Drover can't try out, since it is bound to other addresses",
        { boundCidrs: ["10.9.9.0/24"] },
        "token_bound_cidrs allows only 10.9.9.0/24",
      ],
      ["may do what Drover may", { allowedPolicies: [] }, "set allowed_policies"],
    ])("fails for one that %s, and says how to mend its role", async (_, unfit, fix) => {
      const role = `unfit-${Object.keys(unfit)}`;
      await server().addTokenRole(role, { ...FIT, ...unfit });
      const { trial } = await tryWith({ role });
      const why = expect.stringMatching(new RegExp(`^auth/token/roles/${role}: .*${fix}`));
      expect(trial).toEqual({ works: false, why });
      // A dry run knows as much from the role, but not Drover's address.
      const kind = tokenKind(server(), { role }, sessionOf(server(), "everything"));
      expect((await kind.preview(undefined)).refusal).toEqual(unfit.boundCidrs ? undefined : why);
    });

    test("is prepared by asking for Drover's own capabilities", async () => {
      const paths = [`auth/token/create/${ROTATED_TOKEN_ROLE}`, "auth/token/create/other"];
      const token = await sessionOf(server(), "rotate").token();
      const { body } = await call(server(), "POST", "sys/capabilities-self", {
        token,
        body: { paths },
      });
      expect(body.data).toEqual({ [paths[0]]: ["update"], [paths[1]]: ["deny"] });
    });

    test("fails for one that lacks a policy, or whose role has gone", async () => {
      const session = sessionOf(server(), "everything");
      const minted = await mint(tokenKind(server()));
      const more = tokenKind(server(), { policies: ["user", "more"] });
      expect(await more.test(minted.value)).toMatchObject({
        why: expect.stringContaining("the token lacks the policies more"),
      });
      expect(await tokenKind(server(), { role: "gone" }, session).test(minted.value)).toMatchObject(
        {
          why: "auth/token/roles/gone: the role does not exist: create it",
        },
      );
    });

    test("shows nothing while Vault can't be asked", async () => {
      const kind = tokenKind(server());
      const minted = await mint(kind);
      await server().throttle();
      const throttled = { name: "PortError", kind: "throttled" };
      await expect(kind.test(minted.value)).rejects.toMatchObject(throttled);
      await expect(kind.identify(minted.value)).rejects.toMatchObject(throttled);
      await expect(kind.lookUp(minted.accessor)).rejects.toMatchObject(throttled);
      await server().endThrottling();
      expect(await kind.test(minted.value)).toEqual({ works: true });
    });
  });

  test("a role without policies gives those of who asks", async () => {
    await server().addTokenRole("open", { ...FIT, allowedPolicies: [] });
    const session = sessionOf(server(), "everything");
    const minted = await mint(tokenKind(server(), { role: "open" }, session));
    const { body } = await withToken(server(), minted, "GET", "auth/token/lookup-self");
    expect(body.data.policies).toEqual(["default", "everything"]);
    const other = await asRoot(server(), "GET", "auth/token/roles/open");
    expect(other.body.data.allowed_policies).toEqual([]);
  });
}
