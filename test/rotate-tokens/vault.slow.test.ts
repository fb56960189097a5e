import { expect, test } from "vitest";
import type { Transport } from "../../core/clients/http/transport.ts";
import { appRoleLogin } from "../../core/clients/vault/login.ts";
import { createVaultSession } from "../../core/clients/vault/session.ts";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import { readOwnSecretId } from "../../lambdas/rotate-tokens/clients/watched.ts";
import { vaultBarrierKey } from "../../lambdas/rotate-tokens/kinds/cluster-keys.ts";
import {
  certificateDefect,
  certificatesOf,
  readCertificates,
  vaultCertificateKind,
} from "../../lambdas/rotate-tokens/kinds/vault-certificate.ts";
import { vaultSecretIdKind } from "../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import { vaultTokenKind } from "../../lambdas/rotate-tokens/kinds/vault-token.ts";
import type { Kind } from "../../lambdas/rotate-tokens/ports.ts";
import { plusSeconds, VirtualClock } from "../../local/clock.ts";
import { modelVaultSession } from "../../local/in-process.ts";
import { VaultModel } from "../../local/vault/model.ts";
import { issueBy, newAuthority } from "../../local/vault/pki.ts";
import {
  READABLE_PATH,
  ROTATED_APP_ROLE,
  ROTATED_PKI_ROLE,
  ROTATED_TOKEN_ROLE,
  ROTATION_POLICY,
  setUpForRotation,
} from "../../local/vault/set-up.ts";
import { rotationOf } from "../helpers/rotated-things.ts";

const mintToken = (kind: Kind) => kind.mint(ATTEMPT, {});
const mintSecretId = async (kind: Kind) =>
  kind.mint(ATTEMPT, {}, await kind.generateValue?.(ATTEMPT));

test("a test path where there is nothing shows nothing", async () => {
  const { model, tokens } = rotationWorld();
  const { value } = await mintToken(tokens);
  model.secrets.clear();
  expect(await tokens.test(value)).toEqual({
    works: false,
    why: `GET /v1/${READABLE_PATH}: not found: correct testPath`,
  });
});

