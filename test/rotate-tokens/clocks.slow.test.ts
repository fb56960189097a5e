import { X509Certificate } from "node:crypto";
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { ClockAhead, rotatedCertificate, rotatedToken } from "../helpers/rotated-things.ts";
import { allWell, Rotating, standing } from "../helpers/rotating.ts";

const DAY = 86_400;

/** A Vault token, by a Vault whose clock is off. */
function tokenBy(aheadSeconds: number, settings = {}) {
  return new Rotating((clock, around) =>
    rotatedToken(clock, around, settings, true, new ClockAhead(clock, aheadSeconds)),
  );
}

describe.each([
  ["behind", -120],
  ["ahead", 120],
])("a Vault whose clock is two minutes %s", (_, aheadSeconds) => {
  it("shows that a consumer uses the new token", async () => {
    const world = tokenBy(aheadSeconds);
    await world.start();
    expect(await world.ended()).toBe("rotated");
    expect(await standing(world)).toEqual(allWell(world));
    expect(world.metric(METRICS.rotationStillUsed)).toBe(0);
  });

  it("shows that somebody still uses the old one", async () => {
    const world = tokenBy(aheadSeconds, { verifySeconds: 600, graceSeconds: 600 });
    const renewOld = () => world.thing.renew(world.thing.first);
    await world.start();
    await world.clock.until(async () => Boolean((await world.record())?.attempt?.verifiedAt));
    world.at(60, renewOld);
    world.at(1_800, renewOld);
    await world.clock.advance(3_000);
    expect(world.thing.living()).toContain(world.thing.first);
    expect(world.metric(METRICS.rotationStillUsed)).toBeGreaterThan(0);
  });

  it("shows that somebody uses a token to which nothing refers", async () => {
    const world = tokenBy(aheadSeconds, { everySeconds: 30 * DAY });
    const stray = world.thing.vault.createToken({
      policies: ["default", "user"],
      role: "nomad-server",
      ttlSeconds: 30 * DAY,
      meta: {
        drover: "test",
        drover_rotation: "rotated",
        drover_attempt: "20000000-0000-4000-8000-000000000001",
      },
    });
    await world.clock.until(async () => (await world.record())?.unreferenced !== undefined);
    world.at(60, () => world.thing.renew(stray));
    await world.clock.advance(DAY + 600);
    expect(world.thing.living()).toContain(stray);
  });

  it("issues certificates, which consumers get once they are valid", async () => {
    const world = new Rotating((clock, around) =>
      rotatedCertificate(clock, around, undefined, new ClockAhead(clock, aheadSeconds)),
    );
    const former = world.current();
    await world.start();
    await world.clock.until(() => world.current() !== former);
    const { validFromDate } = new X509Certificate(world.current());
    expect(validFromDate.getTime()).toBeLessThanOrEqual(world.clock.now().getTime());
    expect(await world.ended()).toBe("rotated");
    expect(await standing(world)).toEqual(allWell(world));
  });
});
