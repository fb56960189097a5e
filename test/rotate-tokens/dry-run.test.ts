// A dry run finds what the rotation would refuse before it writes. test/e2e/real/ca.test.ts has the kind vault-ca.
import { expect, it } from "vitest";
import { dryRun } from "../../lambdas/rotate-tokens/dry-run.ts";
import { dryRunFailure } from "../../views/sources/journals.ts";
import {
  ROTATED_THINGS,
  rotatedCertificate,
  rotatedConsulToken,
  rotatedSecretId,
} from "../helpers/rotated-things.ts";
import { Rotating, SECRET } from "../helpers/rotating.ts";

async function failureOf(make, prepare = (_world) => {}) {
  const rotating = new Rotating((clock, around) => make(clock, around));
  rotating.stop();
  await prepare(rotating);
  await rotating.clock.advance(60);
  await dryRun(rotating.thing.rotation, rotating.world.ports);
  return dryRunFailure(rotating.world.journal.all());
}

const storing =
  (value: object) =>
  ({ aws }) =>
    aws.secrets.put(SECRET, JSON.stringify(value));

/** A token that may write all services, like Drover's own, in a Consul with one service. */
const withService = (settings) => (clock, around) => {
  const thing = rotatedConsulToken(clock, around, settings);
  const all = { "": "write" };
  const rules = { nodePrefix: all, servicePrefix: all, agentPrefix: { "": "read" } };
  const first = thing.consul.createToken({ ...rules, description: "drover" });
  const services = [{ id: "web", name: "web", port: 80, tags: [] }];
  thing.consul.startAgent({ name: "client-1", token: first, services });
  return { ...thing, first };
};

it.each(Object.entries(ROTATED_THINGS))("finds nothing wrong with a sound %s", async (_, make) =>
  expect(await failureOf(make)).toBeUndefined(),
);

it("refuses a Consul token that may write a registered service, unless it is catalogOnly", async () => {
  expect(await failureOf(withService({}))).toMatch(/may write service web.*catalogOnly/);
  expect(await failureOf(withService({ catalogOnly: true }))).toBeUndefined();
});

it.each([
  ["consul-token", { token: crypto.randomUUID() }, /its grants were not saved/],
  ["nomad-token", { token: crypto.randomUUID() }, /its grants were not saved/],
  ["consul-gossip-key", { key: btoa("k".repeat(32)) }, /no cluster member has gossip key/],
  ["nomad-gossip-key", { key: btoa("k".repeat(32)) }, /no cluster member has gossip key/],
  ["vault-secret-id", { roleId: "other", secretId: "unknown" }, /for another AppRole role/],
])("refuses a %s whose secret holds a foreign value", async (kind, value, why) =>
  expect(await failureOf(ROTATED_THINGS[kind], storing(value))).toMatch(why),
);

it("refuses a token whose grants nobody has approved", async () => {
  const failure = await failureOf(rotatedConsulToken, async (world) => {
    await world.thing.kind.saveGrants({ token: world.thing.first });
    storing({ token: world.thing.consul.createToken({ operator: "write" }) })(world);
  });
  expect(failure).toMatch(/grants are not those of the rotation/);
});

it("accepts a revoked token whose grants are saved", async () => {
  const failure = await failureOf(rotatedConsulToken, async ({ thing: { kind, first } }) => {
    await kind.saveGrants({ token: first });
    await kind.revoke((await kind.identify({ token: first })).accessor);
  });
  expect(failure).toBeUndefined();
});

it("refuses a first secret id or certificate of a role that can't give one", async () => {
  const secretId = (clock, around) => rotatedSecretId(clock, around, { role: "missing" }, false);
  expect(await failureOf(secretId)).toMatch(/role\/missing\/role-id/);
  const certificate = (clock, around) => rotatedCertificate(clock, around, null);
  const failure = await failureOf(certificate, ({ thing: { pki, rotation } }) =>
    pki.addRole(rotation.role, { allowedDomains: ["nomad"] }),
  );
  expect(failure).toMatch(/set allowed_uri_sans/);
});
