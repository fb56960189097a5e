import { describe, expect, it } from "vitest";
import type { Rotation } from "../../core/contracts/config/rotation.ts";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import { VirtualClock } from "../../local/clock.ts";
import { type Crashes, callsToTry, crashAtAnyCall, directly } from "../helpers/crash.ts";
import { ROTATED_THINGS } from "../helpers/rotated-things.ts";
import {
  allWell,
  beginRotation,
  type MakeThing,
  MISHAPS,
  type Mishap,
  mishapAt,
  Rotating,
  rotateBySteps,
  rotateUntilItFails,
  STEPS,
  standing,
} from "../helpers/rotating.ts";

type Kind = keyof typeof ROTATED_THINGS;
const KINDS = Object.keys(ROTATED_THINGS) as Kind[];
const LIMIT_SECONDS = 3_600;
const ATTEMPT = AttemptId.parse("00000000-0000-4000-8000-000000000001");

describe.each(KINDS)("a %s", (kind) => {
  it("is replaced after a crash at any call, its user notices nothing, and nobody writes it anywhere", () =>
    crashAtAnyCall(async (crashes) => {
      const world = new Rotating(ROTATED_THINGS[kind], crashes);
      await world.start();
      await world.ended(LIMIT_SECONDS);
      await world.clock.advance(600);
      expect(world.current()).not.toBe(world.thing.first);
      expect(await standing(world)).toEqual(allWell(world));
      const written = world.written();
      expect(written).not.toContain(world.current());
      expect(written).not.toContain(world.thing.first);
      expect(written).not.toMatch(/PRIVATE KEY|BEGIN CERTIFICATE/);
    }));

  it("is replaced, and nobody is refused, when its server is late, throttled or restarted at any request", async () => {
    const { seen: calm } = await rotateWithMishap(kind, "late", 0);
    expect(calm.requests).toBeGreaterThan(5);
    for (const turn of callsToTry(calm.requests * MISHAPS.length)) {
      const request = Math.ceil(turn / MISHAPS.length);
      const mishap = MISHAPS[turn % MISHAPS.length] ?? "late";
      const { world } = await rotateWithMishap(kind, mishap, request);
      expect(await standing(world), `${mishap} at request ${request}`).toEqual(allWell(world));
      expect(world.current()).not.toBe(world.thing.first);
    }
  });

  it("is not taken for dead while its server can't be asked, and nothing is done", async () => {
    const clock = new VirtualClock();
    const { kind: its, first, fail, living } = ROTATED_THINGS[kind](clock, directly);
    await clock.advance(5);
    const current = first.startsWith("{") ? JSON.parse(first) : { token: first };
    const { accessor } = (await its.identify(current)) ?? expect.fail();
    const generated = await its.generateValue?.(ATTEMPT);
    const before = living();
    for (const trouble of ["away", "throttled"] as const) {
      const failure = { kind: trouble === "away" ? "unavailable" : "throttled" };
      fail(trouble);
      await expect(its.identify(current)).rejects.toMatchObject(failure);
      await expect(its.lookUp(accessor)).rejects.toMatchObject(failure);
      await expect(its.test(current)).rejects.toMatchObject(failure);
      await expect(its.mint(ATTEMPT, current, generated)).rejects.toMatchObject(failure);
      await expect(its.revoke(accessor)).rejects.toMatchObject(failure);
    }
    fail(undefined);
    expect(living()).toEqual(before);
    expect(await its.identify(current)).toMatchObject({ accessor });
  });

  it("is rotated once when a look and Secrets Manager ask at the same moment, twice each", async () => {
    const world = new Rotating(ROTATED_THINGS[kind]);
    await world.clock.advance(5);
    const { step } = beginRotation(world, "rotated");
    for (const _ of ["once", "twice"]) askByLook(world);
    // They take turns at each of their calls.
    await Promise.allSettled([step("createSecret"), world.clock.advance(0), step("createSecret")]);
    await expectRotatedOnce(world);
  });

  it("is rotated once when each step is asked for twice at the same moment, and by a look", async () => {
    const world = new Rotating(ROTATED_THINGS[kind]);
    await world.clock.advance(5);
    const { step } = beginRotation(world, "rotated");
    for (const each of STEPS) {
      await Promise.allSettled([step(each), step(each)]);
      askByLook(world);
      await world.clock.advance(1);
      await step(each);
    }
    await expectRotatedOnce(world);
  });
});

async function rotateWithMishap(kind: Kind, mishap: Mishap, request: number) {
  const { requests, seen } = mishapAt(request, mishap, () => world);
  const world: Rotating = new Rotating(ROTATED_THINGS[kind], { requests });
  await world.start();
  await world.ended(LIMIT_SECONDS);
  return { world, seen };
}

function askByLook({ world, thing }: Rotating): void {
  const ask = { kind: "start", by: "schedule" };
  world.queue.send(JSON.stringify({ rotation: thing.rotation.name, ask }));
}

