import { expect, onTestFinished, test } from "vitest";
import { createVault } from "../../../core/clients/vault/index.ts";
import { appRoleLogin, jwtLogin, type LoginMethod } from "../../../core/clients/vault/login.ts";
import {
  createEngineToken,
  createVaultSession,
  meaningOf,
} from "../../../core/clients/vault/session.ts";
import { NodeId } from "../../../core/contracts/ids.ts";
import { RealClock } from "../../../local/clock.ts";
import { reply, type Script, startScriptedServer } from "../../helpers/scripted-server.ts";

const errors = (...texts: string[]) => JSON.stringify({ errors: texts });
const one = (text: string) => errors(`1 error occurred:\n\t* ${text}\n\n`);
const path = {
  accessor: "/v1/auth/token/lookup-accessor",
  token: "/v1/auth/token/lookup",
  self: "/v1/auth/token/lookup-self",
  revoke: "/v1/auth/token/revoke-accessor",
  chosen: "/v1/auth/approle/role/r/custom-secret-id",
  login: "/v1/auth/aws/login",
  issuer: "/v1/pki/issuer/x",
  other: "/v1/auth/approle/role/r/role-id",
};

test.each([
  // The words tell an unknown accessor from a caller without permission: both may be a 403.
  [403, one("invalid accessor"), path.accessor, "absent"],
  [400, one("invalid accessor"), path.accessor, "absent"],
  [403, one("permission denied"), path.accessor, "denied"],
  [403, errors("permission denied"), path.accessor, "denied"],
  [
    403,
    errors("2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n"),
    path.accessor,
    "denied",
  ],
  // A token that is asked about is dead; the caller's own is not what "bad token" is said of.
  [403, errors("bad token"), path.token, "absent"],
  [403, errors("bad token"), path.accessor, "absent"],
  [403, errors("bad token"), path.self, "denied"],
  [403, errors("permission denied"), path.token, "denied"],
  [403, one("permission denied"), path.token, "denied"],
  [429, errors("bad token"), path.token, "throttled"],
  [503, errors("bad token"), path.token, "unavailable"],
  // Its accessor is being tidied away.
  [400, errors("token not found"), path.revoke, "absent"],
  [500, one("cannot lookup token in different namespace"), path.accessor, "invalid"],
  [500, one("failed to store secret_id: SecretID is already registered"), path.chosen, "answer"],
  [500, one("failed to store secret_id: the storage is away"), path.chosen, "unavailable"],
  // Of a CA, whatever is done with it; not of what else an engine lacks.
  [500, one("unable to find PKI issuer for reference: x"), path.issuer, "absent"],
  [500, one("unable to find PKI issuer for reference: x"), `${path.issuer}/revoke`, "absent"],
  [500, one("unable to find PKI issuer for reference: x"), `${path.issuer}/issue/r`, "absent"],
  [500, one("unable to find PKI issuer for reference: x"), "/v1/pki/issue/r", "unavailable"],
  [500, one("the storage is away"), path.issuer, "unavailable"],
  [503, errors("Vault is sealed"), path.issuer, "unavailable"],
  [403, errors("permission denied"), path.issuer, "denied"],
  [500, one("requested usage issuing-certificates for issuer [x]"), "/v1/pki/issue/r", "invalid"],
  [400, one("missing accessor"), path.accessor, "invalid"],
  [400, errors("invalid role or secret ID"), path.login, "denied"],
  [400, errors("ttl cannot be longer than the role's secret_id_ttl"), path.other, "invalid"],
  [404, errors(), path.other, "absent"],
  [404, errors(`no handler for route "x". route entry not found.`), path.other, "invalid"],
  [405, one("unsupported operation"), path.other, "invalid"],
  [307, "", path.other, "unavailable"],
  [412, errors("required index state not present"), path.other, "unavailable"],
  [429, errors(`request path "x": rate limit quota exceeded`), path.other, "throttled"],
  [500, errors("internal error"), path.other, "unavailable"],
  [503, errors("Vault is sealed"), path.other, "unavailable"],
])("%i %s for %s is %s", (status, body, path, means) => {
  expect(meaningOf(status, body, { method: "POST", path })).toBe(means);
});

const NODE = NodeId.parse("i-00000000000abc000");
const PLANTED = "planted-secret";

const byAppRole = appRoleLogin({
  credentials: async () => ({ roleId: "role", secretId: `${PLANTED}-secret-id` }),
});
const byJwt = jwtLogin({ role: "drover", jwt: async () => `${PLANTED}-jwt` });

