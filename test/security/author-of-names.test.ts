import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { RotationName } from "../../core/contracts/config/rotation.ts";
import { quote } from "../../core/contracts/util/text.ts";
import { drover } from "../cli/in-process.ts";
import { type CliWorld, record, startCliWorld } from "../helpers/cli.ts";
import { Scenario } from "../helpers/scenario.ts";

/**
 * Somebody who may choose names and messages that operators read: of jobs, nodes and checks, or the output of a
 * machine. Codes in them want to change what the operator's terminal shows, or do.
 */

/** Clears the screen, sets the title, writes backwards, and the one-character form of an escape code. */
const CODES = "\u001b[2J\u001b]0;title\u0007\u202e\u009b31m";
const HOSTILE = /[^\P{C}\n\t]/u;

const JOB = `web${CODES}`;

it("An escape code in a job's name does not get into the journal, the record or the outcome", async () => {
  const world = await Scenario.atWork({}, { id: JOB, count: 3, stopTakesSeconds: 30 });
  await world.scaleInAndBegin();
  const waiting = JSON.stringify(await world.record());
  await world.finished();
  const history = (await world.history()).join("\n");
  expect(history).toContain("web31m");
  for (const text of [history, ...world.ports.told.map(({ why }) => why)]) {
    expect(text).not.toMatch(HOSTILE);
  }
  expect(JSON.parse(waiting).waiting.detail).toContain("web31m");
  expect(JSON.parse(waiting).waiting.detail).not.toMatch(HOSTILE);
});

describe("An escape code does not get to the terminal of", () => {
  const ROTATION = RotationName.parse("api");
  const since = "2026-01-01T00:00:00.000Z";
  let world: CliWorld;

  // As an earlier version may have written it, and as Nomad says it.
  beforeAll(async () => {
    world = await startCliWorld();
    world.cluster.nomad.addNode({ name: `node${CODES}`, attributes: {} });
    await world.remember(
      record(undefined, { waiting: { step: "empty", why: "2 left", detail: JOB, since } }),
    );
    const text = `${JOB}\n00:00:01.000    +1.0s  forged`;
    await world.rotationJournal.write([
      { rotation: ROTATION, at: new Date(since), step: "mint", kind: "saw", text },
    ]);
    await world.rotations.put({ name: ROTATION, kind: `token${CODES}`, version: 0 });
  });
  afterAll(() => world.stop());

  it.each<[command: string, ...rest: string[]]>([
    ["nodes"],
    ["nodes", "--json"],
    ["status"],
    ["status", "--all"],
    ["status", "--json"],
    ["history", ROTATION],
    ["history", ROTATION, "--json"],
    ["rotations"],
    ["rotate", `x${CODES}`, "--bus", "b"],
    ["nodes", "--group", `x${CODES}`],
    ["put-event", `x${CODES}`, "--bus", "b"],
  ])("drover %j %j %j", async (...command) => {
    const { stdout, stderr } = await drover(command, world.environment);
    expect(stdout + stderr).toMatch(/31m|u009b31m/);
    expect(stdout + stderr).not.toMatch(HOSTILE);
  });

  it("drover history, nor can a text look like another line of it", async () => {
    const { stdout } = await drover(["history", ROTATION], world.environment);
    expect(stdout).toContain("forged");
    expect(stdout).not.toMatch(/^00:00:01/m);
  });
});

it.each(["\u001b]", "\u001b]8;;a", "-----END A", "eyJaaaaaaaa-", "secret_", "a:b@", "token='"])(
  "Output that repeats %j does not keep a function from its work",
  (part) => {
    const startedAt = performance.now();
    quote(part.repeat(65_536 / part.length), 2_000);
    expect(performance.now() - startedAt).toBeLessThan(1_000);
  },
);
