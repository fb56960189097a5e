import { describe, expect, it } from "vitest";
import type { Rotation } from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import { ROTATED_THINGS } from "../helpers/rotated-things.ts";
import {
  beginRotation,
  Rotating,
  type RotatingToken,
  rotatingToken,
  SECRET,
  STEPS,
} from "../helpers/rotating.ts";

/** Somebody renews a token from now on. */
function keepAlive(world: RotatingToken, token: string): void {
  world.every(240, () => world.thing.renew(token));
}

const QUICK = { everySeconds: 86_400, verifySeconds: 600, graceSeconds: 120 };

/** Tokens that the role has made for whoever uses them, but for the current one. */
function strays(world: RotatingToken): string[] {
  return world.thing.living().filter((token) => token !== world.current());
}

// Outages at each request of a rotation stand in crash.slow.test.ts.
describe("Vault is in trouble in the middle of a rotation", () => {
  it("and lacks the role, so that none can be made: it is taken back in the end", async () => {
    const world = rotatingToken(QUICK);
    world.thing.vault.tokenRoles.delete("nomad-server");
    await world.start();
    expect(await world.ended(7_200)).toBe("taken-back");
    expect((await world.record())?.last?.why).toMatch(
      /^creating or storing a new credential failed 15 times/,
    );
  });

  it("a standby, says its health with 429, and it forwards: nothing waits", async () => {
    const world = rotatingToken(QUICK);
    world.thing.vault.isStandby = true;
    await world.start();
    expect(await world.ended(7_200)).toBe("rotated");
    expect(world.history()).not.toMatch(/429|standby/);
    expect(strays(world)).toEqual([]);
  });
});

describe("Secrets Manager starts the rotation", () => {
  const byItsDoor = () => rotatingToken({ ...QUICK, startedBy: "secrets-manager" });

  it("and nobody runs ahead of it: the new one is not current before the last step", async () => {
    const world = byItsDoor();
    const { step, ClientRequestToken } = beginRotation(world, SECRET);
    await step("createSecret");
    await world.clock.advance(1_800);
    expect(world.current()).toBe(world.thing.first);
    await step("setSecret");
    await step("testSecret");
    await world.clock.advance(600);
    expect(world.current()).toBe(world.thing.first);
    await step("finishSecret");
    expect(world.aws.secrets.get(SECRET).id).toBe(ClientRequestToken);
  });

  it("and never asks for the rest: what was made is ended, and the next rotation can begin", async () => {
    const world = byItsDoor();
    const { step } = beginRotation(world, SECRET);
    await step("createSecret");
    expect(await world.ended(7_200)).toBe("taken-back");
    expect(world.thing.living()).toEqual([world.thing.first]);
    const again = beginRotation(world, SECRET);
    for (const each of STEPS) await again.step(each);
    expect(await world.ended(7_200)).toBe("rotated");
    expect(strays(world)).toEqual([]);
  });

  it("during another rotation: the step fails with that reason, and a retry succeeds", async () => {
    const world = byItsDoor();
    await world.start();
    const { step } = beginRotation(world, SECRET);
    await expect(step("createSecret")).rejects.toThrow(/attempt .* is under way since/);
    expect(await world.ended()).toBe("rotated");
    await step("createSecret");
    for (const each of STEPS) await step(each);
    expect(await world.ended()).toBe("rotated");
    expect(strays(world)).toEqual([]);
  });

  it("and Vault is sealed: the step fails until it is not", async () => {
    const world = byItsDoor();
    const { step } = beginRotation(world, SECRET);
    world.thing.vault.faults.set("sealed");
    await expect(step("createSecret")).rejects.toThrow(/createSecret: .*503/);
    world.thing.vault.faults.clear();
    for (const each of STEPS) await step(each);
    expect(await world.ended()).toBe("rotated");
    expect(strays(world)).toEqual([]);
  });
});

const BRIEF = { everySeconds: 86_400, verifySeconds: 120, graceSeconds: 600 };

it.each<[string, (rotation: Rotation) => Rotation[]]>([
  ["is removed", () => []],
  ["has another secret", (rotation) => [{ ...rotation, secret: "other" } as Rotation]],
])(
  "a rotation %s during an attempt: it stops, and goes on when that is undone",
  async (_, change) => {
    const world = rotatingToken(BRIEF);
    world.aws.secrets.create("other", world.thing.first);
    await world.start();
    await world.clock.until(
      async () => (await world.record())?.attempt?.verifiedAt !== undefined,
      600,
    );
    const configured = world.configured;
    configured.splice(0, 1, ...change(world.thing.rotation));
    await world.clock.advance(1_800);
    expect(world.thing.living()).toHaveLength(2);
    expect(world.aws.secrets.get("other").value).toBe(world.thing.first);
    expect(world.world.deadLetters.bodies()).toEqual([]);
    expect(world.metric("RotationsStranded")).toBe(6);
    expect(world.history().match(/restore the former configuration/g)).toHaveLength(1);
    configured.splice(0, 1, world.thing.rotation);
    expect(await world.ended(3_600)).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  },
);

