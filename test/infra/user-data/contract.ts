import { statSync } from "node:fs";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { call, unwrap, type VaultServer } from "../../contract-suites/vault/server.ts";
import {
  INSTANCE,
  introductionBy,
  type Mishap,
  secretIdIn,
  type UserDataWorld,
  worldOf,
} from "./machine.ts";

const IN_EC2 = { isInEc2: true };

/**
 * What infra/machines/user-data.sh does with a Vault or OpenBao, real or not.
 * @param options.eachTest starts a server for each test. A new model makes the same tokens again, so jq has less to do.
 */
export function userDataContract(
  name: string,
  setup: () => Promise<VaultServer>,
  { eachTest = false } = {},
): void {
  describe(`the user data, with ${name}`, () => {
    let server: VaultServer;
    let world: UserDataWorld;
    (eachTest ? beforeEach : beforeAll)(async () => {
      server = await setup();
    });
    (eachTest ? afterEach : afterAll)(() => server?.stop());
    beforeEach(async () => {
      world = worldOf(server, await introductionBy(server), { isInEc2: false });
    });

    it("unwraps, logs in, reports, configures both agents, starts them, and shows no secret", async () => {
      const { machine, wire, boot } = await world.machine();
      machine.noteTools();
      const { status, printed } = await boot(600, IN_EC2);
      expect([status, printed]).toEqual([0, expect.stringContaining(INSTANCE)]);
      const token = machine.read("state/vault-token")?.trim() ?? "";
      const { body } = await call(server, "GET", "auth/token/lookup-self", { token });
      expect(body.data).toMatchObject({
        path: "auth/approle/login",
        meta: { instance_id: INSTANCE },
      });
      expect(machine.report).toEqual({ vaultTokenAccessor: body.data.accessor });
      expect(machine.json("consul/90-drover.json")).toEqual({
        node_name: INSTANCE,
        node_meta: { instance_id: INSTANCE },
        acl: { tokens: { agent: "token-of-consul" } },
      });
      expect(machine.json("nomad/90-drover.json")).toEqual({
        name: INSTANCE,
        client: { enabled: true, meta: { instance_id: INSTANCE } },
      });
      expect(machine.read("data/client/intro_token.jwt")).toBe("jwt-of-nomad");
      expect(machine.hasStarted).toBe(true);

      const { nomadIntroductionToken, consulToken, vault } = world.introduction;
      const secrets = [nomadIntroductionToken, consulToken, vault.wrappedSecretId, token];
      expect(machine.commands).toContain("curl ");
      expect(machine.environments).toContain("PATH=");
      for (const secret of [...secrets, secretIdIn(wire.heard), "imds-token"]) {
        expect(printed + machine.commands + machine.environments).not.toContain(secret);
      }
      expect(machine.left).toEqual(["join.lock"]);
      expect(machine.kept).toEqual(["introduced", "vault-token"]);
      expect(statSync(machine.file("state/vault-token")).mode & 0o077).toBe(0);
      expect(machine.read("state/introduced")).toMatch(/^i-[0-9a-f]{17} [0-9a-f]{64}\n$/);
    });

    userDataAgain(() => world);
    userDataThieves(() => world);
    userDataTrouble(() => world);
  });
}

const START = "enable --now consul nomad";
const AGAIN = { status: 0, printed: `drover: ${INSTANCE} has been introduced already\n` };

