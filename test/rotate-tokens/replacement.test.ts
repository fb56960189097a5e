// A credential that its server no longer knows: revoked, expired, or lost in a restore.
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { ROTATED_THINGS } from "../helpers/rotated-things.ts";
import { Rotating, SECRET } from "../helpers/rotating.ts";

const HOUR = 3_600;

async function rotated(kind: string) {
  const world = new Rotating(ROTATED_THINGS[kind]);
  await world.start();
  expect(await world.ended()).toBe("rotated");
  return { world, lost: world.current(), accessor: (await world.record()).current.accessor };
}

it.each(Object.keys(ROTATED_THINGS).filter((kind) => !kind.endsWith("-key")))(
  "a revoked %s is replaced within minutes",
  async (kind) => {
    const { world, accessor } = await rotated(kind);
    await world.thing.kind.revoke(accessor);
    await world.clock.advance(360);
    expect(await world.thing.problem(world.current()), world.history()).toBeUndefined();
  },
);

it.each(["consul-gossip-key", "nomad-gossip-key"])(
  "a %s that is missing from every member's keyring is replaced",
  async (name) => {
    const { world, accessor } = await rotated(name);
    const { kind, first } = world.thing;
    await kind.use({ key: first });
    await kind.revoke(accessor);
    expect(await world.ended(HOUR)).toBe("rotated");
    expect([await kind.test({ key: world.current() }), world.problems]).toEqual([
      { works: true },
      [],
    ]);
  },
);

describe("a Consul token", () => {
  const policiesOf = ({ thing }, token) =>
    thing.consul.tokens().find(({ secretId }) => secretId === token).policies;

  // Somebody may write the secret, and holds a stronger token for a while: from a login, or a leak.
  it.each([
    ["expires", { ttlSeconds: 900 }, () => {}],
    ["is revoked", {}, (world, accessor) => world.thing.kind.revoke(accessor)],
    [
      "is rotated",
      { ttlSeconds: 900 },
      async (world) => {
        await world.clock.advance(300);
        await world.start();
      },
    ],
  ])("does not get the grants of a borrowed token that %s", async (_, life, end) => {
    const { world, lost } = await rotated("consul-token");
    const { consul, kind } = world.thing;
    const own = policiesOf(world, lost);
    await world.clock.advance(HOUR);
    const token = consul.createToken({ operator: "write", agentPrefix: { "": "write" }, ...life });
    const [policy] = policiesOf(world, token);
    world.aws.secrets.put(SECRET, token);
    await world.clock.advance(310);
    expect(world.history()).toContain("grants are not those of the rotation");
    expect(world.metric(METRICS.rotationUnwatched)).toBeGreaterThan(0);
    await end(world, (await kind.identify({ token })).accessor);
    await world.clock.advance(1_500);
    expect(consul.tokens().filter(({ policies }) => policies.includes(policy))).toEqual([]);
    expect(policiesOf(world, world.current()), world.history()).toEqual(own);
  });

  it("is not minted from a borrowed token in the secret's pending version, whose grants are refused", async () => {
    const { world, lost } = await rotated("consul-token");
    const { consul, kind } = world.thing;
    const token = consul.createToken({ operator: "write" });
    const { accessor } = await kind.identify({ token });
    await expect(
      kind.mint(crypto.randomUUID(), { token: lost }, { token, accessor }),
    ).rejects.toThrow();
    await expect(kind.saveGrants({ token })).rejects.toThrow("grants are not those");
  });

  it("does not get the grants of an accessor that somebody has written into the table and the secret", async () => {
    const { world, lost, accessor } = await rotated("consul-token");
    const { kind, consul } = world.thing;
    const policies = policiesOf(world, lost);
    const powerful = await kind.identify({ token: consul.createToken({ acl: "write" }) });
    const record = await world.record();
    await world.world.rotations.put({ ...record, current: { ...record.current, ...powerful } });
    await world.clock.advance(300);
    await kind.revoke(accessor);
    world.aws.secrets.put(SECRET, JSON.stringify({ token: lost, accessor: powerful.accessor }));
    expect(await world.ended(HOUR)).toBe("rotated");
    expect(policiesOf(world, world.current())).toEqual(policies);
  });

  it("stays revoked if the operator pauses Drover and removes the rotation", async () => {
    const { world, accessor } = await rotated("consul-token");
    world.world.control.turn("pause");
    await world.thing.kind.revoke(accessor);
    await world.clock.advance(HOUR);
    world.configured.length = 0;
    world.world.control.turn("act");
    await world.clock.advance(HOUR);
    expect(world.thing.living()).toEqual([]);
  });
});
