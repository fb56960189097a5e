import { describe, expect, it } from "vitest";
import type { Rotation } from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { runScheduledCheck } from "../../lambdas/rotate-tokens/watch.ts";
import { type RotatingToken, rotatingToken } from "../helpers/rotating.ts";

describe("somebody else who still renews the old token", () => {
  it("is not cut off: the old one lives until nobody renews it any more", async () => {
    const world = rotatingToken({ graceSeconds: 600 });
    const stop = world.every(240, () => world.thing.renew(world.thing.first));
    await world.start();
    await world.clock.advance(4 * 3_600);
    expect(await world.record()).toMatchObject({ waiting: { step: "grace" } });
    expect(world.metric(METRICS.rotationStillUsed)).toBeGreaterThan(0);
    expect(world.thing.living()).toContain(world.thing.first);
    stop();
    expect(await world.ended()).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  });

  it("is not cut off when the grace period is shorter than the token's life, of which it uses most", async () => {
    const world = rotatingToken({ verifySeconds: 300, graceSeconds: 600 });
    await world.start();
    await world.clock.advance(300);
    for (let times = 0; times < 4; times++) {
      const token =
        world.thing.vault.tokens.find(world.thing.first) ?? expect.fail("it was revoked");
      world.thing.vault.tokens.renew(token, 0, true);
      await world.clock.advance(3_000);
    }
    expect(await world.ended()).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  });
});

describe("a new token that does not work", () => {
  it("is taken back before any consumer gets it", async () => {
    const world = rotatingToken({ testPath: "secret/data/other" });
    const before = world.current();
    await world.start();
    await world.clock.advance(30);
    expect(world.current()).toBe(before);
    expect(await world.ended()).toBe("taken-back");
    expect(world.thing.living()).toEqual([before]);
    expect(world.problems).toEqual([]);
    expect(world.history()).toMatch(/the new credential does not work: .*secret\/data\/other/);
  });

  it("such as one that would die with the login that made it", async () => {
    const world = rotatingToken();
    world.thing.vault.addTokenRole("nomad-server", {
      periodSeconds: 3_600,
      allowedPolicies: ["user"],
    });
    await world.start();
    expect(await world.ended()).toBe("taken-back");
    expect(world.history()).toMatch(/not an orphan.*set orphan to true/);
    expect(world.thing.living()).toEqual([world.thing.first]);
  });
});

describe("the expiry watch", () => {
  it("warns when less than a third of a life is left and nothing is under way", async () => {
    const world = rotatingToken({ startedBy: "secrets-manager" });
    await world.clock.advance(600);
    expect(world.metric(METRICS.rotationExpiring)).toBe(0);
    world.stop();
    await world.clock.advance(3_600 * 0.6);
    expect(world.metric(METRICS.rotationExpiring)).toBe(0);
    await world.clock.advance(3_600 * 0.2);
    expect(world.metric(METRICS.rotationExpiring)).toBeGreaterThan(0);
    expect(world.world.told()[0]).toMatchObject({ outcome: "expiring" });
  });
});

const HOUR = 3_600;
const DAY = 24 * HOUR;

/** New ones never work. */
function failing(everySeconds: number): RotatingToken {
  const times = { everySeconds, verifySeconds: 60, graceSeconds: 60, consumerRenews: false };
  const world = rotatingToken({ ...times, testPath: "secret/data/other" });
  world.stop();
  return world;
}

/** When attempts were taken back, in minutes from the one before. */
async function pauses(world: RotatingToken, count: number): Promise<number[]> {
  const ends: number[] = [];
  while (ends.length <= count) {
    expect(await world.ended(3 * DAY)).toBe("taken-back");
    ends.push((await world.record())?.last?.at.getTime() ?? 0);
  }
  return ends.slice(1).map((at, index) => Math.round((at - (ends[index] ?? 0)) / 60_000));
}