async function against(script: Script, login: LoginMethod = byAppRole) {
  const server = await startScriptedServer(script);
  const { address } = server;
  const retry = { retries: 0 };
  const session = createVaultSession({ address, login, clock: new RealClock(), retry });
  const vault = createVault({ session, role: "node", deployment: "d" });
  onTestFinished(async () => {
    vault.close();
    await server.close();
  });
  return { session, vault };
}

const granted = { auth: { client_token: `${PLANTED}-token`, lease_duration: 60 } };

/** A login that works, and then this for every other call. */
function after(script: Script): Script {
  return (heard, response, number) =>
    heard.url.pathname.endsWith("/login")
      ? reply(response, 200, granted)
      : script(heard, response, number);
}

/** Everything of an error that a log could hold. */
function textOf(error: unknown): string {
  if (!(error instanceof Error)) throw new Error(`no error: ${error}`);
  const cause = error.cause instanceof Error ? textOf(error.cause) : String(error.cause ?? "");
  return [error.message, error.stack, JSON.stringify(error), cause].join("\n");
}

const failed = (promise: Promise<unknown>) => promise.then(String, (error: unknown) => error);

test.each<[string, LoginMethod, Script]>([
  ["refused", byAppRole, (heard, response) => reply(response, 400, heard.body)],
  ["refused with a JWT", byJwt, (heard, response) => reply(response, 403, heard.body)],
  ["broken", byAppRole, (heard, response) => reply(response, 500, heard.body)],
  ["answered in part", byAppRole, (heard, response) => reply(response, 200, heard.body.slice(1))],
  ["answered in another shape", byAppRole, (heard, response) => reply(response, 200, [heard.body])],
])("a login that is %s says no secret", async (_, login, script) => {
  const { session } = await against(script, login);
  const text = textOf(await failed(session.token()));
  expect(text).toContain("/login");
  expect(text).not.toContain(PLANTED);
});

const roleId: Script = (_, response) => reply(response, 200, { data: { role_id: "role" } });

test.each<[string, Script]>([
  ["refused", (heard, response) => reply(response, 403, `no ${heard.headers["x-vault-token"]}`)],
  ["cut off", (_, response) => reply(response, 200, `{"wrap_info":{"token":"${PLANTED}`)],
  ["unwrapped", (_, response) => reply(response, 200, { data: { secret_id: PLANTED } })],
  [
    "wrapped by another path",
    (_, response) =>
      reply(response, 200, { wrap_info: { token: PLANTED, creation_path: "sys/wrapping/wrap" } }),
  ],
])("a secret id that is %s is an error, and no secret in it", async (_, script) => {
  const { vault } = await against(
    after((heard, response, number) =>
      (heard.url.pathname.endsWith("/role-id") ? roleId : script)(heard, response, number),
    ),
  );
  const text = textOf(await failed(vault.wrapSecretId(NODE, 60)));
  expect(text).toContain("/v1/auth/approle/role/node/custom-secret-id");
  expect(text).not.toContain(PLANTED);
});

test.each(["refused", "not destroyed"])(
  "the secret id Drover has chosen is in no error when it is %s",
  async (when) => {
    let chosen = "";
    const wrap_info = {
      token: PLANTED,
      creation_path: "auth/approle/role/node/custom-secret-id",
    };
    const { vault } = await against(
      after((heard, response, number) => {
        if (heard.url.pathname.endsWith("/role-id")) return roleId(heard, response, number);
        chosen = JSON.parse(heard.body).secret_id;
        const isMade = when === "not destroyed" && heard.url.pathname.endsWith("/custom-secret-id");
        return isMade ? reply(response, 200, { wrap_info }) : reply(response, 500, heard.body);
      }),
    );
    const text = textOf(
      await failed(vault.wrapSecretId(NODE, 60).then((wrapped) => wrapped.destroy())),
    );
    expect(chosen).toMatch(/^[0-9a-f]{64}$/);
    expect(text).toContain("/v1/auth/approle/role/node/");
    expect(text).not.toContain(chosen);
    expect(text).not.toContain(PLANTED);
  },
);

test("a secrets engine's answer that can't be read is an error without the token", async () => {
  const { session } = await against(
    after((_, response) => reply(response, 200, { data: { other: PLANTED } })),
  );
  const clock = new RealClock();
  const engine = createEngineToken(session, { mount: "nomad", role: "drover", clock });
  const text = textOf(await failed(engine.token()));
  expect(text).toContain("GET /v1/nomad/creds/drover");
  expect(text).not.toContain(PLANTED);
});
