import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { dryRun } from "../../lambdas/rotate-tokens/dry-run.ts";
import { Crashes, crashAtAnyCall } from "../helpers/crash.ts";
import {
  rotatedCertificate,
  rotatedConsulToken,
  rotatedSecretId,
  rotatedToken,
} from "../helpers/rotated-things.ts";
import {
  allWell,
  beginRotation,
  type MakeThing,
  Rotating,
  STEPS,
  standing,
} from "../helpers/rotating.ts";

const LIMIT_SECONDS = 3_600;
const NOBODY_READS = { rereadSeconds: Number.POSITIVE_INFINITY };
/** The first look comes after that. */
const LOOK_SECONDS = 300;
const GRACE_SECONDS = 60;

/** It alone works, and nobody has been told of trouble. */
async function expectAllWell(world: Rotating): Promise<void> {
  expect(await standing(world)).toEqual(allWell(world));
  expect(await world.record()).not.toHaveProperty("nothingSince");
  expect(world.metric(METRICS.rotationTakenBack)).toBe(0);
  expect(new Set(world.world.told().map(({ outcome }) => outcome))).toEqual(new Set(["rotated"]));
}

/** What can be made for a secret that holds nothing, each with such a secret. */
const FIRST_VALUES = {
  "vault-token": firstToken(),
  "vault-secret-id": (clock, around) =>
    rotatedSecretId(clock, around, { startedBy: "secrets-manager" }, false),
  "vault-certificate": (clock, around) => rotatedCertificate(clock, around, null),
} as const satisfies Readonly<Record<string, MakeThing>>;

describe.each(Object.entries(FIRST_VALUES))(
  "of a %s, in a secret that holds nothing",
  (_, make) => {
    it("the first is made by the first look, whoever begins the later ones, and nobody is warned", async () => {
      const world = new Rotating(make);
      await world.clock.advance(LOOK_SECONDS);
      const lookedAt = world.clock.now().getTime();
      await world.ended(LIMIT_SECONDS);
      // There is nobody to be weaned of one before.
      expect(world.clock.now().getTime() - lookedAt).toBeLessThan(GRACE_SECONDS * 1_000);
      await expectAllWell(world);
      expect(world.metric(METRICS.rotationExpiring)).toBe(0);
      expect((await world.record())?.last?.why).toMatch(/there was no old credential to revoke/);
    });

    it("it alone works after a crash at any call, and what is read in between works", () =>
      crashAtAnyCall(async (crashes) => {
        const world = new Rotating(make, crashes);
        await world.start();
        await world.ended(LIMIT_SECONDS);
        await world.clock.advance(600);
        await expectAllWell(world);
      }));

    it("it is made by Secrets Manager's four steps, each twice, and current after the last", async () => {
      const world = new Rotating(make);
      const { step } = beginRotation(world, "rotated");
      for (const each of STEPS) {
        await step(each);
        await step(each);
        expect(world.held() !== undefined, each).toBe(each === "finishSecret");
      }
      await world.ended(LIMIT_SECONDS);
      await expectAllWell(world);
    });

    it("there is nothing to test when a schedule is made", async () => {
      const world = new Rotating(make);
      const { step } = beginRotation(world, "rotated");
      await step("testSecret");
      expect(world.thing.living()).toEqual([]);
      expect(world.held()).toBeUndefined();
    });
  },
);

/** The first look begins it; the third is the first that finds it late. */
const LATE_SECONDS = 3 * LOOK_SECONDS + 1;

function warnings(world: Rotating): string[] {
  return world.world.told().flatMap(({ outcome, why }) => (outcome === "expired" ? why : []));
}

