import { describe, expect, it } from "vitest";
import type { PublishedRotation } from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { ROTATED_THINGS } from "../helpers/rotated-things.ts";
import {
  beginRotation,
  Rotating,
  type RotatingToken,
  rotatingToken,
  SECRET,
  STEPS,
} from "../helpers/rotating.ts";

const GROUP = "nomad-servers";
const PARAMETER = "/nomad/vault-token";
const QUICK = { everySeconds: 86_400, verifySeconds: 120, graceSeconds: 60 };

/** What a machine was told, when, and whether it was to read the new one. */
interface Order {
  readonly machine: string;
  readonly at: number;
  readonly isNew: boolean;
}

/** Machines that read the secret when they are told to. Their SSM agents run, but for those left out. */
function start(action: "reload" | "restart", { count = 4, silent = 0, settings = {} } = {}) {
  const reload = { groups: [GROUP], units: ["nomad"], action };
  const world = rotatingToken({ ...QUICK, reload, ...settings });
  const { aws, clock } = world;
  const machines = Array.from({ length: count }, (_, n) => `i-${String(n).padStart(17, "0")}`);
  aws.autoScaling.createGroup({ name: GROUP, instances: machines.map((id) => ({ id })) });
  for (const id of machines.slice(0, count - silent)) aws.managedNodes.startAgent(id);
  const orders: Order[] = [];
  const first = aws.secrets.get(SECRET).id;
  const broken = new Set<string>();
  aws.runCommand.execute = ({ instanceId: machine }) => {
    const isNew = aws.secrets.get(SECRET).id !== first;
    orders.push({ machine, at: clock.now().getTime(), isNew });
    const isBroken = isNew && broken.has(machine);
    return {
      exitStatus: isBroken ? 1 : 0,
      output: `== nomad is ${isBroken ? "failed" : "active"}`,
    };
  };
  const last = machines.at(-1) ?? "";
  const times = () => new Set(orders.map(({ at }) => at)).size;
  return { world, aws, machines, last, orders, broken, times };
}

describe("consumer machines", () => {
  it("restart one after the other", async () => {
    const { world, machines, orders, times } = start("restart");
    await world.start();
    expect(await world.ended(3_600)).toBe("rotated");
    expect(orders.map(({ machine }) => machine)).toEqual(machines);
    expect(times()).toBe(machines.length);
  });

  it("each get enough time for a slow restart", async () => {
    const { world, orders } = start("restart", {
      count: 9,
      settings: { verifySeconds: 31, consumerRenews: false },
    });
    await world.start();
    expect(await world.ended(3_600)).toBe("rotated");
    expect(orders).toHaveLength(9);
  });

  it("reload after a first machine has succeeded, with the new credential in the parameter too", async () => {
    const settings = { parameter: PARAMETER };
    const { world, aws, machines, orders, times } = start("reload", { settings });
    const before = aws.secrets.get(SECRET);
    await world.start();
    expect(await world.ended(3_600)).toBe("rotated");
    expect(orders.map(({ machine }) => machine).sort()).toEqual(machines);
    expect(times()).toBe(2);
    expect(aws.runCommand.list()[0]).toMatchObject({
      documentName: "Drover-ReloadAgents-test",
      parameters: { Units: ["nomad"], Action: ["reload"] },
    });
    const { accessor } = (await world.record()).current;
    const value = JSON.stringify({ token: world.current(), accessor });
    expect(aws.parameters.get(PARAMETER)).toMatchObject({ value, type: "SecureString" });
    expect(aws.secrets.get(SECRET, { stage: "AWSPREVIOUS" }).id).toBe(before.id);
  });

  it.each(["reload", "restart"] as const)(
    "do not %s if the first machine fails to load the credential",
    async (how) => {
      const settings = { parameter: PARAMETER };
      const { world, aws, machines, orders, broken } = start(how, { settings });
      for (const machine of machines) broken.add(machine);
      const { id } = aws.secrets.get(SECRET);
      await world.start();
      expect(await world.ended(3_600)).toBe("taken-back");
      expect(aws.secrets.get(SECRET).id).toBe(id);
      expect(JSON.parse(aws.parameters.get(PARAMETER).value)).toEqual({
        accessor: (await world.record()).current.accessor,
        token: world.thing.first,
      });
      expect(orders.filter(({ isNew }) => isNew)).toHaveLength(1);
      expect((await world.record())?.last?.why).toMatch(
        /^i-00000000000000000 failed to load the credential \(failed\): nomad is failed; command /,
      );
    },
  );
});

it("the report names only some machines when all but the first of 60 fail to load the credential", async () => {
  const { world, aws, machines } = start("reload", { count: 60 });
  aws.runCommand.execute = ({ instanceId }) => ({
    exitStatus: instanceId === machines[0] ? 0 : 1,
    output: "x".repeat(24_000),
  });
  await world.start();
  expect(await world.ended(3_600)).toBe("taken-back");
  const why = world.world.told()[0]?.why ?? "";
  expect(why).toMatch(/; and 49 more$/);
  expect(why.length).toBeLessThan(10_000);
  expect(JSON.stringify(await world.record()).length).toBeLessThan(60 * 500);
});