// The model makes no CAs. test/e2e/real/ca.test.ts shows that their rules suffice, but not that each is needed.
const MODELLED = ROTATION_POLICY.replace(/# Kind vault-ca,.*?(?=# Kind )/s, "");

test.each(
  [...MODELLED.matchAll(/^path "([^"]+)" \{[^}]*\}/gm)].map(([rule, path = ""]) => [path, rule]),
)("Drover's policy allows %s because it is needed", async (path, rule) => {
  const world = rotationWorld();
  const { model, tokens, secretIds, certificates, barrier } = world;
  model.putPolicy("rotate", ROTATION_POLICY.replace(rule, ""));
  const everything = async () => {
    for (const { kind, make } of [
      { kind: tokens, make: mintToken },
      { kind: secretIds, make: mintSecretId },
      { kind: certificates, make: mintToken },
    ]) {
      const { value, accessor } = await make(kind);
      await kind.identify(value);
      await kind.test(value);
      await kind.lookUp(accessor);
      await kind.madeFor(ATTEMPT);
      await kind.revoke(accessor);
    }
    await barrier.newest();
    await barrier.rotate();
    await readOwnSecretId(world.session, "approle", world.credentials);
  };
  const missing = expect.stringContaining(` path "${path}" {`);
  await expect(everything()).rejects.toMatchObject({ kind: "denied", message: missing });
  model.putPolicy("rotate", ROTATION_POLICY);
  await everything();
});

const PLANTED = "planted";
const SECRET_ID = { roleId: "role", secretId: `${PLANTED}-secret-id`, accessor: "accessor" };

/** A Vault that says everything it hears back, token and all, but for what it has an answer to. */
function echoing(
  status: number,
  shape: (heard: string) => unknown,
  answers: Readonly<Record<string, unknown>> = {},
): Transport {
  return {
    address: "echo:",
    async send({ path, headers = {}, body: sent }) {
      const isOwnLogin = path.endsWith("/login") && sent?.includes("own-secret-id");
      const auth = { client_token: `${PLANTED}-own`, lease_duration: 600 };
      const heard = `${headers["X-Vault-Token"]} ${sent}`;
      const answer = isOwnLogin ? { auth } : answers[path];
      const body = JSON.stringify(answer ?? shape(heard));
      return { status: answer ? 200 : status, headers: {}, body };
    },
    close() {},
  };
}

function sessionWith(transport: Transport) {
  const credentials = { roleId: "own", secretId: "own-secret-id" };
  return createVaultSession({
    address: "echo:",
    transport,
    retry: { retries: 0 },
    login: appRoleLogin({ credentials: async () => credentials }),
    clock: new VirtualClock(),
  });
}

test("the result of looking up Drover's own secret id contains neither the secret id nor the login token", async () => {
  const auth = { client_token: `${PLANTED}-token`, metadata: { role_name: "drover" } };
  const logins = { "/v1/auth/approle/login": { auth } };
  for (const status of [200, 400, 403, 500]) {
    const session = sessionWith(echoing(status, (heard) => ({ errors: [heard] }), logins));
    const text = await readOwnSecretId(session, "approle", SECRET_ID).then(JSON.stringify, told);
    expect(text).toContain("POST /v1/auth/approle/role/drover/secret-id/lookup: ");
    expect(text).not.toContain(PLANTED);
  }
});

test.each([
  [
    403,
    undefined,
    {
      kind: "denied",
      message: expect.stringContaining(
        'path "auth/token/revoke-self" { capabilities = ["update"] }',
      ),
    },
  ],
  [503, undefined, { lifeSeconds: 60 }],
  [403, "batch", { lifeSeconds: 60 }],
])(
  "if Vault answers %i to revoking the lookup's login, the failure is reported only where each lookup would leak a token",
  async (status, token_type, seen) => {
    const auth = { client_token: "of-login", token_type, metadata: { role_name: "drover" } };
    const data = {
      creation_time: "2026-01-01T00:00:00Z",
      expiration_time: "2026-01-01T00:01:00Z",
      metadata: null,
      secret_id_accessor: "accessor",
      secret_id_num_uses: 0,
    };
    const session = sessionWith(
      echoing(status, () => ({ errors: ["permission denied"] }), {
        "/v1/auth/approle/login": { auth },
        "/v1/auth/approle/role/drover/secret-id/lookup": { data },
      }),
    );
    const looked = readOwnSecretId(session, "approle", SECRET_ID);
    expect(await looked.catch((error: unknown) => error)).toMatchObject(seen);
  },
);

/** Everything of an error that a log could hold. */
function told(error: unknown): string {
  if (!(error instanceof Error)) throw new Error(`no error: ${error}`);
  const cause = error.cause === undefined ? "" : told(error.cause);
  return [error.message, error.stack, JSON.stringify(error), cause].join("\n");
}

const DAY = 86_400;
const FROM = new Date("2026-01-01T00:00:00Z");
const LATER = plusSeconds(FROM, 60);
const life = (days: number) => ({ from: FROM, seconds: days * DAY });

const root = await newAuthority("root", life(365));
const other = await newAuthority("root", life(365));
const between = await newAuthority("between", life(20), { by: root });
const names = { commonName: "a.nomad", hosts: [], addresses: [], uris: [] };
const own = await issueBy(between, names, life(30));

const wanted = rotationOf("vault-certificate", { role: "one", commonName: "a.nomad" });

function defect(chain: readonly string[], ca: string, at = LATER) {
  const value = { certificate: [own.certificate, ...chain].join("\n"), privateKey: own.privateKey };
  const shown = { ...certificatesOf(value), trusted: readCertificates(ca), value };
  return certificateDefect(shown, wanted, at);
}

test("a certificate leads to its root over those that come with it", () => {
  expect(defect([between.certificate], root.certificate)).toBeUndefined();
  expect(defect([], between.certificate)).toBeUndefined();
  const none = "the certificate does not chain to a trusted CA";
  expect(defect([], root.certificate)).toBe(none);
  expect(defect([between.certificate], other.certificate)).toBe(none);
  expect(defect([between.certificate], "")).toBe(none);
});

test("a CA that is over leads nowhere", () => {
  const at = plusSeconds(FROM, 25 * DAY);
  expect(defect([between.certificate], root.certificate, at)).toMatch(
    /does not chain to a trusted CA/,
  );
});

const ATTEMPT = AttemptId.parse("00000000-0000-4000-8000-000000000001");
const deployment = "test";

/** A model set up for rotation, and each kind of Drover's on it. */
function rotationWorld() {
  const clock = new VirtualClock();
  const model = new VaultModel(clock);
  const credentials = setUpForRotation(model);
  const session = modelVaultSession(model, appRoleLogin({ credentials: async () => credentials }));
  const token = rotationOf("vault-token", { role: ROTATED_TOKEN_ROLE, testPath: READABLE_PATH });
  const secretId = rotationOf("vault-secret-id", { role: ROTATED_APP_ROLE });
  const names = { role: ROTATED_PKI_ROLE, commonName: "client.global.nomad" };
  const certificate = rotationOf("vault-certificate", names);
  return {
    clock,
    model,
    credentials,
    session,
    tokens: vaultTokenKind({ session, rotation: token, deployment, clock }),
    secretIds: vaultSecretIdKind({ session, rotation: secretId, deployment }),
    certificates: vaultCertificateKind({ session, rotation: certificate, deployment, clock }),
    barrier: vaultBarrierKey(session),
  };
}