describe("a first value that does not work", () => {
  const broken = (crashes = new Crashes()) =>
    new Rotating(firstToken({ testPath: "secret/data/other" }), crashes);

  it("is revoked without becoming current, and the empty secret is reported repeatedly", async () => {
    const world = broken();
    await world.start();
    expect(await world.ended(LIMIT_SECONDS)).toBe("taken-back");
    expect(world.thing.living()).toEqual([]);
    expect(world.held()).toBeUndefined();
    expect(world.metric(METRICS.rotationTakenBack)).toBe(1);
    await world.clock.advance(2 * LOOK_SECONDS);
    expect(warnings(world)).toHaveLength(2);
    expect(warnings(world)[0]).toBe("the rotation's secret is empty, and no rotation is under way");
  });

  it("is dead and never current after a crash at any call, too", () =>
    crashAtAnyCall(async (crashes) => {
      const world = broken(crashes);
      await world.start();
      expect(await world.ended(LIMIT_SECONDS)).toBe("taken-back");
      expect(world.held()).toBeUndefined();
      expect(world.thing.living()).toEqual([]);
    }));

  it("is tried again an hour later, and no attempt leaves anything behind", async () => {
    const world = broken();
    await world.clock.advance(3 * LIMIT_SECONDS);
    expect(world.metric(METRICS.rotationTakenBack)).toBe(2);
    expect(world.thing.living()).toEqual([]);
    expect(await world.record()).toMatchObject({ failures: { times: 2 } });
    // In between it is looked for what is left over.
    expect(await world.record()).toMatchObject({ unreferenced: { accessors: [] } });
    expect(world.metric(METRICS.rotationUnwatched)).toBe(0);
  });
});

describe("a first value that nobody shows to use", () => {
  it("stays current because there is no previous value, and the outcome says so", async () => {
    const world = new Rotating(firstToken({ consumerRenews: true }), NOBODY_READS);
    await world.start();
    expect(await world.ended(LIMIT_SECONDS)).toBe("rotated");
    expect((await world.record())?.last?.why).toBe(
      "there is no old one, so the new one stays, although the consumer has not renewed the new credential within 120 s",
    );
    expect(world.metric(METRICS.rotationTakenBack)).toBe(1);
    expect(world.thing.living()).toEqual([world.current()]);
  });
});

describe("a secret that stays empty", () => {
  it("is reported once its first rotation is late, and no longer once the secret has a value", async () => {
    const world = new Rotating(FIRST_VALUES["vault-token"]);
    world.thing.fail("away");
    await world.clock.advance(LATE_SECONDS);
    expect(warnings(world)).toHaveLength(1);
    expect(warnings(world)[0]).toMatch(
      /^the rotation's secret is empty, and the attempt under way since \S+ \S+ UTC has not replaced it$/,
    );
    world.thing.fail(undefined);
    expect(await world.ended(LIMIT_SECONDS)).toBe("rotated");
    const before = warnings(world).length;
    await world.clock.advance(2 * LOOK_SECONDS);
    expect(warnings(world)).toHaveLength(before);
  });

  it("is reported at once in observe mode, which creates no credential", async () => {
    const world = new Rotating(FIRST_VALUES["vault-token"]);
    world.world.control.turn("observe");
    await world.clock.advance(LOOK_SECONDS + 1);
    expect(warnings(world)).toEqual([
      "the rotation's secret is empty, and the rotation that is due has not begun: the mode is observe",
    ]);
    expect(await world.record()).toMatchObject({ nothingSince: expect.any(Date) });
    expect(world.thing.living()).toEqual([]);
  });

  it("is filled again after it was made anew, however young the one in the former secret was", async () => {
    const world = new Rotating(FIRST_VALUES["vault-token"]);
    await world.start();
    await world.ended(LIMIT_SECONDS);
    const former = world.current();
    world.aws.secrets.delete("rotated");
    world.aws.secrets.create("rotated");
    await world.clock.advance(2 * LOOK_SECONDS);
    expect(world.current()).not.toBe(former);
    expect(world.thing.living()).toContain(world.current());
  });
});