it.each([
  ["that Systems Manager does not know yet", 1],
  ["whose agent is away for a while", 0],
])(
  "a machine %s gets the reload command again until it has loaded the new credential",
  async (_, silent) => {
    const { world, aws, last, orders } = start("reload", { silent });
    if (silent === 0) aws.managedNodes.stopAgent(last);
    await world.start();
    world.at(80, () => aws.managedNodes.startAgent(last));
    expect(await world.ended(3_600)).toBe("rotated");
    expect(orders.at(-1)).toMatchObject({ machine: last, isNew: true });
  },
);

/** Lets time pass until consumers have what is new. */
async function untilVerified(world: RotatingToken): Promise<void> {
  const isVerified = async () => (await world.record())?.attempt?.verifiedAt !== undefined;
  await world.clock.until(isVerified, 600);
}

/** The machine that has come in last. */
async function newcomer({ world, thing }: RotatingToken): Promise<string> {
  const [consumers] = world.ports.consumersOf(thing.rotation as PublishedRotation);
  return (await consumers?.members())?.at(-1) ?? "";
}

it("a machine that comes in at the end of the grace period is waited for: the old one lives until it has read the new one", async () => {
  const { world, aws, orders } = start("reload", { count: 1 });
  await world.start();
  await untilVerified(world);
  aws.autoScaling.setDesiredCapacity(GROUP, 2);
  await world.clock.advance(300);
  expect(await world.record()).toMatchObject({ waiting: { step: "grace" } });
  const added = await newcomer(world);
  aws.managedNodes.startAgent(added);
  expect(await world.ended(3_600)).toBe("rotated");
  expect(orders.at(-1)).toMatchObject({ machine: added, isNew: true });
});

describe("a machine that comes in during the grace period and can't take the new one", () => {
  /** The grace period is over, and that machine fails each time. */
  async function held() {
    const fixture = start("reload", { count: 1, settings: { consumerRenews: false } });
    const { world, aws, broken } = fixture;
    await world.start();
    await untilVerified(world);
    aws.autoScaling.setDesiredCapacity(GROUP, 2);
    await world.clock.advance(30);
    const added = await newcomer(world);
    broken.add(added);
    aws.managedNodes.startAgent(added);
    // Nobody renews the former one any more: it has an hour.
    await world.clock.advance(2_400);
    return { ...fixture, added };
  }

  it("holds the end of the former one: an alarm, and it is named; until it is mended", async () => {
    const { world, added, broken } = await held();
    expect(world.thing.living()).toHaveLength(2);
    const waiting = {
      step: "grace",
      why: expect.stringMatching(`not revoked: ${added} failed to load`),
    };
    expect(await world.record()).toMatchObject({ waiting });
    expect(world.metric(METRICS.rotationHeldUp)).toBeGreaterThan(100);
    expect(world.history().match(/^had nomad/gm)?.length).toBeLessThan(8);
    broken.delete(added);
    expect(await world.ended(700)).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  });

  it("holds it no more when it has left its group", async () => {
    const { world, aws, added } = await held();
    aws.autoScaling.terminateInstance(added, true);
    // Auto Scaling lists it for another 30 s.
    expect(await world.ended(90)).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  });

  it("holds it no more when somebody has revoked the former one", async () => {
    const { world } = await held();
    revoke(world, world.thing.first);
    expect(await world.ended(60)).toBe("rotated");
    expect(world.thing.living()).toEqual([world.current()]);
  });
});

it("a record holds of machines that are well no more than that", async () => {
  const { world } = start("reload", { count: 9 });
  await world.start();
  await untilVerified(world);
  const told = (await world.record())?.attempt?.told;
  expect(told).toHaveLength(9);
  for (const each of told ?? []) {
    expect(each).toEqual({ consumers: "reload", nodeId: each.nodeId, result: "success" });
  }
});

const FIVE_MINUTES_EACH = { everySeconds: 86_400, verifySeconds: 300, graceSeconds: 300 };
const NEVER = Number.POSITIVE_INFINITY;

function revoke({ thing: { vault } }: RotatingToken, token: string): void {
  vault.tokens.revoke(vault.tokens.find(token) ?? expect.fail());
}

/** An operator puts another token into the secret. @returns it. */
function putByHand({ thing, aws }: RotatingToken): string {
  const token = thing.newToken();
  aws.secrets.put(SECRET, token);
  return token;
}

/** Lets time pass until the rotation waits at a step. */
async function untilWaiting(world: RotatingToken, step: string): Promise<void> {
  await world.clock.until(async () => (await world.record())?.waiting?.step === step);
}

