// Nothing shows whether a Consul token is in use.
import { expect, it } from "vitest";
import { checkRotations } from "../../cli/doctor/rotations.ts";
import { ROTATED_THINGS, rotatedConsulToken, rotatedToken } from "../helpers/rotated-things.ts";
import { Rotating } from "../helpers/rotating.ts";

const HOUR = 3_600;
const DEFAULTS = {
  everySeconds: 30 * 24 * HOUR,
  verifySeconds: undefined,
  graceSeconds: undefined,
};

/** The consumer gets the new credential only after two hours, and is refused meanwhile. */
async function rotated(): Promise<Rotating> {
  const world = new Rotating((clock, around) => rotatedConsulToken(clock, around, DEFAULTS), {
    rereadSeconds: 2 * HOUR,
  });
  await world.start();
  await world.clock.advance(1.5 * HOUR);
  return world;
}

it("control: the former credential is revoked after the grace period", async () => {
  expect((await rotated()).problems.length).toBeGreaterThan(0);
});

it("the outcome claims no use that nobody has seen", async () => {
  const journal = JSON.stringify((await rotated()).world.journal.all());
  expect(journal).toContain("rotated");
  expect(journal).not.toContain("is in use");
});

const THINGS = {
  ...ROTATED_THINGS,
  "vault-token that is not renewed": (clock, around) =>
    rotatedToken(clock, around, { consumerRenews: false }),
};
const WITH_PROOF = ["vault-token", "consul-gossip-key", "nomad-gossip-key"];

it.each(Object.keys(THINGS))(
  "the outcome and the doctor agree on the proof for a %s",
  async (kind) => {
    const world = new Rotating(THINGS[kind]);
    await world.start();
    await world.ended();
    const hasProof = WITH_PROOF.includes(kind);
    expect((await world.record()).last.why).toContain(hasProof ? "is in use" : "no proof");
    const text = expect.stringContaining(`graceSeconds (${world.configured[0].graceSeconds} s)`);
    expect(checkRotations({ rotate: { of: world.configured } })).toEqual(
      hasProof ? [] : [{ state: "ok", text, fix: expect.any(String) }],
    );
  },
);
