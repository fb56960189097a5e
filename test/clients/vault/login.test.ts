import { describe, expect, test } from "vitest";
import { type AwsLoginOptions, appRoleLogin, awsLogin } from "../../../core/clients/vault/login.ts";
import { createEngineToken } from "../../../core/clients/vault/session.ts";
import { NodeId } from "../../../core/contracts/ids.ts";
import { VirtualClock } from "../../../local/clock.ts";
import { modelVaultSession } from "../../../local/in-process.ts";
import { logins, vaultWorld } from "../../contract-suites/vault/model.ts";

const NODE = NodeId.parse("i-00000000000abc000");

describe("a login", () => {
  test("is made once for callers at the same time", async () => {
    const { model, session, vault } = vaultWorld();
    expect(logins(model)).toBe(0);
    const tokens = await Promise.all([session.token(), session.token(), session.token()]);
    await Promise.all([vault.destroySecretIds(NODE), vault.revokeToken(NODE, "never-was")]);
    expect(new Set(tokens).size).toBe(1);
    expect(logins(model)).toBe(1);
  });

  test("serves until 80 % of the token's life are over", async () => {
    const { clock, session } = vaultWorld({ ttlSeconds: 1_000 });
    const first = await session.token();
    await clock.advance(799);
    expect(await session.token()).toBe(first);
    await clock.advance(1);
    expect(await session.token()).not.toBe(first);
  });

  test("that fails is not remembered", async () => {
    const { model, session } = vaultWorld();
    model.faults.next("away");
    await expect(session.token()).rejects.toMatchObject({ system: "vault", kind: "unavailable" });
    expect(await session.token()).toMatch(/^s\./);
  });

  test("is repeated once with fresh credentials, in case they were rotated", async () => {
    const { model, credentials } = vaultWorld();
    const wrong = async () => ({ ...credentials, secretId: "from-before-the-rotation" });
    const loginWith = (freshCredentials: typeof wrong) =>
      modelVaultSession(model, appRoleLogin({ credentials: wrong, freshCredentials })).token();
    expect(await loginWith(async () => credentials)).toMatch(/^s\./);
    await expect(loginWith(wrong)).rejects.toMatchObject({ kind: "denied" });
  });
});

test("a 403 that stays is denied after one more login", async () => {
  const { model, session, vault } = vaultWorld();
  await session.token();
  model.putPolicy("drover", `path "elsewhere" { capabilities = ["read"] }`);
  await expect(vault.destroySecretIds(NODE)).rejects.toMatchObject({ kind: "denied" });
  expect(logins(model)).toBe(2);
});

describe("a secrets engine's token", () => {
  function withEngine(options: { ttlSeconds: number; engineSeconds: number }) {
    const world = vaultWorld({ ttlSeconds: options.ttlSeconds });
    const alive = new Set<string>();
    let made = 0;
    world.model.engines.set("nomad", {
      ttlSeconds: options.engineSeconds,
      issue(role) {
        if (role !== "drover") return undefined;
        const secret_id = `nomad-${++made}`;
        alive.add(secret_id);
        const data = { secret_id, accessor_id: `accessor-${made}` };
        return { data, revoke: () => void alive.delete(secret_id) };
      },
    });
    const { clock, session } = world;
    const engine = createEngineToken(session, { mount: "nomad", role: "drover", clock });
    return { ...world, alive, engine };
  }

  test("serves until 80 % of its lease are over", async () => {
    const { clock, engine } = withEngine({ ttlSeconds: 10_000, engineSeconds: 100 });
    expect(await Promise.all([engine.token(), engine.token()])).toEqual(["nomad-1", "nomad-1"]);
    await clock.advance(79);
    expect(await engine.token()).toBe("nomad-1");
    await clock.advance(1);
    expect(await engine.token()).toBe("nomad-2");
  });

  test("is fetched anew before it dies with the login that leased it", async () => {
    const { clock, engine, alive } = withEngine({ ttlSeconds: 1_000, engineSeconds: 100_000 });
    for (let passed = 0; passed < 3_000; passed += 50) {
      expect(alive).toContain(await engine.token());
      await clock.advance(50);
    }
  });

  test("of a role that does not exist is a wrong configuration", async () => {
    const { model, session, clock } = vaultWorld();
    model.engines.set("nomad", { ttlSeconds: 100, issue: () => undefined });
    const engine = createEngineToken(session, { mount: "nomad", role: "drover", clock });
    await expect(engine.token()).rejects.toMatchObject({ system: "vault", kind: "invalid" });
  });
});

const CREDENTIALS = {
  accessKeyId: "AKIDEXAMPLE",
  secretAccessKey: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY",
  sessionToken: "a-session-token",
};

async function sent(options: Partial<AwsLoginOptions> = {}) {
  const login = awsLogin({
    role: "drover",
    stsRegion: "eu-central-1",
    credentials: async () => CREDENTIALS,
    clock: new VirtualClock(),
    ...options,
  });
  const { mount, body } = await login.request();
  const decode = (field: string) => Buffer.from(body[field] ?? "", "base64").toString();
  const headers: Record<string, string> = JSON.parse(decode("iam_request_headers"));
  return { mount, body, headers, url: decode("iam_request_url"), sts: decode("iam_request_body") };
}

function signedHeaders(headers: Record<string, string>): string[] {
  return /SignedHeaders=([^,]+)/.exec(headers.authorization ?? "")?.[1]?.split(";") ?? [];
}

describe("what is sent", () => {
  test.each([
    ["eu-central-1", "https://sts.eu-central-1.amazonaws.com/"],
    ["cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn/"],
  ])("is a GetCallerIdentity for the endpoint of %s", async (stsRegion, endpoint) => {
    const { mount, body, url, sts } = await sent({ stsRegion });
    expect(mount).toBe("aws");
    expect(body).toMatchObject({ role: "drover", iam_http_request_method: "POST" });
    expect(url).toBe(endpoint);
    expect(sts).toBe("Action=GetCallerIdentity&Version=2011-06-15");
  });

  test("has no X-Amz- header that Vault refuses", async () => {
    const { headers } = await sent();
    const amz = Object.keys(headers).map((name) => name.toLowerCase());
    expect(amz.filter((name) => name.startsWith("x-amz-")).sort()).toEqual([
      "x-amz-date",
      "x-amz-security-token",
    ]);
    expect(amz).not.toContain("user-agent");
  });

  test("carries and signs the server id, where there is one", async () => {
    const { headers } = await sent({ serverId: "vault.example.internal" });
    expect(headers["X-Vault-AWS-IAM-Server-ID"]).toBe("vault.example.internal");
    expect(signedHeaders(headers)).toEqual([
      "content-type",
      "host",
      "x-amz-date",
      "x-amz-security-token",
      "x-vault-aws-iam-server-id",
    ]);
    expect(signedHeaders((await sent()).headers)).not.toContain("x-vault-aws-iam-server-id");
  });
});