describe("an operator", () => {
  it("who puts the first value there at the same time is left alone, and Drover's own dies", async () => {
    const world = new Rotating(firstToken({ testPath: "secret/data/other" }));
    await world.start();
    await world.clock.advance(10);
    world.aws.secrets.put("rotated", "by-hand");
    expect(await world.ended(LIMIT_SECONDS)).toBe("taken-back");
    expect(world.current()).toBe("by-hand");
    expect(world.thing.living()).toEqual([]);
  });

  it("gets a dry run for an empty secret", async () => {
    const world = new Rotating(FIRST_VALUES["vault-token"]);
    await dryRun(world.thing.rotation, world.world.ports);
    expect(world.history()).toMatch(
      /secret rotated holds nothing yet\ngraceSeconds .*\nwould have created a new credential, tested it and made it current in secret rotated$/,
    );
    expect(world.held()).toBeUndefined();
    expect(world.thing.living()).toEqual([]);
  });
});

describe("a first value whose parameter can't be written", () => {
  function start() {
    const world = new Rotating(
      firstToken({ parameter: "/copy", startedBy: "schedule" }),
      NOBODY_READS,
    );
    world.aws.faults.deny("ssm:PutParameter");
    return world;
  }

  it("waits until the write succeeds, since there is no previous value to roll back to", async () => {
    const world = start();
    await world.start();
    await world.clock.advance(3_000);
    const { last, waiting } = (await world.record()) ?? {};
    expect(last).toBeUndefined();
    expect(waiting?.why).toMatch(/parameter \/copy: .*ssm:PutParameter/);
    expect(world.metric(METRICS.rotationTakenBack)).toBe(0);
    // The alarm needs one each minute.
    expect(world.metric(METRICS.rotationHeldUp)).toBeGreaterThan(3_000 / 60);
    world.aws.faults.heal();
    expect(await world.ended(LIMIT_SECONDS)).toBe("rotated");
    expect(world.aws.parameters.find("/copy")?.value).toBe(world.aws.secrets.get("rotated").value);
    expect(world.thing.living()).toEqual([world.current()]);
  });

  it("is replaced by a new value if it becomes invalid meanwhile", async () => {
    const world = start();
    await world.start();
    expect(await world.ended(3 * 3_600)).toBe("taken-back");
    expect(world.thing.living()).toEqual([]);
    world.aws.faults.heal();
    expect((await world.record())?.last?.why).toMatch(
      /became invalid before the rotation finished$/,
    );
    expect(world.metric(METRICS.rotationTakenBack)).toBe(1);
    await world.clock.until(async () => (await world.record())?.last?.outcome === "rotated", 7_200);
    expect(world.aws.parameters.find("/copy")?.value).toBe(world.aws.secrets.get("rotated").value);
    expect(world.thing.living()).toEqual([world.current()]);
  });
});

describe("what keeps what the one before may do", () => {
  const make: MakeThing = (clock) => ({ ...rotatedConsulToken(clock), first: "" });
  const COMMAND = /store a first value.*aws secretsmanager put-secret-value --secret-id rotated/;

  it("waits for its first value, and says at once how to put it", async () => {
    const world = new Rotating(make);
    await world.clock.advance(LOOK_SECONDS + 1);
    expect(warnings(world)[0]).toMatch(COMMAND);
    expect(await world.record()).toMatchObject({
      waiting: { step: "know-current", why: expect.stringMatching(COMMAND) },
    });
  });

  it("reports the required command to Secrets Manager and in a dry run", async () => {
    const world = new Rotating(make);
    const { id: ClientRequestToken } = world.aws.secrets.beginRotation("rotated");
    const { arn: SecretId } = world.aws.secrets.secret("rotated");
    for (const Step of ["testSecret", "createSecret"]) {
      await expect(world.call({ Step, SecretId, ClientRequestToken })).rejects.toThrow(COMMAND);
    }
    await dryRun(world.thing.rotation, world.world.ports);
    expect(world.history()).toMatch(COMMAND);
  });
});

/** @param settings of the rotation. */
function firstToken(settings: object = {}): MakeThing {
  const all = { consumerRenews: false, startedBy: "secrets-manager", ...settings };
  return (clock, around) => rotatedToken(clock, around, all, false);
}
