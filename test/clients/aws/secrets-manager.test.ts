import { GetSecretValueCommand } from "@aws-sdk/client-secrets-manager";
import { describe, expect, it, vi } from "vitest";
import { createSecret, tokenIn } from "../../../core/clients/aws/secrets-manager.ts";
import { createSecretVersions } from "../../../lambdas/rotate-tokens/clients/secrets.ts";
import { startFaceWorld } from "../../helpers/aws.ts";

describe("secrets", () => {
  it("are remembered for five minutes, or until refreshed", async () => {
    const { secrets, model, clock } = await startFaceWorld();
    model.secrets.create("nomad/token", "one");
    const secret = createSecret(secrets, "nomad/token", clock);
    expect(await secret.text()).toBe("one");
    model.secrets.put("nomad/token", "two");
    expect(await secret.text()).toBe("one");
    expect(await secret.refresh()).toBe("two");
    model.secrets.put("nomad/token", "three");
    await clock.advance(300);
    expect(await secret.text()).toBe("three");
  });

  it("say what is missing or not allowed, and try again next time", async () => {
    const { secrets, model, clock } = await startFaceWorld();
    const secret = createSecret(secrets, "nomad/token", clock);
    await expect(secret.text()).rejects.toMatchObject({
      kind: "invalid",
      message: expect.stringMatching(/no secret nomad\/token.*configuration/),
    });
    model.secrets.create("nomad/token", "one");
    model.faults.deny("secretsmanager:GetSecretValue", 1);
    await expect(secret.text()).rejects.toMatchObject({
      kind: "denied",
      message: expect.stringContaining("allow secretsmanager:GetSecretValue"),
    });
    expect(await secret.text()).toBe("one");
  });

  it("hold a token as text or as JSON, and never show it in an error", () => {
    expect(tokenIn(" s3cr3t\n", "x")).toBe("s3cr3t");
    expect(tokenIn('{"token":"s3cr3t"}', "x")).toBe("s3cr3t");
    for (const bad of ["", '{"tokn":"s3cr3t"}', '{"token":s3cr3t}', '{"token":""}']) {
      expect(() => tokenIn(bad, "nomad/token")).toThrow(/secret nomad\/token must hold a token/);
      expect(() => tokenIn(bad, "nomad/token")).not.toThrow(/s3cr3t/);
    }
  });
});

const SECRET = "nomad/vault-token";
const FIRST = "10000000-0000-4000-8000-000000000001";
const NEXT = "10000000-0000-4000-8000-000000000002";
const THIRD = "10000000-0000-4000-8000-000000000003";
const VALUE = { token: "s3cr3t-new", accessor: "accessor-new" };

async function start(text = '{"token":"s3cr3t-old"}') {
  const world = await startFaceWorld();
  world.model.secrets.create(SECRET, text, FIRST);
  const stages = (id: string) => [
    ...(world.model.secrets.secret(SECRET).versions.find((each) => each.id === id)?.stages ?? []),
  ];
  return { ...world, stages, port: createSecretVersions(world.secrets) };
}

describe("the versions of a secret", () => {
  it("are stored as pending by the secret's name or ARN, made current and forgotten as pending", async () => {
    const { port, stages, model } = await start();
    expect(await port.versions(SECRET)).toEqual({ current: FIRST, pending: undefined });
    await port.putPending(model.secrets.secret(SECRET).arn, NEXT, VALUE);
    await port.putPending(SECRET, NEXT, VALUE);
    expect(await port.versions(SECRET)).toEqual({ current: FIRST, pending: NEXT });
    expect(await port.value(SECRET, NEXT)).toEqual(VALUE);
    await port.promote(SECRET, NEXT);
    await port.promote(SECRET, NEXT);
    expect(await port.versions(SECRET)).toEqual({ current: NEXT, pending: undefined });
    expect([stages(FIRST), stages(NEXT)]).toEqual([["AWSPREVIOUS"], ["AWSCURRENT"]]);
    expect(await port.value(SECRET, FIRST)).toEqual({ token: "s3cr3t-old" });
  });

  it("go back to the one before", async () => {
    const { port, stages } = await start();
    await port.putPending(SECRET, NEXT, VALUE);
    await port.promote(SECRET, NEXT);
    await port.promote(SECRET, FIRST);
    expect([stages(FIRST), stages(NEXT)]).toEqual([["AWSCURRENT"], ["AWSPREVIOUS"]]);
    await port.dropPending(SECRET, NEXT);
    expect(stages(NEXT)).toEqual(["AWSPREVIOUS"]);
  });

  it("are pending no more when they are given up, and others stay so", async () => {
    const { port } = await start();
    await port.putPending(SECRET, NEXT, VALUE);
    await port.dropPending(SECRET, THIRD);
    expect((await port.versions(SECRET)).pending).toBe(NEXT);
    await port.dropPending(SECRET, NEXT);
    await port.dropPending(SECRET, NEXT);
    expect(await port.versions(SECRET)).toEqual({ current: FIRST, pending: undefined });
  });

  it("are finished where a crash has left them: current, and pending still", async () => {
    const { port, model, stages } = await start();
    await port.putPending(SECRET, NEXT, VALUE);
    const move = { stage: "AWSCURRENT", removeFrom: FIRST, moveTo: NEXT };
    model.secrets.moveStage(SECRET, move);
    await port.promote(SECRET, NEXT);
    expect(stages(NEXT)).toEqual(["AWSCURRENT"]);
  });

  it("have no value yet when Secrets Manager has begun them, and take one", async () => {
    const { port, model } = await start();
    const { id } = model.secrets.beginRotation(SECRET);
    expect(await port.versions(SECRET)).toEqual({ current: FIRST, pending: id });
    expect(await port.value(SECRET, id)).toBeUndefined();
    expect(await port.value(SECRET, THIRD)).toBeUndefined();
    await port.putPending(SECRET, id, VALUE);
    expect(await port.value(SECRET, id)).toEqual(VALUE);
  });
});