describe("a rotation that fails each time", () => {
  it("is begun again after an hour, then after twice as long as before, up to its interval", async () => {
    const found = await pauses(failing(DAY), 6);
    for (const [index, hours] of [1, 2, 4, 8, 16, 24].entries()) {
      expect(found[index]).toBeGreaterThanOrEqual(hours * 60);
      expect(found[index]).toBeLessThan(hours * 60 + 10);
    }
  });

  it("of a short interval begins with a tenth of that", async () => {
    const [first, second, ...rest] = await pauses(failing(4 * HOUR), 5);
    expect([first, second]).toEqual([expect.closeTo(27, -1), expect.closeTo(50, -1)]);
    expect(rest.at(-1)).toBeGreaterThanOrEqual(240);
  });

  it("goes by its interval again once one has succeeded", async () => {
    const world = failing(DAY);
    await pauses(world, 2);
    world.thing.vault.secrets.set("other", { found: "yes" });
    world.thing.vault.putPolicy("user", 'path "secret/data/*" { capabilities = ["read"] }');
    expect(await world.ended(DAY)).toBe("rotated");
    world.every(600, () => world.thing.renew?.(world.current()));
    const since = world.clock.now().getTime();
    expect(await world.ended(2 * DAY)).toBe("rotated");
    expect(world.clock.now().getTime() - since).toBeGreaterThanOrEqual(DAY * 1_000);
    expect(await world.record()).not.toHaveProperty("failures");
  });
});

const QUICK = { everySeconds: 1_800, verifySeconds: 120, graceSeconds: 60 };

describe.each(["observe", "pause"] as const)("in mode %s", (mode) => {
  function inMode(rotation = QUICK) {
    const world = rotatingToken(rotation);
    world.world.control.turn(mode);
    return world;
  }

  it("a due rotation does not start, and a credential that expires meanwhile is reported", async () => {
    const world = inMode();
    world.stop();
    await world.clock.advance(3 * 3_600);
    expect(await world.record()).not.toHaveProperty("attempt");
    expect(world.metric(METRICS.rotationExpiring)).toBeGreaterThan(20);
    const told = world.world.told().map(({ why }) => why);
    expect(told[0]).toMatch(new RegExp(`^the credential expires at .*: the mode is ${mode}$`));
    expect(told.at(-1)).toMatch(/^the server does not know the credential in the secret, and/);
  });

  it("it is begun once the mode is act again", async () => {
    const world = inMode();
    await world.clock.advance(3_600);
    expect(world.current()).toBe(world.thing.first);
    world.world.control.turn("act");
    expect(await world.ended(3_600)).toBe("rotated");
    expect(world.problems).toEqual([]);
  });

  it("a requested rotation does not start, and the journal names the mode", async () => {
    const world = inMode();
    await world.start();
    expect(world.history()).toMatch(new RegExp(`request to rotate: the mode is ${mode}`));
    expect(await world.record()).toBeUndefined();
  });

  it("an attempt under way waits, and what is current is watched", async () => {
    const world = rotatingToken({ testPath: "secret/data/other" });
    await world.start();
    world.world.control.turn(mode);
    world.stop();
    await world.clock.advance(3 * 3_600);
    expect(await world.record()).toHaveProperty("attempt");
    const why = world.world.told().at(-1)?.why;
    expect(why).toMatch(/the attempt under way since .* has not replaced it: the mode is/);
  });
});

it("a due rotation that does not start does not suppress the warning that the current credential expires", async () => {
  const world = rotatingToken({ ...QUICK, startedBy: "secrets-manager" });
  const rotation = { ...world.thing.rotation, startedBy: "schedule" } as Rotation;
  const ports = { ...world.world.ports, queue: { send: async () => undefined } };
  world.stop();
  await world.clock.advance(2_300);
  await runScheduledCheck({ rotations: [rotation], ports });
  expect(world.world.told()).toEqual([]);
  await world.clock.advance(250);
  await runScheduledCheck({ rotations: [rotation], ports });
  expect(world.world.told()[0]?.why).toMatch(/the rotation that is due has not begun$/);
});
