import { expect, it, onTestFinished } from "vitest";
import { findToken } from "../../core/clients/stored-token.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { handlerOf } from "../../local/stack/functions.ts";
import { askServer } from "../../views/sources/servers.ts";
import { World } from "../upgrade/world.ts";

const ID = "8f2c0a5e-1b7d-4c39-9e64-03a1d5b7c9ef";
const ACCESSOR = "11111111-2222-3333-4444-555555555555";
const nomadOutput = (id) =>
  `Accessor ID  = ${ACCESSOR}\nSecret ID    = ${id}\nName         = drover\n`;

it.each([
  `${ID}\n`,
  `\ufeff"${ID}"\r\n`,
  `'${ID}'`,
  nomadOutput(ID),
  `AccessorID:       ${ACCESSOR}\nSecretID:         ${ID}\nPolicies:\n   ${ACCESSOR} - drover\n`,
  JSON.stringify({ AccessorID: ACCESSOR, SecretID: ID, Policies: ["drover"] }, null, 4),
  JSON.stringify({ token: ID, SecretID: ACCESSOR }),
])("the token is found in %j", (text) => {
  expect(findToken(text)).toBe(ID);
});

it.each(["xoxb-1-a", "hvs.CAES_a-b", "a+b/c==", "our token #2", "#1", "eyJa.b\nc.d"])(
  "%j is a token as it stands",
  (text) => {
    expect(findToken(text)).toBe(text);
  },
);

it.each(['""', `“${ID}”`, `${ID}\n${ID}`, nomadOutput(ID).repeat(2), '{"token":"a\\nb"}'])(
  "%j is malformed",
  (text) => {
    expect(findToken(text)).toBeUndefined();
  },
);

it("a malformed token from any other source is not taken for a network fault", async () => {
  const variables = { NOMAD_ADDR: "http://127.0.0.1:1", NOMAD_TOKEN: `“${ID}”` };
  const { error } = await askServer("nomad", variables, (http) =>
    http.send({ method: "GET", path: "/v1/nodes" }),
  );
  expect(error.message).toMatch(/the token is malformed/);
});

async function scaleInWith(saved) {
  const world = new World({});
  onTestFinished(() => world.close());
  const { aws, clock, cluster, instances, table } = world;
  aws.secrets.put("drover/nomad-token", saved(aws.secrets.get("drover/nomad-token").value));
  const surroundings = modelSurroundings(cluster, table);
  await world.start((name, environment) => handlerOf(name, environment, surroundings));
  await clock.advance(60);
  expect(cluster.running(instances[0])).toHaveLength(1);
  aws.autoScaling.terminateInstance(instances[0], true);
  await clock.advance(120);
  return world;
}

it("a scale-in is drained if the secret holds the output of nomad acl token create", async () => {
  const { cluster, instances } = await scaleInWith(nomadOutput);
  expect([cluster.running(instances[0]), cluster.killed]).toEqual([[], []]);
});

it("the history names a malformed secret", async () => {
  const { table } = await scaleInWith(() => "two\nlines");
  const stored = JSON.stringify(table.items());
  expect(stored).toMatch(/secret drover\/nomad-token must hold .* malformed/);
  expect(stored).not.toContain("network");
});