describe("a secret without a value", () => {
  async function startEmpty() {
    const world = await startFaceWorld();
    world.model.secrets.create(SECRET);
    return { ...world, port: createSecretVersions(world.secrets) };
  }

  it("has no version that is current", async () => {
    const { port, secrets } = await startEmpty();
    expect(await port.versions(SECRET)).toEqual({ current: undefined, pending: undefined });
    await expect(secrets.send(new GetSecretValueCommand({ SecretId: SECRET }))).rejects.toThrow(
      "Secrets Manager can't find the specified secret value for staging label: AWSCURRENT",
    );
  });

  it.each([
    ["at first", false],
    ["when Secrets Manager has begun to rotate it", true],
  ])(
    "is given one that holds nothing %s, so that the first value is pending",
    async (_, isBegun) => {
      const { port, model } = await startEmpty();
      const pending = isBegun ? model.secrets.beginRotation(SECRET).id : undefined;
      await port.putNothing(SECRET);
      await port.putNothing(SECRET);
      const { current = "", ...others } = await port.versions(SECRET);
      expect(others).toEqual({ pending });
      expect(await port.value(SECRET, current)).toEqual({});
      await port.putPending(SECRET, pending ?? NEXT, VALUE);
      expect(await port.versions(SECRET)).toEqual({ current, pending: pending ?? NEXT });
      await port.promote(SECRET, pending ?? NEXT);
      expect(await port.value(SECRET, pending ?? NEXT)).toEqual(VALUE);
    },
  );

  it("keeps what somebody else puts there at the same time", async () => {
    for (const moment of ["PutSecretValueCommand", "UpdateSecretVersionStageCommand"]) {
      const { port, model, secrets } = await startEmpty();
      model.secrets.beginRotation(SECRET);
      secrets.middlewareStack.add(
        (next, { commandName }) => {
          if (commandName === moment) model.secrets.put(SECRET, "s3cr3t-theirs", undefined, THIRD);
          return next;
        },
        { step: "initialize" },
      );
      await port.putNothing(SECRET).catch((error: unknown) => {
        expect(error).toMatchObject({ name: "PortError", system: "secrets-manager" });
      });
      expect(model.secrets.get(SECRET).value, moment).toBe("s3cr3t-theirs");
    }
  });
});

describe("the text of a secret", () => {
  it.each([
    ["text", " s3cr3t\n", { token: "s3cr3t" }],
    ["JSON", '{"roleId":"r","secretId":"s"}', { roleId: "r", secretId: "s" }],
    ["nothing", " ", {}],
  ])("can be %s", async (_, text, value) => {
    const { port } = await start(text);
    expect(await port.value(SECRET, FIRST)).toEqual(value);
  });

  it.each([['{"token":s3cr3t}', '{"token":"s3cr3t","uses":3}', '{"s3cr3t":null}']].flat())(
    "can't be %j, and no error shows it",
    async (text) => {
      const { port } = await start(text);
      const failure = await port.value(SECRET, FIRST).catch((error: unknown) => error);
      expect(failure).toMatchObject({ name: "PortError", kind: "invalid" });
      expect(String(failure)).toContain(`secret ${SECRET} must hold plain text, or a JSON object`);
      expect(String(failure)).not.toContain("s3cr3t");
    },
  );
});

describe("what goes wrong with a secret", () => {
  it("is that a version has another value already, which stays", async () => {
    const { port } = await start();
    await port.putPending(SECRET, NEXT, VALUE);
    const again = port.putPending(SECRET, NEXT, { token: "s3cr3t-other" });
    await expect(again).rejects.toMatchObject({
      kind: "invalid",
      message: expect.stringMatching(/secret nomad\/vault-token already exists with another value/),
    });
    await expect(again).rejects.not.toThrow(/s3cr3t/);
    expect(await port.value(SECRET, NEXT)).toEqual(VALUE);
  });

  it("is that there is none, or no such version", async () => {
    const { port } = await start();
    const missing = { system: "secrets-manager", kind: "invalid" };
    await expect(port.versions("nomad/tokn")).rejects.toMatchObject({
      ...missing,
      message: expect.stringMatching(/no secret nomad\/tokn.*configuration/),
    });
    await expect(port.promote(SECRET, THIRD)).rejects.toMatchObject(missing);
  });

  it("is never taken for a version that is not there", async () => {
    const { port, model } = await start();
    model.faults.deny("secretsmanager:GetSecretValue", 1);
    await expect(port.value(SECRET, FIRST)).rejects.toMatchObject({
      kind: "denied",
      message: expect.stringMatching(/^secret nomad\/vault-token: .*allow secretsmanager:GetSec/),
    });
    model.faults.breakDown("secretsmanager:DescribeSecret");
    await expect(port.versions(SECRET)).rejects.toMatchObject({ kind: "unavailable" });
  });

  it("never shows a value, not even one that AWS quotes", async () => {
    const { port, secrets } = await start();
    const text = `1 validation error detected: Value '${VALUE.token}' is too long`;
    const quoting = Object.assign(new Error(text), { name: "ValidationException" });
    vi.spyOn(secrets, "send").mockRejectedValue(quoting as never);
    const failure = await port.putPending(SECRET, NEXT, VALUE).catch((error: unknown) => error);
    expect(failure).toMatchObject({ kind: "invalid" });
    expect(JSON.stringify([String(failure), failure])).not.toContain("s3cr3t");
    expect((failure as Error).cause).toBeUndefined();
  });
});