/** The attempt that is under way ends well, and there is no other. */
async function expectRotatedOnce(world: Rotating): Promise<void> {
  const begun = (await world.record())?.attempt?.id;
  await world.ended(LIMIT_SECONDS);
  await world.clock.advance(600);
  expect((await world.record())?.last?.attempt).toBe(begun);
  expect(world.world.told()).toHaveLength(1);
  expect(await standing(world)).toEqual(allWell(world));
}

/** Systems Manager does not know the machine whose agent should read the new value. */
const MACHINE = "i-00000000000000001";
const UNKNOWN = `${MACHINE} did not load the credential within 11 s: Systems Manager does not know the machine`;
function onUnknownMachine(kind: "nomad-gossip-key" | "vault-secret-id"): MakeThing {
  return (clock, around, aws) => {
    aws.autoScaling.createGroup({ name: "agents", instances: [{ id: MACHINE }] });
    const thing = ROTATED_THINGS[kind](clock, around);
    const reload = { groups: ["agents"], units: ["agent"], action: "reload" };
    // A short verification has fewer calls to crash at.
    return { ...thing, rotation: { ...thing.rotation, verifySeconds: 11, reload } as Rotation };
  };
}

it.each([
  ["nomad-gossip-key", onUnknownMachine("nomad-gossip-key"), UNKNOWN],
  ["vault-secret-id", onUnknownMachine("vault-secret-id"), UNKNOWN],
  [
    "vault-token",
    ROTATED_THINGS["vault-token"],
    "the consumer has not renewed the new credential within 120 s",
  ],
])(
  "a %s that nobody reads is taken back after a crash at any call, and the one before always worked",
  (_, make, why) =>
    crashAtAnyCall(async ({ around, invoke }) => {
      const world = new Rotating(make, { around, invoke, rereadSeconds: Number.POSITIVE_INFINITY });
      const first = world.current();
      await world.start();
      await world.ended(LIMIT_SECONDS);
      expect((await world.record())?.last?.why).toContain(why);
      expect(world.current()).toBe(first);
      expect(await standing(world)).toEqual({ ...allWell(world), outcome: "taken-back" });
    }),
);

/** Has Secrets Manager rotate it, and lets time pass until that is over. */
async function rotateBySecretsManager(kind: Kind, rotate: typeof rotateBySteps, crashes: Crashes) {
  const world = new Rotating(ROTATED_THINGS[kind], crashes);
  world.configured[0] = { ...world.thing.rotation, startedBy: "secrets-manager" } as Rotation;
  await world.clock.advance(5);
  await rotate(world, "rotated");
  // A function that died before it wrote anything has begun nothing.
  const isOver = () => world.world.rotations.all().every(({ attempt }) => !attempt);
  await world.clock.until(isOver, 7_200);
  const { attempt, problems, living, deadLetters } = allWell(world);
  expect(await standing(world)).toMatchObject({ attempt, problems, living, deadLetters });
  return world;
}

describe("Secrets Manager has it rotated, and a step dies at any call", () => {
  // Stored first, made first, introduced to all members, and tested with a login.
  it.each(["consul-token", "nomad-token", "nomad-gossip-key", "vault-secret-id"] as const)(
    "it asks again: the new %s works, and no other",
    (kind) =>
      crashAtAnyCall(async (crashes) => {
        const world = await rotateBySecretsManager(kind, rotateBySteps, crashes);
        expect((await world.record())?.last?.outcome).toBe("rotated");
        expect(world.current()).not.toBe(world.thing.first);
      }),
  );

  // One that its server chooses, and one that is stored before it is made.
  it.each(["nomad-token", "vault-secret-id"] as const)(
    "it does not ask again: the new %s is in use, or it is dead",
    (kind) =>
      crashAtAnyCall((crashes) => rotateBySecretsManager(kind, rotateUntilItFails, crashes)),
  );
});

it("leaves nothing of a test login whose answer was lost, though the secret id never works again", async () => {
  const start = async (request: number) => {
    const { requests, seen } = mishapAt(request, "answer-lost", () => world);
    const world: Rotating = new Rotating(ROTATED_THINGS["vault-secret-id"], { requests });
    await world.start();
    return { world, seen };
  };
  const { world: calm, seen } = await start(0);
  await calm.ended(LIMIT_SECONDS);
  let brokenOff = 0;
  for (let request = 1; request <= seen.requests; request++) {
    const { world } = await start(request);
    const { attempt, waiting } = (await world.record()) ?? {};
    if (waiting?.step !== "test") continue;
    brokenOff += 1;
    await world.thing.kind.revoke(attempt?.minted?.accessor ?? "");
    expect(await world.ended(LIMIT_SECONDS)).toBe("taken-back");
    expect(world.thing.living(), `at request ${request}`).toEqual([world.current()]);
  }
  // It looks the secret id up, logs in, and revokes the token of that login.
  expect(brokenOff).toBe(3);
});
