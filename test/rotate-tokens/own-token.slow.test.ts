import { describe, expect, it } from "vitest";
import { dryRun } from "../../lambdas/rotate-tokens/dry-run.ts";
import { ROTATED_TOKEN_ROLE, ROTATION_POLICY } from "../../local/vault/set-up.ts";
import { credentialProblems } from "../../views/problems/deployment.ts";
import { dryRunFailure } from "../../views/sources/journals.ts";
import { rotatedConsulToken, rotatedToken } from "../helpers/rotated-things.ts";
import { Rotating, SECRET } from "../helpers/rotating.ts";

const MONTH = 2_764_800;
const PARAMETER = "/copy";
const plain = (token: string) => token;
const asLine = (token: string) => `${token}\n`;
const asJson = (token: string) => JSON.stringify({ token }, null, 2);
const NO_CREATE = ROTATION_POLICY.replace("token/create/", "token/create/other-");

/** A team's hand-made token in the team's own secret. Nobody renews it. */
function adopted({
  settings = {},
  layout = asJson,
  token = {},
  role = {},
  policy = ROTATION_POLICY,
} = {}) {
  let first = "";
  const world = new Rotating((clock, around) => {
    const all = { consumerRenews: false, parameter: PARAMETER, ...settings };
    const thing = rotatedToken(clock, around, all, false);
    const fit = { isOrphan: true, periodSeconds: MONTH, allowedPolicies: ["user"] };
    thing.vault.addTokenRole(ROTATED_TOKEN_ROLE, { ...fit, ...role });
    thing.vault.putPolicy("rotate", policy);
    first = thing.vault.createToken({ policies: ["default", "user"], ttlSeconds: MONTH, ...token });
    return { ...thing, first: layout(first) };
  });
  world.stop();
  const { vault } = world.thing;
  return { world, vault, first, works: (text: string) => vault.tokens.find(text) !== undefined };
}

async function rotate(world: Rotating) {
  await world.start();
  return world.ended();
}

async function failureOfDryRun({ thing, world }: Rotating) {
  await dryRun(thing.rotation, world.ports);
  return dryRunFailure(world.journal.all());
}

const textsOf = ({ aws }: Rotating) => [
  aws.secrets.get(SECRET).value,
  aws.parameters.find(PARAMETER)?.value,
];
const putCopy = ({ aws }: Rotating, value: string, type = "SecureString") =>
  aws.parameters.put({ name: PARAMETER, value, type });

describe("the form of a secret and its parameter", () => {
  it.each([
    ["both plain", plain, plain, [true, true]],
    ["a plain parameter", asJson, asLine, [false, true]],
    ["a parameter with an older token", plain, () => "hvs.older", [true, true]],
    ["a parameter in JSON", asLine, asJson, [true, false]],
    ["a new parameter", plain, undefined, [true, false]],
    ["nothing, and a placeholder", () => "", () => "none", [false, false]],
  ])("stays through two rotations: %s", async (_, layout, copy, arePlain) => {
    const { world, vault, first, works } = adopted({ layout });
    if (copy) putCopy(world, copy(first));
    expect([await rotate(world), await world.ended(2 * 86_400)]).toEqual(["rotated", "rotated"]);
    const { id: token, accessor } = vault.tokens.find(world.current());
    expect(textsOf(world)).toEqual(
      arePlain.map((is) => (is ? token : JSON.stringify({ token, accessor }))),
    );
    expect(works(first)).toBe(layout(first) === "");
  });

  it.each([
    [asLine, asJson],
    [asJson, asLine],
  ])("comes back exactly in a rollback: %#", async (layout, copy) => {
    const { world, first } = adopted({ layout, settings: { consumerRenews: true } });
    putCopy(world, copy(first));
    expect(await rotate(world)).toBe("taken-back");
    expect(world.aws.parameters.get(PARAMETER).version).toBe(3);
    expect(textsOf(world)).toEqual([layout(first), copy(first)]);
  });

  it("gets no dead token back in a rollback", async () => {
    const { world, first } = adopted({ layout: plain, settings: { consumerRenews: true } });
    putCopy(world, "hvs.older");
    expect(await rotate(world)).toBe("taken-back");
    expect(textsOf(world)).toEqual([first, first]);
  });

  it("becomes JSON for another kind, whose dry run says so", async () => {
    const world = new Rotating((clock, around) => rotatedConsulToken(clock, around));
    expect(await failureOfDryRun(world)).toBeUndefined();
    expect(world.history()).toContain("is plain text, and becomes JSON");
    await rotate(world);
    expect(JSON.parse(textsOf(world)[0])).toHaveProperty("accessor");
  });
});

