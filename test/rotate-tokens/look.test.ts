import { expect, it } from "vitest";
import { Rotate } from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type {
  Kind,
  Rotator,
  SecretVersions,
  Value,
  Watched,
} from "../../lambdas/rotate-tokens/ports.ts";
import { withPassCache } from "../../lambdas/rotate-tokens/step.ts";
import { runScheduledCheck } from "../../lambdas/rotate-tokens/watch.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";
import { createRotationWorld } from "../helpers/rotation-world.ts";

const COUNT = 200;
const BEGUN_AT = new Date("2026-01-01T00:00:00Z").getTime();

/** Many rotations of a server that lets everybody wait for five seconds, and then does not answer. */
function hanging() {
  const aws = new AwsModel({ clock: new VirtualClock() });
  const asked: string[] = [];
  let now = BEGUN_AT;
  const identify = async ({ token = "" }) => {
    asked.push(token);
    // Ten are asked at the same time.
    now += 500;
    throw new PortError("vault", "unavailable", "no answer within 5 s");
  };
  const kind = { identify } as Partial<Kind> as Kind;
  const { ports, journal, watch, counted, told } = createRotationWorld({ aws, kindOf: () => kind });
  const names = Array.from({ length: COUNT }, (_, n) => `token-${n}`);
  for (const name of names) aws.secrets.create(name, name);
  const settings = { kind: "vault-token", role: "nomad" };
  const { of: rotations } = Rotate.parse({
    of: names.map((name) => ({ ...settings, name, secret: name })),
  });
  const seconds: number[] = [];
  const metrics = { ...ports.metrics, seconds: (_: string, value: number) => seconds.push(value) };
  const clock = { now: () => new Date(now) };
  const rotator: Rotator = { rotations, ports: { ...ports, metrics, clock } };
  return { rotator, asked, seconds, journal, written: () => watch.latest(), counted, told };
}

it("a look at many comes to its end though their server hangs, and says what it could not see", async () => {
  const { rotator, asked, seconds, journal, counted } = hanging();
  await runScheduledCheck(rotator);
  expect(asked.length).toBeLessThan(COUNT / 2);
  expect(seconds).toEqual([expect.closeTo(18, -1)]);
  expect(counted.get(METRICS.rotationUnwatched)).toBe(1);
  const texts = journal.all().map(({ text }) => text);
  expect(texts).toHaveLength(COUNT);
  expect(texts).toContain("can't check the rotation's status: no answer within 5 s");
  expect(texts).toContain("can't check the rotation's status: the scheduled check ran out of time");
});

it("the next looks begin with those that were not looked at for the longest", async () => {
  const { rotator, asked } = hanging();
  while (asked.length < COUNT) await runScheduledCheck(rotator);
  expect(new Set(asked.slice(0, COUNT)).size).toBe(COUNT);
});

/** What nobody rotates. */
function watchedOne(name: string, look: Watched["look"]): Watched {
  return { name, kind: "jwt", what: `the JWT of ${name}`, fix: "put a new one", look };
}
const away = async () => {
  throw new PortError("nomad", "unavailable", "no answer within 5 s");
};

it("what nobody rotates has its time, however long the rotations take; a look that is half blind counts once", async () => {
  const { rotator, counted, written } = hanging();
  const ended = async () => ({ expiresAt: new Date(BEGUN_AT) });
  const watched = [watchedOne("a", away), watchedOne("b", ended), watchedOne("c", away)];
  await runScheduledCheck({ ...rotator, watched });
  expect(counted.get(METRICS.rotationUnwatched)).toBe(1);
  expect(written()?.credentials.map(({ name, state }) => [name, state])).toEqual([
    ["a", "unseen"],
    ["b", "dead"],
    ["c", "unseen"],
  ]);
});

it("a bug in one credential's check is thrown after all checks have run, and its message is not stored", async () => {
  const { rotator, seconds, written } = hanging();
  const broken = async () => {
    throw new TypeError("planted");
  };
  const watched = [watchedOne("a", broken), watchedOne("b", async () => ({}))];
  await expect(runScheduledCheck({ rotations: [], watched, ports: rotator.ports })).rejects.toThrow(
    "TypeError: planted",
  );
  expect(seconds).toHaveLength(1);
  expect(written()?.credentials).toMatchObject([
    { state: "unseen", why: expect.stringMatching(/a bug in Drover/) },
    { state: "lives" },
  ]);
  expect(JSON.stringify(written())).not.toContain("planted");
});

