import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { RotationName } from "../../core/contracts/config/rotation.ts";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import {
  RotationItem,
  type RotationLine,
  type WatchItem,
} from "../../core/contracts/stored/rotation-item.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import type { BusEvent } from "../../local/aws/event-bridge.ts";
import { rotationRow } from "../../views/rotations.ts";
import { type CliWorld, startCliWorld } from "../helpers/cli.ts";
import { drover, rowsOf } from "./in-process.ts";

/** What a command prints, errors too. */
async function printed(...run: Parameters<typeof drover>): Promise<string> {
  const { stdout, stderr } = await drover(...run);
  return (stdout + stderr).trim();
}

describe("rotations in the table", () => {
  const BUS = "drover-test";
  const TOKEN = RotationName.parse("nomad-token");
  const BUSY = RotationName.parse("consul-token");
  const ID = "10000000-0000-4000-8000-000000000001";

  let world: CliWorld;
  let onBus: BusEvent[];

  beforeAll(async () => {
    world = await startCliWorld();
    world.cluster.aws.eventBridge.createBus(BUS);
    world.cluster.aws.eventBridge.onEvent((event, bus) => {
      if (bus === BUS) onBus.push(event);
    });
    const plan = { everySeconds: 2_592_000, startedBy: "schedule" };
    const attempt = { id: ID, startedAt: "2026-01-01T00:00:00.000Z", by: "operator", mints: 1 };
    const waiting = {
      step: "grace",
      since: "2026-01-01T00:00:00.000Z",
      why: "the one before lives",
    };
    for (const record of [
      { name: TOKEN, kind: "vault-token", version: 0, plan },
      { name: BUSY, kind: "consul-token", version: 0, plan, attempt, waiting },
    ]) {
      await world.rotations.put(RotationItem.parse(record));
    }
    await write(TOKEN, "mint", "did", "made a new one, accessor-2");
  });
  afterAll(() => world.stop());

  beforeEach(() => {
    onBus = [];
  });

  async function write(
    rotation: RotationName,
    step: string,
    kind: RotationLine["kind"],
    text: string,
    code?: string,
  ): Promise<void> {
    await world.rotationJournal.write([{ rotation, at: new Date(), step, kind, text, code }]);
  }

  const run = (...command: Parameters<typeof drover>[0]) =>
    printed(command, { ...world.environment, DROVER_BUS: BUS });

  describe("drover rotations", () => {
    it("lists them by name, with what each waits for", async () => {
      const lines = rowsOf(await run("rotations"));
      const rows = lines.filter((each) => each.includes("-token"));
      expect(rows).toEqual([
        "│ consul-token │ consul-token │ - │ in progress │ grace period │ the one before lives │",
        "│ nomad-token │ vault-token │ - │ due │ unknown │ - │",
      ]);
    });

    it("prints the records as JSON", async () => {
      const records = JSON.parse(await run("rotations", "--json"));
      expect(records).toMatchObject([
        { name: BUSY, attempt: { id: ID }, version: 1 },
        { name: TOKEN, plan: { startedBy: "schedule" } },
      ]);
    });
  });

  describe("drover rotate", () => {
    it("asks rotate-tokens for it on Drover's bus", async () => {
      const text = await run("rotate", TOKEN);
      expect(text).toBe(
        "requested a rotation of nomad-token\ndrover history nomad-token --follow shows what happens",
      );
      expect(onBus).toHaveLength(1);
      expect(parseMessage(JSON.stringify(onBus[0]))).toMatchObject({
        kind: "rotation-request",
        event: { detail: { name: TOKEN, dryRun: false } },
      });
    });

    it("--dry-run sends its request although the rotation is in progress", async () => {
      const [line = ""] = (await run("rotate", BUSY, "--dry-run", "--json")).split("\n");
      expect(JSON.parse(line)).toMatchObject({ bus: BUS, rotation: BUSY, dryRun: true });
      expect(onBus).toMatchObject([{ detail: { name: BUSY, dryRun: true } }]);
    });

    it("follows what is written after it asked, to its end", async () => {
      const following = run("rotate", TOKEN, "--follow");
      await expect.poll(() => onBus).toHaveLength(1);
      await write(
        TOKEN,
        "revoke-old",
        "saw",
        "finished, rotated: accessor-2 is in use",
        "finished",
      );
      const text = await following;
      expect(text).toContain("revoke-old");
      expect(text).toContain("  finished, rotated: accessor-2 is in use");
      expect(text).not.toContain("made a new one");
    });

    it("ends when the request is not followed", async () => {
      const following = run("rotate", TOKEN, "--follow");
      await expect.poll(() => onBus).toHaveLength(1);
      await write(TOKEN, "start", "saw", "not rotated again: the mode is pause");
      expect(await following).toContain("drover: not rotated again: the mode is pause");
    });

    it("--follow ends after the lines of a dry run", async () => {
      const following = run("rotate", BUSY, "--dry-run", "--follow");
      await expect.poll(() => onBus).toHaveLength(1);
      await write(BUSY, "rehearse", "would", "would have made a new one");
      expect(await following).toContain("? would have made a new one");
    });

    it("fails with a dry run that finds why the rotation would", async () => {
      const following = run("rotate", BUSY, "--dry-run", "--follow");
      await expect.poll(() => onBus).toHaveLength(1);
      await write(BUSY, "rehearse", "saw", "it would fail", "verdict-blocked");
      expect(await following).toContain("drover: it would fail");
    });

    it.each([
      [
        "nobody-knows",
        /^drover: there is no rotation nobody-knows, only: consul-token, nomad-token\..*$/,
      ],
      [
        BUSY,
        /^drover: consul-token: a rotation has been in progress since 2026-01-01 00:00:00 UTC \(drover history/,
      ],
    ])("puts nothing for %s, and says why", async (name, reason) => {
      expect(await run("rotate", name)).toMatch(reason);
      expect(onBus).toEqual([]);
    });
  });

  describe("drover policies", () => {
    it("prints those of one system, each under its name", async () => {
      const text = await run("policies", "vault");
      expect(text).toContain('path "auth/token/lookup-accessor"');
      expect(text.match(/^# --- .* ---$/gm)).toEqual(
        expect.arrayContaining(["# --- vault-drover ---", "# --- vault-rotate ---"]),
      );
    });

    it("prints those of people only by their names", async () => {
      expect(await run("policies")).not.toMatch(/path "\*"|TEAM/);
      expect(await run("policies", "vault")).not.toContain('path "*"');
      expect(await run("policies", "vault-administrator")).toContain('path "*"');
    });

    it("prints a single one as it is, to be piped on", async () => {
      const text = await run("policies", "vault-rotate");
      expect(text).not.toContain("---");
      expect(text).toContain('path "sys/rotate"');
    });
  });

  it("drover history shows a rotation's journal", async () => {
    expect(await run("history", TOKEN)).toMatch(/mint +\* made a new one, accessor-2/);
  });

  it("drover history shows the journal of the cluster's first start", async () => {
    const line = {
      step: "set up Nomad",
      kind: "did",
      text: "created Nomad policy drover",
    } as const;
    await world.firstStartJournal.write([{ ...line, at: new Date() }]);
    expect(await run("history", "first-start")).toMatch(/set up Nomad +\* created Nomad policy/);
  });
});

describe("what is watched", () => {
  let world: CliWorld;

  beforeAll(async () => {
    world = await startCliWorld();
  });
  afterAll(() => world.stop());

  const run = (...args: readonly string[]) => printed(["rotations", ...args], world.environment);

  it("without a look, Drover rotates and monitors no credentials", async () => {
    expect(await run()).toBe("Drover rotates and monitors no credentials");
    expect(await run("--json")).toBe("[]");
  });

  describe("what drover rotations says of what is watched", () => {
    const now = Date.now();
    const ago = (seconds: number) => new Date(now - seconds * 1_000);
    const why = "the JWT in secret jwt (vault.login.jwtSecret) has run out: put a new one into it";
    const credentials: WatchItem["credentials"] = [
      {
        name: "nomad.tokenSecret",
        kind: "nomad-token",
        secret: "drover/nomad-token",
        state: "lives",
        createdAt: ago(30 * 86_400),
        expiresAt: ago(-86_400),
      },
      { name: "vault.login.jwtSecret", kind: "jwt", secret: "jwt", state: "dead", why },
      { name: "consul.tokenSecret", kind: "consul-token", state: "lives" },
    ];

    /** The rows of what is not rotated, as they are after a look. */
    async function rows(lookedAt: Date): Promise<string[]> {
      await world.watch.put({ lookedAt, credentials });
      const text = await run();
      const cells = rowsOf(text).map((line) => line.split("│").map((cell) => cell.trim()));
      return cells.filter((row) => row.includes("not rotated")).map((row) => row.join("|"));
    }

    it("lists it as not rotated, with its age, state and end, or what is wrong", async () => {
      expect(await rows(ago(60))).toEqual([
        `|nomad.tokenSecret|nomad-token|30 d|not rotated|lives|expires ${formatTime(ago(-86_400))}|`,
        expect.stringMatching(
          /^\|vault.login.jwtSecret\|jwt\|-\|not rotated\|dead\|the JWT in secret jwt/,
        ),
        "|consul.tokenSecret|consul-token|-|not rotated|lives|-|",
      ]);
    });

    it("says how old it is when nobody looks any more", async () => {
      expect((await rows(ago(30 * 86_400))).map((row) => row.split("|")[5])).toEqual([
        "lives, 30 d ago",
        "dead, 30 d ago",
        "lives, 30 d ago",
      ]);
    });

    it("prints it as JSON behind the rotations", async () => {
      await world.watch.put({ lookedAt: ago(0), credentials });
      const listed = JSON.parse(await run("--json"));
      expect(listed).toMatchObject([
        { name: "nomad.tokenSecret", secret: "drover/nomad-token", rotated: false },
        { state: "dead", why, rotated: false },
        { name: "consul.tokenSecret", rotated: false },
      ]);
    });
  });
});

const NOW = new Date("2026-01-31T00:00:00Z");
const ID = "10000000-0000-4000-8000-000000000001";
const DAY = 86_400;

function row(change: object) {
  const name = "nomad-token";
  const record = RotationItem.parse({ name, kind: "vault-token", version: 1, ...change });
  const { kind, age, next, state, waitsFor } = rotationRow(record, NOW);
  return { kind, age, next, state, waitsFor };
}

const current = { version: "v1", accessor: "a1", createdAt: "2026-01-11T00:00:00.000Z" };
const plan = { everySeconds: 30 * DAY, startedBy: "schedule" };
const attempt = { id: ID, startedAt: "2026-01-31T00:00:00.000Z", by: "schedule", mints: 1 };
const waiting = { step: "verify-use", since: "2026-01-31T00:00:00.000Z", why: "nobody has" };
const last = { attempt: ID, at: "2026-01-26T00:00:00.000Z", outcome: "rotated", why: "it is" };

it.each([
  ["nothing yet", {}, { age: "-", next: "-", state: "unknown", waitsFor: "-" }],
  [
    "what was found and never rotated",
    { current, plan },
    { age: "20 d", next: "in 10 d", state: "never rotated", waitsFor: "-" },
  ],
  [
    "what Secrets Manager starts",
    { current, plan: { ...plan, startedBy: "secrets-manager" } },
    { next: "in 10 d, by Secrets Manager" },
  ],
  ["what is due", { current, plan: { ...plan, everySeconds: 20 * DAY } }, { next: "due" }],
  ["what is of unknown age", { plan }, { age: "-", next: "due" }],
  [
    "what holds nothing",
    {
      plan: { ...plan, startedBy: "secrets-manager" },
      nothingSince: "2026-01-30T00:00:00.000Z",
    },
    { age: "-", next: "due", state: "empty", waitsFor: "waits for its first value" },
  ],
  [
    "what holds nothing, since the first value did not work",
    {
      plan,
      nothingSince: "2026-01-30T00:00:00.000Z",
      last: { ...last, outcome: "taken-back", why: "it does not work" },
    },
    { state: "empty", waitsFor: "it does not work" },
  ],
  [
    "what was rotated",
    { current, plan, last, rotatedAt: "2026-01-30T23:59:00.000Z" },
    { age: "60 s", next: "in 30 d", state: "rotated", waitsFor: "-" },
  ],
  [
    "what ends",
    { current: { ...current, expiresAt: "2026-02-01T00:00:00.000Z" }, plan },
    { state: "never rotated", waitsFor: "expires 2026-02-01 00:00:00 UTC" },
  ],
  [
    "what has ended",
    { current: { ...current, expiresAt: "2026-01-30T00:00:00.000Z" }, plan, last },
    { state: "expired" },
  ],
  [
    "what is under way",
    { current, plan, attempt, waiting },
    { next: "in progress", state: "awaiting consumers", waitsFor: "nobody has" },
  ],
  [
    "what fails",
    { attempt, waiting: { ...waiting, step: "mint", why: "Vault is sealed" } },
    { state: "failing", waitsFor: "Vault is sealed" },
  ],
  ["what has just begun", { attempt }, { state: "starting", waitsFor: "-" }],
  [
    "what is taken back",
    {
      current,
      attempt: { ...attempt, takenBack: { at: "2026-01-31T00:00:00.000Z", why: "i-1 can't" } },
      waiting: { ...waiting, step: "revoke-new" },
    },
    { state: "rolling back: revoking", waitsFor: "i-1 can't" },
  ],
  [
    "what was taken back",
    { current, plan, last: { ...last, outcome: "taken-back", why: "i-1 could not" } },
    { state: "taken-back", waitsFor: "i-1 could not" },
  ],
])("%s", (_, change, expected) => {
  expect(row(change)).toMatchObject({ kind: "vault-token", ...expected });
});