const ROOT = { token: { policies: ["root"] } };
const SHORT = { role: { periodSeconds: 3_600 } };

describe.each([
  ["a root token", ROOT, /holds a root token/],
  ["a token that outlives a short period", SHORT, /raise token_period/],
])("%s", (_, team, why) => {
  it("stays with its children, until it is invalid", async () => {
    const { world, vault, first, works } = adopted(team);
    const child = vault.createToken({ policies: ["ci"], parent: first, ttlSeconds: 86_400 });
    expect(await failureOfDryRun(world)).toMatch(why);
    expect(await rotate(world)).toBe("taken-back");
    expect((await world.record()).last.why).toMatch(why);
    expect([works(first), works(child), textsOf(world)]).toEqual([
      true,
      true,
      [asJson(first), undefined],
    ]);
    vault.tokens.revoke(vault.tokens.find(first));
    expect(await world.ended(1_200)).toBe("rotated");
  });

  it("is not revoked when an invalid token takes its place, which is replaced", async () => {
    const { world, first, works } = adopted(team);
    await rotate(world);
    world.aws.secrets.put(SECRET, "hvs.mistyped");
    expect(await world.ended(1_200)).toBe("rotated");
    expect([works(first), works(world.current())]).toEqual([true, true]);
  });
});

it.each([
  ["was renewed", {}, true],
  ["expires first", { token: { ttlSeconds: 1_800 } }, false],
  ["has a consumer that renews", { settings: { consumerRenews: true } }, false],
])("a short period is accepted if the old token %s", async (_, team, isRenewed) => {
  const { world, vault, first } = adopted({ ...SHORT, ...team });
  if (isRenewed) vault.tokens.renew(vault.tokens.find(first), MONTH, false);
  expect(await failureOfDryRun(world)).toBeUndefined();
  await world.start();
  expect(world.current()).not.toBe(first);
});

it.each([
  ["dry run", failureOfDryRun, undefined],
  ["history", rotate, "rotated"],
])(
  "the %s names lost policies, children and leases, and the old token's defects stop nothing",
  async (_, act, result) => {
    const { world } = adopted({ token: { policies: ["default", "billing"], isRenewable: false } });
    expect(await act(world)).toBe(result);
    expect(world.history()).toMatch(
      /policies of the old one: billing\n.*children and leases are revoked/,
    );
  },
);

it("a dry run does not use up the old token", async () => {
  const { world, first, works } = adopted({ token: { numUses: 1 } });
  expect([await failureOfDryRun(world), works(first)]).toEqual([undefined, true]);
});

it.each([
  [/auth\/token\/roles\/billing/, { settings: { role: "billing" } }],
  [/lacks update on auth\/token\/create\/nomad-server$/, { policy: NO_CREATE }],
  [/lacks the policies billing/, { settings: { policies: ["billing"] } }],
  [/set orphan/, { role: { isOrphan: false }, layout: () => "" }],
  [/token/, { layout: (VAULT_TOKEN) => JSON.stringify({ VAULT_TOKEN }) }],
  [/role does not exist/, {}, ({ thing }) => thing.vault.tokenRoles.clear()],
  [/correct testPath/, {}, ({ thing }) => thing.vault.secrets.clear()],
  [/sealed/, {}, ({ thing }) => thing.fail("sealed")],
  [/not a SecureString/, {}, (world) => putCopy(world, "none", "String")],
])("a dry run fails with %s", async (why, team, spoil = () => {}) => {
  const { world } = adopted(team);
  spoil(world);
  expect(await failureOfDryRun(world)).toMatch(why);
});

describe("the doctor's problems", () => {
  function problemsOf({ world, clock }: Rotating): string {
    const value = { rotated: world.rotations.all(), watch: world.watch.latest() };
    return [...credentialProblems({ sources: { rotations: { value } } }, clock.now())]
      .map(({ why }) => why)
      .join();
  }

  it.each([
    ["check", (world) => world.clock.advance(300)],
    ["rotation", rotate],
  ])("have a refused login until the next %s succeeds", async (_, succeed) => {
    const { world, vault } = adopted();
    vault.faults.set("denied");
    await world.clock.advance(310);
    expect(problemsOf(world)).toContain("refuses the login");
    vault.faults.clear();
    await succeed(world);
    expect(problemsOf(world)).toBe("");
  });

  it("have an attempt that can't create its token, also between two tries", async () => {
    const { world } = adopted({ policy: NO_CREATE });
    await world.start();
    for (const seconds of [0, 200]) {
      await world.clock.advance(seconds);
      expect(problemsOf(world)).toContain("auth/token/create/nomad-server");
    }
  });
});
