import { SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { describe, expect, it } from "vitest";
import { fetchText } from "../../core/clients/aws/secrets-manager.ts";
import type { ConfigInput } from "../../core/contracts/config/index.ts";
import type { Rotation } from "../../core/contracts/config/rotation.ts";
import { trustedCas, watchedIn } from "../../core/contracts/config/watched.ts";
import { METRICS, type MetricName } from "../../core/contracts/names.ts";
import type { WatchItem } from "../../core/contracts/stored/rotation-item.ts";
import { createWatched, watchCa } from "../../lambdas/rotate-tokens/clients/watched.ts";
import { nomadTokenKind } from "../../lambdas/rotate-tokens/kinds/nomad-token.ts";
import { inProcessClients } from "../../local/aws/clients.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ConsulModel } from "../../local/consul/model.ts";
import {
  modelConsulSession,
  modelNomadSession,
  modelVaultSession,
} from "../../local/in-process.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import { VaultModel } from "../../local/vault/model.ts";
import { issueBy, newAuthority } from "../../local/vault/pki.ts";
import { DROVER_POLICY, setUpForDrover } from "../../local/vault/set-up.ts";
import {
  createRotationWorld,
  type RotationWorld,
  startRotating,
} from "../helpers/rotation-world.ts";
import { testConfig } from "../helpers/samples.ts";

const DAY = 86_400;
const NOMAD = "nomad.tokenSecret";
const NOMAD_SECRET = "drover/nomad-token";
const UNKNOWN = "99999999-9999-4999-8999-999999999999";

/** A Nomad token for a day, in the secret that Drover reads. */
function withToken(token?: string) {
  const world = new Watching({});
  const first = token ?? world.nomad.createToken({ node: "read", ttlSeconds: DAY });
  world.aws.secrets.create(NOMAD_SECRET, first);
  return { world, first };
}

describe("a Nomad token that nobody rotates", () => {
  it("is reported at every check, even while paused, until the token is replaced", async () => {
    const { world } = withToken();
    world.world.control.turn("pause");
    await world.hours(17);
    const before = world.world.told().length;
    await world.hours(1);
    expect(world.world.told().length).toBe(before + 12);
    world.aws.secrets.put(NOMAD_SECRET, world.nomad.createToken({ node: "read" }));
    await world.hours(1);
    expect(world.world.told().slice(before + 12)).toMatchObject([{ outcome: "rotated" }]);
    expect(world.seen(NOMAD)).toMatchObject({ state: "lives" });
    expect(world.seen(NOMAD)).not.toHaveProperty("expiresAt");
  });
});

describe("what can't be asked", () => {
  it("is no death: each look that sees nothing counts once, and says what and why", async () => {
    const { world } = withToken();
    world.nomad.faults.set("away");
    await world.hours(1);
    expect(world.metric(METRICS.rotationUnwatched)).toBe(12);
    expect(world.world.told()).toEqual([]);
    expect(world.seen(NOMAD)).toMatchObject({
      state: "unseen",
      why: expect.stringMatching(
        /^can't check the expiry of the token in secret drover\/nomad-token \(nomad.tokenSecret\): GET \/v1\/acl\/token\/self: no answer/,
      ),
    });
    world.nomad.faults.clear();
    await world.hours(0.1);
    expect(world.seen(NOMAD)).toMatchObject({ state: "lives" });
  });

  it("does not keep the others from being looked at", async () => {
    const world = new Watching({
      consul: { address: "http://127.0.0.1:8500", tokenSecret: "consul" },
    });
    world.aws.secrets.create(
      "consul",
      world.consul.createToken({ acl: "read", ttlSeconds: 3_600 }),
    );
    await world.hours(0.9);
    expect(world.seen(NOMAD)?.why).toMatch(/there is no secret drover\/nomad-token/);
    expect(world.told("consul.tokenSecret")).toMatch(/^the token in secret consul .* expires at/);
    await world.hours(0.2);
    expect(world.seen("consul.tokenSecret")).toMatchObject({ state: "dead" });
    expect(world.metric(METRICS.rotationUnwatched)).toBe(13);
  });

  it("may be a secret that holds something else", async () => {
    const { world } = withToken("planted-something");
    await world.hours(0.1);
    expect(world.seen(NOMAD)).toMatchObject({ state: "unseen" });
    expect(world.seen(NOMAD)?.why).toMatch(/not the secret id of an ACL token/);
    expect(world.written()).not.toContain("planted");
  });
});

describe("what is named more than once", () => {
  it("is reported once, with all its names", async () => {
    const world = new Watching({ rotate: { nomad: { tokenSecret: NOMAD_SECRET } } });
    world.aws.secrets.create(NOMAD_SECRET, UNKNOWN);
    await world.hours(0.1);
    expect(world.world.told()).toMatchObject([{ name: NOMAD, outcome: "expired" }]);
    expect(world.told(NOMAD)).toContain("(nomad.tokenSecret, rotate.nomad.tokenSecret)");
  });

  it("is reported only under its rotation's name when that rotation does not start", async () => {
    const own = { kind: "nomad-token", name: "own", secret: NOMAD_SECRET } as const;
    const world = new Watching({ rotate: { of: [own] } });
    world.aws.secrets.create(
      NOMAD_SECRET,
      world.nomad.createToken({ node: "read", ttlSeconds: DAY }),
    );
    await world.hours(15.9);
    expect(world.world.told()).toEqual([]);
    await world.hours(1);
    const names = world.world.told().map(({ name }) => name);
    expect(names).toEqual(Array.from({ length: names.length }, () => "own"));
    expect(names.length).toBeGreaterThan(5);
    expect(names.length).toBeLessThan(13);
    expect(world.world.watch.latest()?.credentials).toEqual([]);
  });
});

const VAULT_SECRET = "drover/vault-login";
const SECRET_ID = "vault.login.secret";
const JWT = "vault.login.jwtSecret";
const VAULT_ADDRESS = "http://127.0.0.1:8200";

/** Drover logs in by AppRole, with a secret id that lives for so long. */
function byAppRole(ttlSeconds: number) {
  const nomad = { address: "http://127.0.0.1:4646" };
  const login = { method: "approle", secret: VAULT_SECRET } as const;
  const world = new Watching({ nomad, vault: { address: VAULT_ADDRESS, login } });
  const made = world.newLogin(ttlSeconds);
  world.aws.secrets.create(VAULT_SECRET, made.text);
  return { world, ...made };
}

describe("the secret id of a login that nobody rotates", () => {
  it("that is dead does not lock its role for those who have a good one", async () => {
    const { world, accessor } = byAppRole(DAY);
    await world.hours(1);
    const secretIds = world.vault.appRoles.get("approle")?.get("drover")?.secretIds;
    secretIds?.destroy(accessor);
    for (let hour = 0; hour < 5; hour++) {
      await world.hours(1);
      expect(world.seen(SECRET_ID)).toMatchObject({ state: "dead" });
      expect(world.vault.appRoles.get("approle")?.get("drover")?.lockout.isLocked).toBe(false);
    }
    world.aws.secrets.put(VAULT_SECRET, world.newLogin(DAY).text);
    await world.hours(0.1);
    expect(world.seen(SECRET_ID)).toMatchObject({ state: "lives" });
    expect(world.metric(METRICS.rotationUnwatched)).toBe(0);
  });

  it("that never expires is not reported", async () => {
    const { world } = byAppRole(0);
    await world.hours(25);
    expect(world.world.told()).toEqual([]);
    expect(world.seen(SECRET_ID)).toMatchObject({ state: "lives" });
  });

  it("leaves no token of the logins that it takes to look at it", async () => {
    const { world } = byAppRole(DAY);
    const before = world.vault.liveTokens().length;
    await world.hours(2);
    expect(world.seen(SECRET_ID)).toMatchObject({ state: "lives" });
    expect(world.vault.liveTokens().length).toBe(before);
  });

  it("can't be seen without the line in the policy: what to allow is said, and no token is left", async () => {
    const { world, secretId } = byAppRole(DAY);
    world.vault.putPolicy(
      "drover",
      DROVER_POLICY.replace("role/drover/secret-id/lookup", "role/none"),
    );
    const before = world.vault.liveTokens().length;
    await world.hours(23);
    expect(world.world.told()).toEqual([]);
    expect(world.metric(METRICS.rotationUnwatched)).toBe(23 * 12);
    expect(world.seen(SECRET_ID)).toMatchObject({ state: "unseen" });
    const why = world.seen(SECRET_ID)?.why ?? "";
    expect(why).toMatch(
      /^can't check the expiry of the secret id in secret .*\(vault.login.secret\): /,
    );
    expect(why).toContain(
      'path "auth/approle/role/drover/secret-id/lookup" { capabilities = ["update"] }',
    );
    expect(world.vault.liveTokens().length).toBe(before);
    // That it is dead needs no permission.
    await world.hours(2);
    expect(world.seen(SECRET_ID)).toMatchObject({ state: "dead" });
    expect(world.written()).not.toContain(secretId);
  });

  it.each(["sealed", "throttled", "denied"] as const)(
    "is not dead where Vault is %s",
    async (fault) => {
      const { world } = byAppRole(DAY);
      world.vault.faults.set(fault);
      await world.hours(0.1);
      expect(world.seen(SECRET_ID)).toMatchObject({ state: "unseen" });
      expect(world.world.told()).toEqual([]);
    },
  );
});

/** A JWT that nobody checks. */
function jwtOf(claims: object): string {
  const part = (value: object) => Buffer.from(JSON.stringify(value)).toString("base64url");
  return `${part({ alg: "RS256" })}.${part(claims)}.planted`;
}

function byJwt(text: string) {
  const nomad = { address: "http://127.0.0.1:4646" };
  const login = { method: "jwt", role: "drover", jwtSecret: "jwt" } as const;
  const world = new Watching({ nomad, vault: { address: VAULT_ADDRESS, login } });
  world.aws.secrets.create("jwt", text);
  return world;
}

describe("the JWT of a login", () => {
  const iat = new Date("2026-01-01T00:00:00Z").getTime() / 1_000;

  it.each([
    ["lives on without an end", jwtOf({ iat }), "lives"],
    [
      "begins at nbf where it does not say when it was made",
      jwtOf({ nbf: iat - DAY, exp: iat + DAY / 4 }),
      "expiring",
    ],
    ["can't be seen where it is none", "planted", "unseen"],
    ["can't be seen where its claims are no object", "a.WzFd.planted", "unseen"],
  ])("%s", async (_what, text, state) => {
    const world = byJwt(text);
    await world.hours(0.1);
    expect(world.seen(JWT)).toMatchObject({ state });
    expect(world.written()).not.toContain("planted");
  });
});

const from = new Date("2026-01-01T00:00:00Z");
const NAMES = { commonName: "client.global.nomad", hosts: [], addresses: [], uris: [] };
const CLIENT = "nomad.tls.clientCertificateSecret";
const NOMAD_ADDRESS = "https://nomad.example.internal:4646";
const root = await newAuthority("root", { from, seconds: 3_650 * DAY });

/** Nomad asks Drover for a certificate. */
function withCertificate(text: string) {
  const tls = { clientCertificateSecret: "certificate" };
  const world = new Watching({ nomad: { address: NOMAD_ADDRESS, tls } });
  world.aws.secrets.create("certificate", text);
  return world;
}

it("a configured CA is reported 90 days before its end", async () => {
  const since = new Date(from.getTime() - 3_000 * DAY * 1_000);
  const old = await newAuthority("old", { from: since, seconds: 3_090 * DAY + 5_400 });
  const tls = { ca: `${root.certificate}\n${old.certificate}` };
  const world = new Watching({ nomad: { address: NOMAD_ADDRESS, tls } });
  await world.hours(1);
  expect(world.seen("nomad.tls.ca")).toMatchObject({ kind: "ca", state: "lives" });
  await world.hours(1);
  expect(world.told("nomad.tls.ca")).toContain("expires at 2026-04-01");
});

describe("a client certificate that nobody rotates", () => {
  it("ends with what leads from it to its root", async () => {
    const between = await newAuthority("between", { from, seconds: DAY }, { by: root });
    const own = await issueBy(between, NAMES, { from, seconds: 30 * DAY });
    const certificate = `${own.certificate}\n${between.certificate}`;
    const world = withCertificate(JSON.stringify({ ...own, certificate }));
    await world.hours(17);
    expect(world.seen(CLIENT)).toMatchObject({
      state: "expiring",
      expiresAt: new Date("2026-01-02T00:00:00Z"),
    });
  });

  it.each([
    ["is none", { certificate: "planted", privateKey: "planted" }, /a certificate in PEM/],
    ["has no key", { certificate: root.certificate }, /must hold JSON/],
    [
      "is broken",
      { certificate: root.certificate.replace(/\n.{8}/, "\nplanted0"), privateKey: "planted" },
      /a certificate in PEM/,
    ],
  ])("can't be seen where it %s", async (_what, held, why) => {
    const world = withCertificate(JSON.stringify(held));
    await world.hours(0.1);
    expect(world.seen(CLIENT)).toMatchObject({ state: "unseen", why: expect.stringMatching(why) });
    expect(world.written()).not.toContain("planted");
  });
});

const OR_ROTATE = ", or have it rotated: add it to rotate.of";
const IS_UNKNOWN = /^the server does not know the .* in secret/;

/** Each lives for a day. */
it.each([
  {
    ...{ name: NOMAD, kind: "nomad-token", what: `token in secret ${NOMAD_SECRET}` },
    ...{ fix: OR_ROTATE, death: IS_UNKNOWN },
    make: () => withToken(),
  },
  {
    ...{ name: SECRET_ID, kind: "vault-secret-id", what: `secret id in secret ${VAULT_SECRET}` },
    ...{ fix: OR_ROTATE, death: IS_UNKNOWN },
    make: () => {
      const { world, secretId } = byAppRole(DAY);
      return { world, first: secretId };
    },
  },
  {
    ...{ name: JWT, kind: "jwt", what: "JWT in secret jwt" },
    ...{ fix: "", death: /expired at 2026-01-02 00:00:00 UTC: put a new one/ },
    make: () => {
      const iat = from.getTime() / 1_000;
      const token = jwtOf({ iat, exp: iat + DAY });
      return { world: byJwt(JSON.stringify({ token })), first: "planted" };
    },
  },
  {
    ...{
      name: CLIENT,
      kind: "client-certificate",
      what: "client certificate in secret certificate",
    },
    ...{ fix: OR_ROTATE, death: /expired at 2026-01-02 00:00:00 UTC: put a new one/ },
    make: async () => {
      const one = await issueBy(root, NAMES, { from, seconds: DAY });
      return { world: withCertificate(JSON.stringify(one)), first: "PRIVATE KEY" };
    },
  },
])(
  "$name is reported when less than a third of its lifetime is left, and when it has expired",
  async (row) => {
    const { name, kind, what, fix, death, make } = row;
    const { world, first } = await make();
    await world.hours(15.9);
    expect(world.seen(name)).toMatchObject({ kind, state: "lives" });
    expect(world.told(name)).toBeUndefined();
    await world.hours(0.2);
    const end = "2026-01-02 00:00:00 UTC";
    const why = `the ${what} (${name}) expires at ${end}, and nothing rotates it: put a new one into the secret${fix}`;
    expect(world.told(name)).toBe(why);
    const life = { createdAt: from, expiresAt: new Date(end) };
    expect(world.seen(name)).toMatchObject({ state: "expiring", why, ...life });
    expect(world.metric(METRICS.rotationExpiring)).toBe(world.world.told().length);
    await world.hours(8);
    expect(world.told(name)).toMatch(death);
    expect(world.seen(name)).toMatchObject({ state: "dead" });
    expect(world.metric(METRICS.rotationUnwatched)).toBe(0);
    expect(world.written()).not.toContain(first);
  },
);

/** A cluster whose credentials are looked at every five minutes, in virtual time. */
class Watching {
  readonly clock = new VirtualClock();
  readonly aws = new AwsModel({ clock: this.clock });
  readonly nomad = new NomadModel(this.clock);
  readonly consul = new ConsulModel(this.clock);
  readonly vault = new VaultModel(this.clock);
  readonly world: RotationWorld;
  readonly #roleId: string;

  /** @param sections of the configuration; with no `rotate`, nothing is rotated. Tokens of Nomad may be. */
  constructor(sections: Partial<ConfigInput>) {
    const { aws } = this;
    const { login, credentials } = setUpForDrover(this.vault);
    this.#roleId = credentials.roleId;
    const config = testConfig({ rotate: {}, ...sections });
    const secrets = inProcessClients(aws)(SecretsManagerClient);
    const access = {
      clock: this.clock,
      text: (secret: string) => fetchText(secrets, secret),
      servers: {
        nomad: async () => modelNomadSession(this.nomad, "none"),
        consul: async () => modelConsulSession(this.consul, "none"),
        vault: async () => modelVaultSession(this.vault, login),
      },
    };
    const watched = [
      ...watchedIn(config).map((each) => createWatched(each, access)),
      ...trustedCas(config).map(watchCa),
    ];
    const kindOf = (rotation: Rotation) => {
      if (rotation.kind !== "nomad-token") throw new Error("only tokens of Nomad are rotated here");
      const session = modelNomadSession(this.nomad);
      return nomadTokenKind({ session, rotation, deployment: "test", clock: this.clock });
    };
    this.world = createRotationWorld({ aws, kindOf });
    const rotations = config.rotate?.of ?? [];
    startRotating(this.world, { rotations, watched });
  }

  /** What Drover logs in to Vault with, for so long. @param ttlSeconds 0: it never ends. */
  newLogin(ttlSeconds: number) {
    const { secretId, accessor } = this.vault.addSecretId("drover", { ttlSeconds });
    return { text: JSON.stringify({ roleId: this.#roleId, secretId }), secretId, accessor };
  }

  /** Lets time pass. */
  async hours(hours: number): Promise<void> {
    await this.clock.advance(hours * 3_600);
  }

  /** What was told last of a credential; undefined when nothing was. */
  told(name: string): string | undefined {
    return this.world.told().findLast((each) => each.name === name)?.why;
  }

  /** What the latest look has written down of a credential. */
  seen(name: string): WatchItem["credentials"][number] | undefined {
    return this.world.watch.latest()?.credentials.find((each) => each.name === name);
  }

  metric(name: MetricName): number {
    return this.world.counted.get(name) ?? 0;
  }

  /** Everything that Drover has written or told. */
  written(): string {
    const { watch, journal, queue, deadLetters } = this.world;
    const parts = [watch.latest(), journal.all(), queue.bodies(), deadLetters.bodies()];
    return JSON.stringify([...parts, this.world.told()]);
  }
}