describe("an operator changes the secret in the middle of a rotation", () => {
  it("back to the former token in the grace period: that one is not revoked", async () => {
    const world = rotatingToken(FIVE_MINUTES_EACH);
    const first = world.aws.secrets.get(SECRET).id;
    await world.start();
    await untilWaiting(world, "grace");
    const { id: second } = world.aws.secrets.get(SECRET);
    world.aws.secrets.moveStage(SECRET, {
      stage: "AWSCURRENT",
      removeFrom: second,
      moveTo: first,
    });
    expect(await world.ended()).toBe("taken-back");
    await world.clock.advance(600);
    expect(world.current()).toBe(world.thing.first);
    expect(world.thing.living()).toEqual([world.thing.first]);
    expect(world.problems).toEqual([]);
  });

  it("to one of their own while the new one is verified: theirs stays", async () => {
    const world = rotatingToken(FIVE_MINUTES_EACH, { rereadSeconds: 1_000 });
    await world.start();
    await untilWaiting(world, "verify-use");
    const theirs = putByHand(world);
    expect(await world.ended()).toBe("taken-back");
    expect(world.current()).toBe(theirs);
    expect(world.thing.living()).toContain(theirs);
    expect(world.problems).toEqual([]);
  });

  it("since the former one has leaked, and was revoked: it does not come back", async () => {
    const world = rotatingToken(FIVE_MINUTES_EACH);
    await world.start();
    await untilWaiting(world, "grace");
    const theirs = putByHand(world);
    revoke(world, world.thing.first);
    await world.ended();
    await world.clock.advance(600);
    expect(world.current()).toBe(theirs);
    expect(world.thing.living()).toEqual([theirs]);
    expect(world.problems).toEqual([]);
  });

  it("before the new one is current: theirs stays, and the new one ends", async () => {
    const world = rotatingToken({ ...FIVE_MINUTES_EACH, startedBy: "secrets-manager" });
    const { step } = beginRotation(world, SECRET);
    await step("createSecret");
    const theirs = putByHand(world);
    await step("testSecret");
    await expect(step("finishSecret")).rejects.toThrow(/somebody else has put another value/);
    await world.clock.advance(1_000);
    expect(world.current()).toBe(theirs);
    expect(world.thing.living().sort()).toEqual([theirs, world.thing.first].sort());
  });
});

it("the former token is dead, so the new one stays current although its consumer has not renewed it", async () => {
  const world = rotatingToken(FIVE_MINUTES_EACH, { rereadSeconds: NEVER });
  revoke(world, world.thing.first);
  await world.start();
  expect(await world.ended()).toBe("rotated");
  expect(world.thing.living()).toEqual([world.current()]);
  expect(world.history()).toMatch(/the old one is dead, so the new one stays/);
});

describe.each(["vault-token", "consul-token", "nomad-token"] as const)(
  "the secret of a %s",
  (kind) => {
    const address = "https://server.example.internal";

    it("keeps its other fields, and is rotated at once when somebody puts a revoked value back", async () => {
      const world = new Rotating(ROTATED_THINGS[kind]);
      const stale = JSON.stringify({ token: world.thing.first, address });
      world.aws.secrets.put(SECRET, stale);
      await world.start();
      expect(await world.ended()).toBe("rotated");
      expect(JSON.parse(world.aws.secrets.get(SECRET).value)).toMatchObject({ address });

      world.aws.secrets.put(SECRET, stale);
      await world.clock.advance(600);
      expect(world.current()).not.toBe(world.thing.first);
      expect(await world.thing.problem(world.current())).toBeUndefined();
      expect(JSON.parse(world.aws.secrets.get(SECRET).value)).toMatchObject({ address });
    });
  },
);

it("leaves whoever has read the new token the grace period to read the former one, when a mirror can't be written", async () => {
  const parameter = "/nomad/vault-token";
  const world = rotatingToken({ ...FIVE_MINUTES_EACH, parameter });
  // A parameter that is no SecureString is refused.
  world.aws.parameters.put({ name: parameter, value: "x", type: "String" });
  await world.start();
  expect(await world.ended()).toBe("taken-back");
  await world.clock.advance(60);
  expect(world.problems).toEqual([]);
  expect(world.thing.living()).toEqual([world.thing.first]);
});

it("begins nothing anew when Secrets Manager asks again for what is long over", async () => {
  const world = rotatingToken({ ...FIVE_MINUTES_EACH, startedBy: "secrets-manager" });
  const { step } = beginRotation(world, SECRET);
  const all = async () => {
    for (const each of STEPS) await step(each);
  };
  await all();
  expect(await world.ended()).toBe("rotated");
  const rotated = world.current();
  world.thing.vault.addTokenRole("nomad-server", {
    periodSeconds: 3_600,
    allowedPolicies: ["user"],
  });
  await world.start();
  expect(await world.ended()).toBe("taken-back");
  await all();
  expect((await world.record())?.attempt).toBeUndefined();
  expect(world.current()).toBe(rotated);
});

it("refuses a rotation that Secrets Manager begins in observe mode, until Drover may act", async () => {
  const world = rotatingToken({ ...FIVE_MINUTES_EACH, startedBy: "secrets-manager" });
  const { step } = beginRotation(world, SECRET);
  world.world.control.turn("observe");
  await expect(step("createSecret")).rejects.toThrow(/the mode is observe/);
  expect((await world.record())?.attempt).toBeUndefined();
  world.world.control.turn("act");
  await world.clock.advance(1_800);
  expect(world.current()).toBe(world.thing.first);
  await step("createSecret");
  expect((await world.record())?.attempt?.upTo).toBe("mint");
});