it("a check whose result can't be stored counts as unwatched, and still reports an expired credential", async () => {
  const { rotator, counted, told } = hanging();
  const watch = {
    ...rotator.ports.watch,
    put: async () => {
      throw new PortError("dynamodb", "unavailable", "no table");
    },
  };
  const watched = [watchedOne("a", async () => undefined)];
  await runScheduledCheck({ rotations: [], watched, ports: { ...rotator.ports, watch } });
  expect(counted.get(METRICS.rotationUnwatched)).toBe(1);
  expect(told()).toMatchObject([
    { name: "a", outcome: "expired", why: "the server does not know the JWT of a: put a new one" },
  ]);
});

const SECRET = "nomad/vault-token";
const OLD = { token: "s.old" };
const NEW = { token: "s.new" };

/** A secret, and what is asked of it. */
class OneSecret implements SecretVersions {
  readonly asked: string[] = [];
  readonly values = new Map<string, Value>([["old", OLD]]);
  current = "old";
  pending: string | undefined;
  /** The answer to the next change gets lost: it is made all the same. */
  losesAnswer = false;

  async versions() {
    this.asked.push("versions");
    return { current: this.current, pending: this.pending };
  }
  async value(_secret: string, version: string) {
    this.asked.push(`value ${version}`);
    return this.values.get(version);
  }
  async putNothing() {
    this.current = "nothing";
    this.values.set("nothing", {});
    this.#answer();
  }
  async putPending(_secret: string, version: string, value: Value) {
    this.pending = version;
    this.values.set(version, value);
    this.#answer();
  }
  async promote(_secret: string, version: string) {
    this.current = version;
    this.pending = undefined;
    this.#answer();
  }
  async dropPending() {
    this.pending = undefined;
    this.#answer();
  }
  #answer(): void {
    if (this.losesAnswer) throw new Error("no answer");
  }
}

it("asks once for what can't have changed", async () => {
  const secret = new OneSecret();
  const once = withPassCache(secret);
  for (const _time of ["first", "second"]) {
    expect(await once.versions(SECRET)).toEqual({ current: "old", pending: undefined });
    expect(await once.value(SECRET, "old")).toBe(OLD);
  }
  await once.putPending(SECRET, "new", NEW);
  expect(await once.value(SECRET, "new")).toBe(NEW);
  expect(secret.asked).toEqual(["versions", "value old"]);
});

it("asks again for a value that was not there", async () => {
  const secret = new OneSecret();
  const once = withPassCache(secret);
  expect(await once.value(SECRET, "new")).toBeUndefined();
  secret.values.set("new", NEW);
  expect(await once.value(SECRET, "new")).toBe(NEW);
});

it.each(["putNothing", "putPending", "promote", "dropPending"] as const)(
  "asks again which version is what after %s, also when its answer got lost",
  async (change) => {
    const secret = new OneSecret();
    const once = withPassCache(secret);
    const act = () => once[change](SECRET, "new", NEW);
    await once.versions(SECRET);
    await act();
    expect(await once.versions(SECRET)).toEqual({
      current: secret.current,
      pending: secret.pending,
    });
    secret.losesAnswer = true;
    secret.current = "old";
    await expect(act()).rejects.toThrow("no answer");
    expect(await once.versions(SECRET)).toEqual({
      current: secret.current,
      pending: secret.pending,
    });
    expect(secret.asked).toEqual(["versions", "versions", "versions"]);
  },
);

it("takes no value for stored whose storing failed", async () => {
  const secret = new OneSecret();
  const once = withPassCache(secret);
  secret.losesAnswer = true;
  await expect(once.putPending(SECRET, "new", NEW)).rejects.toThrow("no answer");
  secret.values.delete("new");
  expect(await once.value(SECRET, "new")).toBeUndefined();
});
