import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { RotationName } from "../../core/contracts/config/rotation.ts";
import { VirtualClock } from "../../local/clock.ts";
import { assertAllWell, Narrator, type Subject } from "../../local/demo/narrator.ts";
import { accessorsOf, troublesOf } from "../../local/demo/rotate.ts";
import { instance, openStage } from "../../local/demo/stage.ts";
import { JOIN_MOMENTS, join, launch } from "../../local/demo/stories.ts";
import { watch } from "../../local/demo/watch.ts";
import type { LocalStack } from "../../local/stack/stack.ts";
import { VaultModel } from "../../local/vault/model.ts";
import { isOver } from "../../views/sources/journals.ts";
import type { CliRun } from "../helpers/cli.ts";
import { until } from "../helpers/wait.ts";
import { fastDemo } from "./fast-demo.ts";

describe("drover demo", () => {
  let timeline: CliRun;
  let json: CliRun;
  let rotation: CliRun;

  beforeAll(async () => {
    const play = vi.spyOn(join, "play");
    timeline = await fastDemo("--verbose");
    // The same ending is printed the other way.
    play.mockReturnValue(play.mock.results[0].value);
    json = await fastDemo("--json");
    play.mockRestore();
    rotation = await fastDemo("--story", "rotate", "--verbose");
  });

  it("shows an instance's life from its launch to nothing left, in order", () => {
    expect(timeline.stderr).toBe("");
    expect(timeline.code).toBe(0);
    const order = [
      "Auto Scaling          launches i-",
      "it waits at hook drover-launch",
      "Consul                made an ACL token",
      "Vault                 made a secret id",
      "Drover              * created the credentials of the instance",
      "the instance          drover: introduced as",
      "Vault                 the instance opened the wrapping",
      "Consul                serfHealth: Agent alive and reachable",
      "Nomad                 its node is ready and ineligible",
      "Drover              * made the node eligible",
      "Drover              * completed hook drover-launch with CONTINUE",
      "finished, joined",
      "orders.g[3] is running",
      "it waits at drover-terminate",
      "Drover              * marked the node ineligible",
      "orders.g[3] is complete",
      "Drover              * completed hook drover-terminate with CONTINUE",
      // With an agent that still seems alive, Drover would watch the catalog for 75 s, in which nothing is printed.
      "Consul                serfHealth: Agent not live",
      "is terminated",
      "finished, drained",
      "No task was killed",
    ];
    expectInOrder(timeline.stdout, order);
  });

  it.each([
    "Consul                it is no longer in the catalog",
    "Consul                its ACL token is deleted",
    "Vault                 its token is revoked",
    "Parameter Store       the introduction is deleted",
    "Nomad                 its node is purged",
  ])("shows that %s", (text) => expect(timeline.stdout).toContain(text));

  it("measures both halves", () => {
    expect(json.stderr).toBe("");
    expect(json.code).toBe(0);
    const { seconds } = JSON.parse(json.stdout);
    for (const each of Object.values({ ...seconds.launch, ...seconds.terminate })) {
      expect(each).toBeGreaterThanOrEqual(0);
    }
    expect(Object.keys(seconds.launch)).toContain("launch event to in service");
    expect(Object.keys(seconds.terminate)).toContain("last task stopped to shutting down");
  });

  it("shows a token rotated under its consumer, in order", () => {
    expect(rotation.stderr).toBe("");
    expect(rotation.code).toBe(0);
    expectInOrder(rotation.stdout, [
      "the consumer          reads ",
      "the demo              asks for nomad-vault-token to be rotated",
      "by role nomad-server, an orphan",
      "is AWSPENDING",
      "Drover              * created a new credential",
      "Drover                the new credential works",
      "is AWSCURRENT",
      "the consumer          reads ",
      "Drover                the consumer uses the new credential",
      "Drover                waits: the old credential stays valid until",
      "Drover              * revoked",
      "Vault                 answers 403 to the old token",
      "was never refused",
    ]);
    const [, calls] = /made (\d+) calls/.exec(rotation.stdout) ?? [];
    expect(Number(calls)).toBeGreaterThan(20);
    expect(rotation.stdout).not.toMatch(/\bs\.\w{20}/);
  });
});

function expectInOrder(text: string, order: readonly string[]): void {
  let from = 0;
  for (const each of order) {
    const place = text.indexOf(each, from);
    expect(place, each).toBeGreaterThanOrEqual(from);
    from = place + each.length;
  }
}

function createNarrator() {
  const printed: string[] = [];
  const narrator = new Narrator({
    print: (line) => void printed.push(typeof line === "string" ? line : line.text),
    openJournal: () => async () => [],
  });
  return { narrator, printed };
}

