import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { rotatingToken, SECRET } from "../helpers/rotating.ts";
import { RotatingFleet } from "../helpers/rotating-fleet.ts";

const HOUR = 3_600;

function fleet(options = {}) {
  const world = new RotatingFleet(options);
  return { world, ids: [...world.machines.keys()] };
}

const untilWaiting = (world, step) =>
  world.clock.until(async () => (await world.record())?.waiting?.step === step);

it("a rotation stops no second server after the first has failed to start, nor do later attempts", async () => {
  const { world, ids } = fleet();
  for (const id of ids) world.broken.add(id);
  await world.start();
  expect(await world.ended(HOUR)).toBe("taken-back");
  await world.start();
  expect(await world.ended(HOUR)).toBe("taken-back");
  expect([world.mostDown, new Set(world.commands)]).toEqual([1, new Set([ids[0]])]);
});

it("a rollback repairs the failed consumer first, and skips consumers that never got the new credential", async () => {
  const { world, ids } = fleet({ count: 4 });
  world.picky.add(ids[1]);
  await world.start();
  expect(await world.ended(HOUR)).toBe("taken-back");
  expect(world.commands).toEqual([ids[0], ids[1], ids[1], ids[0]]);
  expect([world.allWork(), world.thing.living()]).toEqual([true, [world.thing.first]]);
});

it("a rollback waits with an alarm while a server is down, and keeps the credential that another holds", async () => {
  const { world, ids } = fleet();
  world.broken.add(ids[1]);
  await world.start();
  await world.clock.advance(HOUR / 2);
  expect((await world.record()).waiting.why).toContain(`${ids[1]} failed to load`);
  expect(world.metric(METRICS.rotationHeldUp)).toBeGreaterThan(30);
  expect(world.thing.living()).toHaveLength(2);

  world.broken.clear();
  expect(await world.ended(HOUR)).toBe("taken-back");
  expect([world.mostDown, world.cutOff, world.allWork()]).toEqual([1, [], true]);
});

it("a rollback reaches a machine that has booted with the new credential", async () => {
  const { world, ids } = fleet();
  world.aws.managedNodes.stopAgent(ids[0]);
  await world.start();
  world.aws.ec2.terminate(ids[2]);
  await world.clock.until(() => world.machines.size === 3 && !world.machines.has(ids[2]));
  expect([...world.machines.values()].at(-1).holds).not.toBe(world.thing.first);
  await world.clock.until(async () => (await world.record()).attempt.takenBack);
  world.aws.managedNodes.startAgent(ids[0]);
  expect(await world.ended(HOUR)).toBe("taken-back");
  expect([world.cutOff, world.allWork()]).toEqual([[], true]);
});

it("the old credential returns when the new one is revoked in the grace period", async () => {
  const { world } = fleet({ kind: "nomad-token" });
  await world.start();
  await untilWaiting(world, "grace");
  await world.revokeByHand();
  expect(await world.ended(HOUR)).toBe("taken-back");
  expect([world.current(), world.allWork()]).toEqual([world.thing.first, true]);
});

it("a broken unit does not keep the others from reloading the replacement of a revoked token", async () => {
  const { world, ids } = fleet({ action: "reload" });
  world.broken.add(ids[0]);
  await world.revokeByHand();
  await world.clock.advance(500);
  expect(ids.map((id) => world.machines.get(id).holds)).toEqual([
    world.thing.first,
    world.current(),
    world.current(),
  ]);
  expect(world.current()).not.toBe(world.thing.first);
});

it("two rotations of the same group have only one server down", async () => {
  const { world, ids } = fleet({ settings: { consumerRenews: false } });
  world.aws.secrets.create("second", world.thing.newToken());
  world.configured.push({
    ...world.thing.rotation,
    name: "second",
    secret: "second",
    parameter: undefined,
  });
  await world.start();
  await world.clock.until(() => world.commands.includes(ids[1]));
  world.world.queue.send(
    JSON.stringify({ rotation: "second", ask: { kind: "start", by: "operator" } }),
  );
  await world.clock.advance(600);
  expect(world.world.rotations.all().map(({ last }) => last?.outcome)).toEqual([
    "rotated",
    "rotated",
  ]);
  expect(world.mostDown).toBe(1);
});

it("a credential that consumers still hold is no orphan after an operator has stored another", async () => {
  const { world } = fleet({ settings: { everySeconds: 30 * 86_400 } });
  await world.start();
  await world.ended(HOUR);
  const token = world.thing.newToken();
  world.every(600, () => world.thing.renew(token));
  world.store({ token });
  await world.clock.advance(50 * HOUR);
  expect([world.cutOff, world.metric(METRICS.rotationStillUsed)]).toEqual([[], 0]);
});

describe("another field of the secret is edited", () => {
  it("in the grace period: rotations go on", async () => {
    const world = rotatingToken({ graceSeconds: 600 });
    await world.start();
    await untilWaiting(world, "grace");
    const fields = { token: world.current() };
    world.aws.secrets.put(SECRET, JSON.stringify({ ...fields, address: "https://vault.example" }));
    expect(await world.ended(HOUR)).toBe("rotated");
    await world.clock.advance(30 * HOUR);
    expect(world.current()).not.toBe(fields.token);
    expect(world.world.deadLetters.bodies()).toEqual([]);
  });

  it("before a rollback: the edit stays", async () => {
    const { world, ids } = fleet();
    world.picky.add(ids[2]);
    await world.start();
    world.edit("edited");
    expect(await world.ended(HOUR)).toBe("taken-back");
    expect(world.valueAt()).toEqual({ token: world.thing.first, note: "edited" });
  });
});
