import { describe, expect, it } from "vitest";
import { checkRotations } from "../../cli/doctor/rotations.ts";
import { crashAtAnyCall } from "../helpers/crash.ts";
import { allWell, SECRET, standing } from "../helpers/rotating.ts";
import { GROUP, WrappedRotating } from "./wrapped-rotating.ts";

/** All machines and nobody else use what the secret holds. */
async function expectAllUse(secretId: string, world: WrappedRotating, outcome = "rotated") {
  expect(world.current()).toBe(secretId);
  expect(await standing(world)).toEqual({ ...allWell(world), outcome });
  expect(new Set(Object.values(world.inUse()))).toEqual(new Set([secretId]));
  expect((await world.record())?.lease).toBeUndefined();
}

describe("a secret id that machines get in wrappings", () => {
  it("reaches them before any rotation, each in its own, which opens once", async () => {
    const world = new WrappedRotating();
    await world.boot();
    expect(new Set(Object.values(world.inUse()))).toEqual(new Set([world.first]));
    const given = world.machines().map((id) => JSON.parse(world.parameter(id) ?? ""));
    expect(new Set(given.map(({ wrappedSecretId }) => wrappedSecretId)).size).toBe(2);
    expect(new Set(given.map(({ mount, creationPath }) => `${mount} ${creationPath}`))).toEqual(
      new Set(["approle sys/wrapping/wrap"]),
    );
    expect(world.machines().map((id) => world.open(id))).toEqual([undefined, undefined]);
  });

  it("is another one on all of them after a rotation, and the old one is dead, whatever call the function dies after", () =>
    crashAtAnyCall(async (crashes) => {
      const world = new WrappedRotating(crashes);
      await world.start();
      await world.ended();
      await world.clock.advance(600);
      expect(world.current()).not.toBe(world.first);
      await expectAllUse(world.current(), world);
    }));

  it("is reported as in use once they have opened their wrappings", async () => {
    const world = new WrappedRotating({ settings: { reload: undefined } });
    await world.start();
    world.at(60, () => world.machines().map((id) => world.open(id)));
    await world.ended();
    expect((await world.record())?.last?.why).toContain("is in use");
    expect(checkRotations({ rotate: { of: world.configured } })).toEqual([]);
  });

  it("is in nothing that Drover writes, nor is what opens a wrapping", async () => {
    const world = new WrappedRotating();
    await world.start();
    await world.ended();
    const written = world.written();
    const parameters = world.machines().map((id) => world.parameter(id) ?? "");
    const tokens = parameters.map((text) => JSON.parse(text).wrappedSecretId);
    for (const secret of [world.first, world.current(), ...tokens]) {
      expect(written).not.toContain(secret);
      expect(secret.length).toBeGreaterThan(8);
    }
    expect(parameters.join()).not.toContain(world.current());
  });
});

describe("a machine", () => {
  it("that comes when nothing is rotated gets what is current", async () => {
    const world = new WrappedRotating();
    await world.start();
    await world.ended();
    world.aws.autoScaling.setDesiredCapacity(GROUP, 3);
    await world.clock.advance(900);
    expect(world.machines()).toHaveLength(3);
    expect(new Set(Object.values(world.inUse()))).toEqual(new Set([world.current()]));
  });

  it("that lets its wrapping run out gets another one", async () => {
    const world = new WrappedRotating();
    const [late = ""] = world.machines();
    world.idle.add(late);
    await world.clock.advance(1_600);
    expect(world.inUse()[late]).toBeUndefined();
    world.idle.delete(late);
    await world.boot();
    expect(world.inUse()[late]).toBe(world.first);
  });

  it("that says it has reloaded, and has not opened its wrapping, has all taken back", async () => {
    const world = new WrappedRotating();
    await world.boot();
    const [lazy = ""] = world.machines();
    world.idle.add(lazy);
    await world.start();
    await world.ended();
    expect((await world.record())?.last?.why).toBe(
      `${lazy} did not load the credential within 600 s: the machine has not unwrapped its secret id`,
    );
    await expectAllUse(world.first, world, "taken-back");
  });

  it("for which somebody else has opened it has all taken back, and is named", async () => {
    const world = new WrappedRotating();
    await world.boot();
    const [robbed = ""] = world.machines();
    const before = world.parameter(robbed);
    const steal = () => {
      if (world.parameter(robbed) === before) return;
      world.at(3_600, steal);
      world.open(robbed);
    };
    const execute = world.aws.runCommand.execute;
    let thefts = 0;
    world.aws.runCommand.execute = (invocation) => {
      if (invocation.instanceId === robbed && thefts++ === 0) steal();
      return execute(invocation);
    };
    await world.start();
    await world.ended();
    expect((await world.record())?.last?.why).toMatch(
      new RegExp(
        `^${robbed} failed to load the credential \\(failed\\): proxy is failed; command `,
      ),
    );
    await expectAllUse(world.first, world, "taken-back");
  });

  it("that comes while the old one lives, and is robbed, gets another one; the old one does not die before", async () => {
    const world = new WrappedRotating({ settings: { graceSeconds: 900 } });
    const { aws } = world;
    await world.start();
    const known = world.machines();
    await world.clock.advance(60);
    aws.autoScaling.setDesiredCapacity(GROUP, 3);
    const newcomer = () => world.machines().find((id) => !known.includes(id)) ?? "";
    await world.clock.until(() => world.parameter(newcomer()) !== undefined);
    const robbed = newcomer();
    world.open(robbed);
    aws.managedNodes.startAgent(robbed);
    await world.clock.until(async () => {
      const { waiting } = (await world.record()) ?? {};
      return waiting?.why.includes(`${robbed} failed to load the new credential (failed)`) ?? false;
    }, 1_800);
    expect(world.thing.living()).toContain(world.first);
    await world.ended(7_200);
    await expectAllUse(world.current(), world);
  });

  it("gets another one that an operator has put into the secret", async () => {
    const world = new WrappedRotating();
    await world.boot();
    const other = world.thing.newSecretId();
    world.aws.secrets.put(SECRET, other);
    const before = world.machines().map((id) => world.parameter(id));
    await world.clock.advance(600);
    expect(world.machines().map((id) => world.open(id))).toEqual([
      world.current(),
      world.current(),
    ]);
    expect(world.machines().map((id) => world.parameter(id))).not.toEqual(before);
  });
});

it("what an operator asks for while something is delivered begins when that is over", async () => {
  const world = new WrappedRotating();
  const { rotations, queue } = world.world;
  await world.boot();
  await world.clock.advance(300);
  const record = (await world.record()) ?? expect.fail();
  const until = new Date(world.clock.now().getTime() + 30_000);
  await rotations.put({ ...record, lease: { owner: "a delivery", until } });
  const attemptId = "20000000-0000-4000-8000-000000000001";
  const ask = { kind: "start", by: "operator", attemptId };
  queue.send(JSON.stringify({ rotation: world.thing.rotation.name, ask }));
  await world.ended();
  await expectAllUse(world.current(), world);
  expect((await world.record())?.last?.attempt).toBe(attemptId);
});
