import { PutSecretValueCommand } from "@aws-sdk/client-secrets-manager";
import { expect, test } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { FIRST_START_ITEM, rootCredentials } from "../../core/contracts/stored/first-start.ts";
import { PRODUCTS, TITLES } from "../../core/contracts/stored/snapshots.ts";
import { NewModels } from "../../local/new-servers.ts";
import { newAuthority } from "../../local/vault/pki.ts";
import { ask, operate } from "../contract-suites/first-start.ts";
import { FirstStart, SECRETS } from "../helpers/first-start.ts";

const cluster = {
  sealKeyArn: "arn:aws:kms:eu-central-1:111111111111:key/1",
  pools: [{ name: "default", instanceTypes: ["m7g.large"], minSize: 1, maxSize: 1 }],
};
const [VAULT_LOGIN, CONSUL_LOGIN] = ["auth/jwt-nomad/config", "acl/auth-method/nomad-workloads"];
const [FORMER_CA, NEW_CA] = await Promise.all(
  ["former", "new"].map(async (name) =>
    (await newAuthority(name, { from: new Date(), seconds: 3_600 })).certificate.trim(),
  ),
);

async function backedUp() {
  const servers = new NewModels();
  const withCa = (ca: string) => ({ nomad: { ...servers.config.nomad, tls: { ca } } });
  const start = new FirstStart(servers, { more: withCa(FORMER_CA) });
  await start.complete();
  await start.snapshot();
  const call = (server, path, body?) => operate({ servers, start }, server, path, body);
  return {
    servers,
    start,
    call,
    put: (SecretId: string, value: object) =>
      start.wiring.secrets.send(
        new PutSecretValueCommand({ SecretId, SecretString: JSON.stringify(value) }),
      ),
    editVaultLogin: async (fields: object) =>
      call("vault", VAULT_LOGIN, { ...(await call("vault", VAULT_LOGIN)).data, ...fields }),
    trustedCas: async () => [
      (await call("vault", VAULT_LOGIN)).data.jwks_ca_pem,
      (await call("consul", CONSUL_LOGIN)).Config.JWKSCACert,
    ],
    /** New machines, a new table and a new CA. */
    redeploy(more: object = { cluster }) {
      servers.replaceAll();
      start.table.put({ ...FIRST_START_ITEM, version: 1 });
      start.deploy({ ...withCa(NEW_CA), ...more });
    },
  };
}

test.for([{ cluster }, {}])("the restored logins get the new deployment's CA: %#", async (more) => {
  const { start, redeploy, trustedCas } = await backedUp();
  redeploy(more);
  await start.complete();
  expect(await trustedCas()).toEqual([NEW_CA, NEW_CA]);
  expect(await start.compare()).toEqual({});
});

test("a rebuild keeps the operators' other edits of those logins", async () => {
  const { start, call, redeploy, editVaultLogin, trustedCas } = await backedUp();
  const method = await call("consul", CONSUL_LOGIN);
  const BoundAudiences = ["consul.io", "ours"];
  await call("consul", CONSUL_LOGIN, { ...method, Config: { ...method.Config, BoundAudiences } });
  await editVaultLogin({ default_role: "ours" });
  redeploy();
  await start.complete();
  expect(await trustedCas()).toEqual([NEW_CA, NEW_CA]);
  expect((await call("consul", CONSUL_LOGIN)).Config).toMatchObject({ BoundAudiences });
  expect((await call("vault", VAULT_LOGIN)).data.default_role).toBe("ours");
});

test("a rebuilt cluster replaces the former CA again after a restore, and only then", async () => {
  const { servers, start, redeploy, editVaultLogin, trustedCas } = await backedUp();
  redeploy();
  await start.complete();
  await editVaultLogin({ jwks_ca_pem: FORMER_CA });
  expect(await start.compare()).toEqual({ [`${VAULT_LOGIN} in Vault`]: "edited" });
  servers.replaceAll();
  await start.complete();
  expect(await trustedCas()).toEqual([NEW_CA, NEW_CA]);
});

test("an ordinary restore keeps an edited CA", async () => {
  const { servers, start, editVaultLogin, trustedCas } = await backedUp();
  await editVaultLogin({ jwks_ca_pem: NEW_CA });
  servers.replaceAll();
  await start.complete();
  expect(await trustedCas()).toEqual([NEW_CA, FORMER_CA]);
});

test.for(PRODUCTS)("a rebuild without a snapshot of %s does not start empty", async (product) => {
  const { start, redeploy } = await backedUp();
  start.aws.objects.splice(
    start.aws.objects.findIndex(({ Key }) => Key === `${product}.snap`),
    1,
  );
  redeploy();
  await expect(start.complete()).rejects.toThrow("not set up");
  expect(start.record.waiting.why).toContain(`${TITLES[product]} does not have its data`);
  expect(start.counted.get(METRICS.startHeldUp)).toBeGreaterThan(0);
});

test.for(rootCredentials(SECRETS))(
  "a rebuild waits for the value of $secret",
  async ({ secret }) => {
    const { servers, start, redeploy, put } = await backedUp();
    const value = start.secret(secret);
    await put(secret, {});
    redeploy();
    await expect(start.complete(3)).rejects.toThrow(`in secret ${secret}`);
    expect(servers.restored).toEqual([]);
    await put(secret, value);
    await start.complete();
    expect(servers.restored).toEqual(PRODUCTS);
  },
);

test("a rebuild generates no secret in place of a missing root credential", async () => {
  const start = new FirstStart(new NewModels(), { more: { cluster } });
  await expect(start.complete(3)).rejects.toThrow("the rebuild needs");
  expect(start.deeds).toEqual([]);
});

test("a replaced management token is used at once, and raises no alarm", async () => {
  const { servers, start, call, put } = await backedUp();
  const { AccessorID } = await call("nomad", "acl/token/self");
  const { SecretID: token } = await call("nomad", "acl/token", { Type: "management" });
  await put(SECRETS.nomadManagementToken, { token });
  await ask(servers, "nomad", `acl/token/${AccessorID}`, { token, method: "DELETE" });
  await start.complete(1);
  expect(start.counted.get(METRICS.startHeldUp)).toBeUndefined();
});