describe("its judgement", () => {
  let stack: LocalStack;
  let subject: Subject;

  beforeAll(async () => {
    stack = await openStage(join.stage);
    const id = launch(stack.cluster);
    subject = watch(stack.cluster, { id, expected: JOIN_MOMENTS }, createNarrator().narrator);
    await until(() => subject.has("in service"));
  });
  afterAll(() => stack.stop());

  it("names what is left of an instance and where, and what never happened", () => {
    const { id } = subject.input;
    expect(() => assertAllWell([subject])).toThrow(
      `${id}: left behind: its report in Parameter Store, its introduction in Parameter Store, ` +
        "its ACL token in Consul, its token in Vault, its catalog entry in Consul, its node in Nomad; " +
        `${id}: this never happened: terminate event, ineligible, being drained, last task stopped, ` +
        "shutting down, terminated, out of Consul's catalog, Consul token deleted, Nomad node purged, " +
        "Vault token revoked, introduction deleted",
    );
  });

  it("names the tasks that were killed, and only those where an instance stays", () => {
    const id = instance(0);
    const staying = { id, expected: [], ends: false };
    const judge = () => assertAllWell([watch(stack.cluster, staying, createNarrator().narrator)]);
    expect(judge).not.toThrow();
    const allocations = stack.cluster.running(id).slice(0, 1);
    stack.cluster.killed.push({ instanceId: id, at: new Date(), allocations });
    expect(judge).toThrow(/^i-\w+: ended while these tasks ran: \w+\.g\[\d\]$/);
  });

  it("prints no secret in the narration", () => {
    const { aws, consul, vault, nomad } = stack.cluster;
    const secrets = [
      ...consul.tokens().map(({ secretId }) => secretId),
      ...vault.liveTokens().map(({ id }) => id),
      ...vault.secretIds().map(({ secretId }) => secretId),
      ...aws.parameters.list().flatMap(({ value }) => JSON.stringify(value).match(/[\w.-]{20,}/g)),
      nomad.managementToken,
    ].filter((secret) => typeof secret === "string");
    const told = subject.lines.map(({ text }) => text).join("\n");
    expect(told).toContain("introduced as");
    expect(secrets.length).toBeGreaterThan(8);
    for (const secret of secrets) {
      if (secret !== subject.input.id) expect(told).not.toContain(secret);
    }
  });
});

const WELL = { refusals: [], old: "old", living: ["new"], recorded: ["new"] };

describe("the demo's judgement on a rotation", () => {
  it.each([
    ["nothing", {}, []],
    [
      "a consumer that was refused",
      { refusals: ["GET secret/data/nomad was answered 403"] },
      ["the consumer was refused: GET secret/data/nomad was answered 403"],
    ],
    ["an old token that lives", { living: ["new", "old"] }, ["the old token still lives: old"]],
    [
      "a token that no record knows",
      { living: ["new", "lost"] },
      ["these live and are not in the record: lost"],
    ],
    ["a record of a dead one", { living: [] }, ["these are in the record and dead: new"]],
  ])("finds %s", (_what, change, troubles) => {
    expect(troublesOf({ ...WELL, ...change })).toEqual(troubles);
  });

  it("counts every token but those of logins", () => {
    const vault = new VaultModel(new VirtualClock());
    vault.createToken({ policies: [], path: "auth/approle/login" });
    const token = vault.createToken({ policies: [], path: "auth/token/create/nomad-server" });
    const [root, made] = [vault.rootToken, token].map((id) => vault.tokens.find(id)?.accessor);
    expect(accessorsOf(vault.liveTokens())).toEqual([root, made]);
  });

  it("reads from Drover's journal the steps that no other source reports", () => {
    const subject = createNarrator().narrator.follow({
      id: RotationName.parse("nomad-vault-token"),
      expected: ["new one tested", "new one seen in use", "grace period", "old one revoked"],
      troubles: () => ["the consumer was refused"],
    });
    subject.tell("Drover", "waits: the new credential works not");
    expect(() => assertAllWell([subject])).toThrow(
      "nomad-vault-token: the consumer was refused; nomad-vault-token: this never happened: " +
        "new one tested, new one seen in use, grace period, old one revoked",
    );
    subject.tell("Drover", "the new credential works");
    subject.tell(
      "Drover",
      "the consumer uses the new credential: renewed at 2026-01-01T00:00:00.000Z",
    );
    subject.tell("Drover", "waits: the old credential stays valid until 2026-01-01T01:00:00.000Z");
    subject.tell("Drover", "revoked old");
    expect(subject.problems()).toEqual(["nomad-vault-token: the consumer was refused"]);
  });
});

const at = (seconds: number) => new Date(Date.UTC(2026, 0) + seconds * 1_000);

function setUp() {
  const { narrator, printed } = createNarrator();
  const subject = narrator.follow({ id: instance(0), expected: [], troubles: () => [] });
  const add = (seconds: number, text: string) => subject.tell("Nomad", text, at(seconds));
  return { narrator, add, printed };
}

it("prints lines in the order of their timestamps, not of their arrival", () => {
  const { narrator, add, printed } = setUp();
  add(2, "second");
  add(1, "first");
  add(2, "second, too");
  narrator.printSettled(at(10));
  expect(printed).toEqual(["first", "second", "second, too"]);
});

it("holds back what something may still come before", () => {
  const { narrator, add, printed } = setUp();
  add(1, "settled");
  add(2, "fresh");
  narrator.printSettled(at(2.1));
  expect(printed).toEqual(["settled"]);
  add(1.9, "late");
  narrator.printSettled(at(3));
  expect(printed).toEqual(["settled", "late", "fresh"]);
});

it("prints all there is before a chapter", () => {
  const { narrator, add, printed } = setUp();
  add(5, "just now");
  narrator.chapter("the next part");
  expect(printed).toEqual(["just now", "the next part"]);
});

const lines = (...codes: (string | undefined)[]) => codes.map((code) => ({ code }));

it("following ends with the line that says the work is finished", () => {
  expect(isOver(lines(undefined, "finished"))).toBe(true);
  expect(isOver(lines(undefined))).toBe(false);
  expect(isOver([])).toBe(false);
});

it("following a journal continues when a new operation starts on the instance", () => {
  expect(isOver(lines("finished", undefined))).toBe(false);
  expect(isOver(lines("finished", undefined, "finished"))).toBe(true);
});