const DAY = 86_400;
/** Nobody looks at the token each second of so many days. */
const QUIET = { everySeconds: 30 * DAY, verifySeconds: 300, graceSeconds: 600 };

/** One that the role has made for this rotation, and whose maker has died before anybody heard of it. */
function makeStray(world: RotatingToken, deployment = "test"): string {
  return world.thing.vault.createToken({
    policies: ["default", "user"],
    role: "nomad-server",
    ttlSeconds: 30 * DAY,
    meta: {
      drover: deployment,
      drover_rotation: SECRET,
      drover_attempt: "20000000-0000-4000-8000-000000000001",
    },
  });
}

function quiet(): RotatingToken {
  // Of days, looks take the longest.
  const world = rotatingToken(QUIET, { lookSeconds: 1_800 });
  world.stop();
  // The first one, of which Drover knows, has to live on without its consumer.
  keepAlive(world, world.thing.first);
  return world;
}

it.each([
  ["has made nothing", false],
  ["has made one that could not be stored", true],
])("an attempt ends when Vault %s and is away for a day", async (_, isMade) => {
  const world = quiet();
  const { thing, clock } = world;
  const strays = () => thing.living().filter((token) => token !== world.current());
  if (isMade) {
    world.aws.faults.throttle("secretsmanager:PutSecretValue");
    await world.start();
    await clock.until(() => strays().length > 0, 60);
    world.aws.faults.heal();
  }
  thing.fail("away");
  await world.start();
  expect(await world.ended(1.2 * DAY)).toBe("taken-back");
  expect(world.current()).toBe(thing.first);
  expect(await world.record()).not.toHaveProperty("attempt");
});

describe("a token that was made and is in nobody's hands", () => {
  it("is ended when nothing has referred to it for a day", async () => {
    const world = quiet();
    const stray = makeStray(world);
    await world.clock.advance(DAY - 600);
    expect(world.thing.living()).toContain(stray);
    await world.clock.advance(3_600);
    expect(world.thing.living()).toEqual([world.thing.first]);
    expect(world.history()).toMatch(/revoked .*, which has been orphaned for a day/);
    expect(world.world.deadLetters.bodies()).toEqual([]);
  });

  it("is not ended when it is found for the first time", async () => {
    const world = quiet();
    await world.clock.advance(DAY / 2);
    const stray = makeStray(world);
    await world.clock.advance(DAY);
    expect(world.thing.living()).toContain(stray);
    await world.clock.advance(DAY);
    expect(world.thing.living()).toEqual([world.thing.first]);
  });

  it("is reported, but not revoked, while somebody renews the token", async () => {
    const world = quiet();
    const stray = makeStray(world);
    keepAlive(world, stray);
    await world.clock.advance(2 * DAY);
    expect(world.thing.living()).toContain(stray);
    expect(world.metric(METRICS.rotationStillUsed)).toBeGreaterThan(0);
  });

  it.each<[string, (world: RotatingToken) => unknown, string?]>([
    ["another deployment has made it", () => {}, "theirs"],
    ["nothing is to be changed", ({ world }) => world.control.turn("observe")],
  ])("is left alone when %s", async (_, act, deployment) => {
    const world = quiet();
    act(world);
    const stray = makeStray(world, deployment);
    await world.clock.advance(2 * DAY + 3_600);
    expect(world.thing.living()).toContain(stray);
  });
});

it("the current token and those of an attempt under way are never taken for left over", async () => {
  const world = rotatingToken({ ...QUIET, graceSeconds: 3 * DAY });
  world.stop();
  keepAlive(world, world.thing.first);
  await world.start();
  await world.clock.advance(5);
  keepAlive(world, world.current());
  await world.clock.advance(2 * DAY);
  expect(world.thing.living().sort()).toEqual([world.thing.first, world.current()].sort());
});

describe.each(["consul-token", "nomad-token"] as const)(
  "a %s of a mint that was answered too late",
  (name) => {
    it("is ended in the end, and never the one that is in use", async () => {
      const world = new Rotating((clock, around) => {
        const thing = ROTATED_THINGS[name](clock, around);
        return { ...thing, rotation: { ...thing.rotation, everySeconds: 30 * DAY } };
      });
      const { kind, first } = world.thing;
      const attempt = AttemptId.parse("20000000-0000-4000-8000-000000000001");
      const late = await kind.mint(attempt, { token: first }, await kind.generateValue?.(attempt));
      await world.start();
      expect(await world.ended(3_600)).toBe("rotated");
      expect(world.thing.living()).toContain(late.value.token);
      // The second daily search ends what the first one has found.
      await world.clock.advance(DAY + 3_600);
      expect(world.thing.living()).toEqual([world.current()]);
      expect(world.current()).not.toBe(first);
      expect(world.problems).toEqual([]);
    });
  },
);
