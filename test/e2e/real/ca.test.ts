// Rotates a CA on real PKI engines, with the policy of infra/policies. Only Drover's time is virtual.
import { X509Certificate } from "node:crypto";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { appRoleLogin } from "../../../core/clients/vault/login.ts";
import { createVaultSession } from "../../../core/clients/vault/session.ts";
import { createKinds } from "../../../lambdas/rotate-tokens/connect.ts";
import { RealClock, VirtualClock } from "../../../local/clock.ts";
import { setUpRotationOverHttp } from "../../../local/vault/set-up.ts";
import {
  asOperator,
  startRealOpenBao,
  vaultOperator,
} from "../../contract-suites/vault/openbao.ts";
import { caConfig, rotatingCa } from "../../helpers/rotating-ca.ts";
import { program } from "../machinery/programs.ts";

const PARENT = { parent: { mount: "pki-root" } };

describe.each(["openbao", "vault"])("on %s", (name) => {
  let server: Awaited<ReturnType<typeof startRealOpenBao>>;
  let session: ReturnType<typeof createVaultSession>;
  const root = async (...call) => (await vaultOperator(server, ...call))?.data;
  const defaultIssuer = () => root("GET", "pki/issuer/default");
  let parentCa = "";

  beforeAll(async () => {
    server = await startRealOpenBao({ bin: program(name) });
    const credentials = await asOperator(server, setUpRotationOverHttp);
    const login = appRoleLogin({ mount: "approle", credentials: async () => credentials });
    const limits = { requestTimeoutSeconds: 25, maxSockets: 3 };
    session = createVaultSession({
      ...limits,
      address: server.address,
      login,
      clock: new RealClock(),
    });
    await root("POST", "sys/mounts/pki-root", { type: "pki" });
    const body = { common_name: "parent", key_type: "ec", ttl: "700h" };
    parentCa = (await root("POST", "pki-root/root/generate/internal", body)).certificate;
  });
  afterAll(async () => {
    session?.close();
    await server?.stop();
  });

  async function setUp(change) {
    const old = await defaultIssuer();
    const config = caConfig(change);
    const clock = new VirtualClock(new Date(Date.now() + 600_000));
    const kindOf = createKinds({ vault: session, otherVaults: new Map() }, { config, clock });
    const first = { ca: old.certificate };
    const kind = kindOf(config.rotate.of[0]);
    return { old, config, first, kind, ...rotatingCa(config, kindOf, first, clock) };
  }

  it.each([
    ["a root by a root", {}, false],
    ["a root by an intermediate", PARENT, false],
    ["an intermediate by another, of whose root Drover knows", PARENT, true],
  ])("replaces %s", async (_, change, trustsParent) => {
    const { old, config, rotate, record, held, world } = await setUp(change);
    config.nomad.tls = { ca: trustsParent ? parentCa : old.certificate };
    await rotate("leaf", "ca");
    expect((await defaultIssuer()).issuer_id).toBe(old.issuer_id);
    expect(record().waiting.why).toContain(trustsParent ? "rotation of leaf" : "nomad.tls.ca");
    if (!trustsParent) config.nomad.tls.ca = held("ca").ca;

    await rotate("leaf");
    const made = await defaultIssuer();
    expect(made.issuer_id).toBe(held("ca").accessor);
    expect(held("leaf").ca).toContain(made.certificate.trim());
    expect((await root("GET", `pki/issuer/${old.issuer_id}`)).revoked).toBe(false);

    await rotate("leaf");
    expect(record().last?.outcome).toBe("rotated");
    const { publicKey } = new X509Certificate(made.certificate);
    expect(new X509Certificate(held("leaf").certificate).verify(publicKey)).toBe(true);
    expect((await root("GET", `pki/issuer/${old.issuer_id}`)).revoked).toBe(true);
    expect(world.deadLetters.bodies()).toEqual([]);
  });

  it("finds and removes what a crash has left: a CA, and a key without one", async () => {
    const { kind, first, config } = await setUp(PARENT);
    const attempt = crypto.randomUUID();
    const { accessor } = await kind.mint(attempt, first);
    const key = { key_name: `drover.${config.name}.ca.${attempt}.0`, key_type: "ec" };
    const { key_id } = await root("POST", "pki/keys/generate/internal", key);
    expect(await kind.madeFor()).toEqual([`key/${key_id}`]);
    expect(await kind.madeFor(attempt)).toEqual([accessor, `key/${key_id}`]);
    for (const each of await kind.madeFor(attempt)) await kind.revoke(each);
    expect(await kind.madeFor(attempt)).toEqual([]);
  });

  it("makes the replacement of a lost CA, whose predecessor is the default issuer again", async () => {
    const { kind, first } = await setUp({});
    const lost = await kind.mint("lost", first);
    await expect(kind.mint("early", lost.value)).rejects.toThrow("is not the first CA");
    await expect(kind.checkMint(lost.value)).rejects.toThrow("is not the first CA");
    await kind.checkMint(first);
    await kind.revoke(lost.accessor);
    const replacement = await kind.mint("replacement", lost.value);
    expect(await kind.test(replacement.value)).toEqual({ works: true });
    await kind.revoke(replacement.accessor);
  });

  it("takes back a CA that can't issue, and never revokes or bypasses the default issuer", async () => {
    const { old, kind, rotate, record, held, first } = await setUp({ testName: "not.allowed" });
    await rotate("ca");
    expect(record().last).toMatchObject({
      outcome: "taken-back",
      why: expect.stringContaining("not allowed"),
    });
    expect(held("ca")).toEqual(first);
    await expect(kind.revoke(old.issuer_id)).rejects.toThrow("while it is the default");
    await expect(kind.mint("a", { ca: parentCa })).rejects.toThrow(
      "not the first CA in the secret",
    );
    await root("POST", "pki/config/issuers", {
      default: old.issuer_id,
      default_follows_latest_issuer: true,
    });
    await expect(kind.mint("a", first)).rejects.toThrow("default_follows_latest_issuer");
    await expect(kind.checkMint(first)).rejects.toThrow("default_follows_latest_issuer");
  });
});