/** A machine that has joined boots once more. */
function userDataAgain(world: () => UserDataWorld): void {
  /** One that has joined, with what it was told from then on. */
  async function joined() {
    const it = await world().machine();
    expect(await it.boot()).toMatchObject({ status: 0 });
    const before = { calls: it.wire.calls().length, told: it.machine.told.length };
    it.machine.stop();
    return {
      ...it,
      token: () => it.machine.read("state/vault-token")?.trim() ?? "",
      calls: () => it.wire.calls().slice(before.calls),
      told: () => it.machine.told.slice(before.told),
    };
  }
  const lookUp = (token: string) =>
    call(world().server, "GET", "auth/token/lookup-self", { token });

  describe("at a later boot", () => {
    it("it does nothing with the same introduction, or with none", async () => {
      const { machine, boot, calls, told, token } = await joined();
      const first = token();
      expect(await boot(600, IN_EC2)).toEqual(AGAIN);
      machine.withdraw();
      expect(await boot(600, IN_EC2)).toEqual(AGAIN);
      expect([calls(), told()]).toEqual([[], []]);
      // A secret id logs in once, so the token of that login has to be there still.
      expect(token()).toBe(first);
      expect((await lookUp(token())).status).toBe(200);
    });

    it("a new introduction causes a new login and report, and both agents load the new credentials", async () => {
      const { machine, boot, told, token } = await joined();
      const first = token();
      machine.introduce({ ...(await introductionBy(world().server)), consulToken: "another" });
      expect(await boot(600, IN_EC2)).toMatchObject({ status: 0 });
      const { body } = await lookUp(token());
      expect(token()).not.toBe(first);
      expect(machine.report).toEqual({ vaultTokenAccessor: body.data.accessor });
      expect(machine.json("consul/90-drover.json")).toMatchObject({
        acl: { tokens: { agent: "another" } },
      });
      expect(told()).toEqual(["try-restart consul", START]);
      machine.stop();
      expect(await boot()).toEqual(AGAIN);
    });

    it("only Nomad starts anew with another introduction token, and no agent without a change", async () => {
      const { machine, boot, told } = await joined();
      const introduction = await introductionBy(world().server);
      machine.introduce({ ...introduction, nomadIntroductionToken: "another-jwt" });
      await boot();
      expect(machine.read("data/client/intro_token.jwt")).toBe("another-jwt");
      expect(told()).toEqual(["try-restart nomad", START]);
      const unchanged = await introductionBy(world().server);
      machine.introduce({ ...unchanged, nomadIntroductionToken: "another-jwt" });
      await boot();
      expect(told()).toEqual(["try-restart nomad", START, START]);
    });

    it("another introduction may come a little later", async () => {
      const { machine, boot, token } = await joined();
      const first = token();
      machine.withdraw();
      const booted = boot(600, { returnSeconds: 600 });
      await expect.poll(() => machine.commands.match(/get-parameter/g)?.length).toBeGreaterThan(2);
      machine.introduce(await introductionBy(world().server));
      const { status, printed } = await booted;
      expect(status, printed).toBe(0);
      expect(token()).not.toBe(first);
    });

    it("that it was in the warm pool means another is sure to come", async () => {
      const { machine, boot } = await joined();
      machine.withdraw();
      const states = ["Warmed:Running"];
      const impatient = await boot(0, { ...IN_EC2, states });
      expect(impatient).toMatchObject({ status: 1 });
      expect(impatient.printed).toContain("there is no introduction");
      const booted = boot(600, { ...IN_EC2, states });
      await expect.poll(() => machine.commands.match(/get-parameter/g)?.length).toBeGreaterThan(4);
      machine.introduce(await introductionBy(world().server));
      expect((await booted).printed).toContain(`${INSTANCE} is introduced as`);
    });

    it("a restart that failed is made up for by the next run", async () => {
      const { machine, boot, told } = await joined();
      machine.introduce({ ...(await introductionBy(world().server)), consulToken: "another" });
      machine.failOnce("systemctl");
      expect(await boot()).not.toMatchObject({ status: 0 });
      expect(await boot()).toMatchObject({ status: 0 });
      expect(told()).toEqual(["try-restart consul", "try-restart consul", START]);
    });
  });

  it("a disk copied from another instance's does not stop a new one", async () => {
    const { machine, boot } = await joined();
    const copied = machine.read("state/introduced")?.replace(INSTANCE, "i-0fedcba9876543210") ?? "";
    machine.write("state/introduced", copied);
    machine.introduce(await introductionBy(world().server));
    expect((await boot(600, IN_EC2)).printed).toContain(`${INSTANCE} is introduced as`);
  });
}

const LOOKUP = "sys/wrapping/lookup";
const UNWRAP = "sys/wrapping/unwrap";
const LOGIN = "auth/approle/login";

const many = (mishap: Mishap) => Array.from({ length: 8 }, () => mishap);
const joined = { vaultTokenAccessor: expect.any(String) };

