import { describe, expect, it } from "vitest";
import { Rotation } from "../../core/contracts/config/rotation.ts";
import { ROTATION_DETAIL_TYPE, ROTATION_SOURCE } from "../../core/contracts/names.ts";
import { nomadRootKey, vaultBarrierKey } from "../../lambdas/rotate-tokens/kinds/cluster-keys.ts";
import type { VirtualClock } from "../../local/clock.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import { VaultModel } from "../../local/vault/model.ts";
import { type AroundCall, callsToTry, crashAtAnyCall } from "../helpers/crash.ts";
import {
  nomadSession,
  TROUBLES,
  troublesOf,
  VAULT_TROUBLES,
  vaultSession,
} from "../helpers/rotated-things.ts";
import {
  MISHAPS,
  type Mishap,
  mishapAt,
  Rotating,
  type RotatingOptions,
} from "../helpers/rotating.ts";

/** Keys that a cluster keeps: `living` are all that open what was ever locked, the newest last. */
const KEPT_KEYS = { "nomad-root-key": rootKey, "vault-barrier-key": barrierKey } as const;
type KeptKind = keyof typeof KEPT_KEYS;

function start(kind: KeptKind, options?: RotatingOptions) {
  return new Rotating((clock, around) => {
    const rotation = Rotation.parse({ kind, name: "rotated", everySeconds: 86_400 });
    return { ...KEPT_KEYS[kind](clock, around), rotation, first: "", problem: () => undefined };
  }, options);
}
type KeptRotating = ReturnType<typeof start>;

/** What EventBridge sends when an operator asks for it. */
const ASKED = {
  id: "30000000-0000-4000-8000-000000000001",
  account: "000000000000",
  region: "eu-central-1",
  time: "2026-01-01T00:00:00Z",
  source: ROTATION_SOURCE,
  "detail-type": ROTATION_DETAIL_TYPE,
  detail: { name: "rotated" },
};

/** Has it rotated: then there is one more, which is in use, and all former ones are kept. */
async function expectRotated(world: KeptRotating): Promise<void> {
  const former = world.thing.living();
  world.world.queue.send(JSON.stringify(ASKED));
  await world.ended(3_600);
  // For two more looks.
  await world.clock.advance(600);
  const keys = world.thing.living();
  const record = await world.record();
  expect(keys).toEqual([...former, keys.at(-1)]);
  expect(record?.last?.outcome).toBe("rotated");
  expect(record?.attempt).toBeUndefined();
  expect(record?.current?.accessor).toBe(keys.at(-1));
  expect(world.world.deadLetters.bodies()).toEqual([]);
}

describe.each(Object.keys(KEPT_KEYS) as KeptKind[])("a %s", (kind) => {
  it("is another one after a crash at any call: one more, and all former ones are kept", () =>
    crashAtAnyCall((crashes) => expectRotated(start(kind, crashes))));

  it("is so when its server is late, throttled or restarted at any request", async () => {
    const calm = await rotateWithMishap(kind, "late", 0);
    expect(calm.requests).toBeGreaterThan(4);
    for (const turn of callsToTry(calm.requests * MISHAPS.length)) {
      const mishap = MISHAPS[turn % MISHAPS.length] ?? "late";
      await rotateWithMishap(kind, mishap, Math.ceil(turn / MISHAPS.length));
    }
  });

  it("is asked for a few times only while the cluster goes on to use the former one", async () => {
    const world = start(kind);
    const { newest, rotate } = world.thing.kind;
    const former = await newest();
    let asked = 0;
    Object.assign(world.thing.kind, {
      newest: async () => former,
      rotate: async () => {
        asked += 1;
        await rotate();
      },
    });
    world.world.queue.send(JSON.stringify(ASKED));
    expect(await world.ended(7_200)).toBe("taken-back");
    expect(asked).toBeLessThan(8);
    expect((await world.record())?.last?.why).toMatch(/still in use/);
  });

  it("that is made when its attempt has ended is the one in use, and known as such", async () => {
    const world = start(kind);
    await expectRotated(world);
    const former = world.thing.living();
    // What an attempt asked for in vain, and was carried out when another one had been made.
    await world.thing.kind.rotate();
    await world.clock.advance(600);
    const keys = world.thing.living();
    expect(keys.slice(0, -1)).toEqual(former);
    expect((await world.record())?.current?.accessor).toBe(keys.at(-1));
  });
});

async function rotateWithMishap(kind: KeptKind, mishap: Mishap, request: number) {
  const { requests, seen } = mishapAt(request, mishap, () => world);
  const world: KeptRotating = start(kind, { requests });
  await expectRotated(world).catch((cause: unknown) => {
    throw new Error(`${mishap} at request ${request}: ${cause}`, { cause });
  });
  return seen;
}

function rootKey(clock: VirtualClock, around: AroundCall) {
  const model = new NomadModel(clock);
  return {
    kind: nomadRootKey(nomadSession(model, around)),
    living: () => model.rootKeys.all.map(({ id }) => id),
    ...troublesOf(model.faults, TROUBLES),
  };
}

/** Of a barrier every term up to the newest is kept. */
function barrierKey(clock: VirtualClock, around: AroundCall) {
  const model = new VaultModel(clock);
  return {
    kind: vaultBarrierKey(vaultSession(model, around)),
    living: () => Array.from({ length: model.barrier.term }, (_, n) => `${n + 1}`),
    ...troublesOf(model.faults, VAULT_TROUBLES),
  };
}