/** Things go wrong that are nobody's fault: none of them may be taken for a thief. */
function userDataTrouble(world: () => UserDataWorld): void {
  describe("trouble", () => {
    it.each<[string, Mishap]>([
      ["is silent", "no-answer"],
      ["is sealed", [503, "Vault is sealed"]],
      ["is busy", [429, "rate limit quota exceeded"]],
    ])("a Vault that %s is asked again, more than a few times", async (_, mishap) => {
      const mishaps = { [LOOKUP]: many(mishap), [UNWRAP]: many(mishap), [LOGIN]: many(mishap) };
      const { machine, boot } = await world().machine({ mishaps });
      expect(await boot()).toMatchObject({ status: 0 });
      expect(machine.report).toEqual(joined);
    });

    it("patience has an end, after which another run goes on", async () => {
      const mishaps = { [LOOKUP]: many("no-answer") };
      const { machine, boot } = await world().machine({ mishaps });
      const impatient = await boot(0);
      expect(impatient.printed).toContain("Vault can't be asked about the wrapping (000)");
      expect([impatient.status, machine.report]).toEqual([1, undefined]);
      expect((await boot()).status).toBe(0);
    });

    it.each<[string, string, [status: number, error: string]]>([
      ["the look", LOOKUP, [403, "permission denied"]],
      ["the look", LOOKUP, [400, "failed to decode JSON input"]],
      ["unwrapping", UNWRAP, [403, "permission denied"]],
      ["unwrapping", UNWRAP, [404, "no handler for route"]],
      ["the login", LOGIN, [403, "permission denied"]],
    ])("refusing %s (%s) by %j is none either", async (_, path, refusal) => {
      const { machine, boot } = await world().machine({ mishaps: { [path]: [refusal] } });
      const refused = await boot();
      expect([refused.status, machine.report, machine.hasStarted]).toEqual([1, undefined, false]);
      expect(refused.printed).toContain(`(${refusal[0]})`);
      expect((await boot()).status).toBe(0);
      expect(machine.report).toEqual(joined);
    });

    it("a run that ended after unwrapping is taken up by the next one", async () => {
      const mishaps = { [LOGIN]: ["no-answer" as const] };
      const { machine, wire, boot } = await world().machine({ mishaps });
      expect(await boot(0)).toMatchObject({ status: 1 });
      expect(machine.report).toBeUndefined();
      expect(await boot()).toMatchObject({ status: 0 });
      expect(machine.report).toEqual(joined);
      expect(wire.calls()).toEqual([LOOKUP, UNWRAP, LOGIN, LOGIN]);
    });

    it.each(["put-parameter", "systemctl"] as const)(
      "a run that ended after the login, when %s failed, is taken up by the next one",
      async (fails) => {
        const { machine, wire, boot } = await world().machine({ fails });
        expect((await boot()).status).not.toBe(0);
        expect(await boot()).toMatchObject({ status: 0 });
        expect(machine.report).toEqual(joined);
        expect(machine.hasStarted).toBe(true);
        expect(wire.calls()).toEqual([LOOKUP, UNWRAP, LOGIN]);
        expect(machine.left).toEqual(["join.lock"]);
      },
    );

    it("an unwrapped secret id whose answer got lost is lost, and the report says it may be so", async () => {
      const mishaps = { [UNWRAP]: ["answer-lost" as const] };
      const { machine, boot } = await world().machine({ mishaps });
      expect(await boot()).toMatchObject({ status: 99 });
      expect(machine.report).toEqual({
        intercepted:
          "the wrapping was empty (or Vault opened it for us: tries that got no answer: 1)",
      });
    });

    it("a second run beside the first waits for it, and is no thief", async () => {
      const { machine, wire, boot } = await world().machine();
      const both = await Promise.all([boot(), boot()]);
      expect(both.map(({ status }) => status)).toEqual([0, 0]);
      expect(machine.report).toEqual(joined);
      expect(wire.calls()).toEqual([LOOKUP, UNWRAP, LOGIN]);
    });
  });
}

/** Somebody was at the wrapping before the machine. */
function userDataThieves(world: () => UserDataWorld): void {
  describe("somebody else", () => {
    it("who unwrapped first is reported, and no agent is started", async () => {
      const { server, introduction, machine: newMachine } = world();
      await unwrap(server, introduction.vault.wrappedSecretId);
      const { machine, boot } = await newMachine();
      expect(await boot()).toMatchObject({ status: 99 });
      expect(machine.report).toEqual({ intercepted: "Vault knows no such wrapping" });
      expect([machine.hasStarted, machine.read("nomad/90-drover.json")]).toEqual([
        false,
        undefined,
      ]);
    });

    it("who was quicker between look and unwrapping is reported", async () => {
      const { introduction, server, machine: newMachine } = world();
      const { wrappedSecretId: token } = introduction.vault;
      const thief = () => call(server, "POST", UNWRAP, { token });
      const { machine, boot } = await newMachine({ mishaps: { [UNWRAP]: [thief] } });
      expect(await boot()).toMatchObject({ status: 99 });
      expect(machine.report).toEqual({ intercepted: "the wrapping was empty" });
    });

    it("who put another wrapping in its place is reported, and that is not unwrapped", async () => {
      const { server, introduction, machine: newMachine } = world();
      const wrapping = await wrappedByAnother(server);
      const vault = { ...introduction.vault, wrappedSecretId: wrapping };
      const { machine, boot } = await newMachine({ introduction: { ...introduction, vault } });
      expect(await boot()).toMatchObject({ status: 99 });
      expect(machine.report).toEqual({
        intercepted:
          "the wrapping was made by auth/approle/role/drover/secret-id, " +
          "not by auth/approle/role/drover-node/custom-secret-id",
      });
      expect((await unwrap(server, wrapping)).status).toBe(200);
    });

    it("does not stop a machine that is introduced anew", async () => {
      const { server, introduction, machine: newMachine } = world();
      await unwrap(server, introduction.vault.wrappedSecretId);
      const { machine, boot } = await newMachine();
      await boot();
      machine.introduce(await introductionBy(server));
      expect(await boot()).toMatchObject({ status: 0 });
      expect(machine.report).toHaveProperty("vaultTokenAccessor");
    });
  });
}

/** A wrapped secret id of another role. */
async function wrappedByAnother({ address, rootToken }: VaultServer): Promise<string> {
  const answer = await fetch(`${address}/v1/auth/approle/role/drover/secret-id`, {
    method: "POST",
    headers: { "X-Vault-Token": rootToken, "X-Vault-Wrap-TTL": "60s" },
  });
  return ((await answer.json()) as { wrap_info: { token: string } }).wrap_info.token;
}
