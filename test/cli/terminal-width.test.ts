import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as fc from "fast-check";
import { afterAll, describe, expect, it } from "vitest";
import { formatTable } from "../../cli/format-table.ts";
import { formatScreen } from "../../cli/screen.ts";
import { wrap } from "../../cli/wrap.ts";
import { ID, record, startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";
import { pretendTerminal } from "./terminal.ts";

it.each([40, 80, 120])("a table fits %i columns, and loses no character", async (columns) => {
  pretendTerminal(columns);
  const word = fc
    .oneof({ arbitrary: fc.nat(16), weight: 20 }, fc.nat(150))
    .map((length) => "x".repeat(length + 1));
  const cell = fc.array(word, { minLength: 1, maxLength: 5 }).map((words) => words.join(" "));
  const rows = fc.integer({ min: 3, max: 8 }).chain((length) =>
    fc.array(fc.array(cell, { minLength: length, maxLength: length }), {
      minLength: 1,
      maxLength: 3,
    }),
  );
  const property = fc.property(rows, (given) => {
    // Each cell has a letter of its own.
    const all = given.map((row, n) =>
      row.map((text, column) => text.replaceAll("x", (10 + 8 * n + column).toString(36))),
    );
    const table = formatTable(
      all[0].map(() => "H"),
      all,
    );
    expect(Math.max(...table.split("\n").map(({ length }) => length))).toBeLessThanOrEqual(columns);
    const letters = table.match(/[a-z]/g);
    expect([...new Set(letters)].join("")).toBe(
      all
        .flat()
        .map(([first]) => first)
        .join(""),
    );
    expect(letters.sort().join("")).toBe(all.flat().join("").replaceAll(" ", ""));
  });
  await fc.assert(property, { seed: 1, numRuns: 40, endOnFailure: true });
});

it("in a pipe, a table has one line for each row", () => {
  const text = "word ".repeat(50);
  expect(formatTable(["id", "why"], [["a", `${text}two\nlines`]])).toBe(
    `ID  WHY\na   ${text}two lines`,
  );
});

it("wide characters take two columns", () => {
  expect(
    formatTable(
      ["job", "up"],
      [
        ["日本語", "1"],
        ["web", "2"],
      ],
    ),
  ).toBe("JOB     UP\n日本語  1\nweb     2");
});

it.each([
  'drover run replace-nodes i-1 --reason "the disk is full, and old"',
  'aws logs tail "$(aws lambda get-function-configuration --output text)"',
  "nomad job scale -namespace shop web 2",
  '{ namespace: "default", job: "notes", leaveData: true }',
])("a sentence is wrapped around %s", (command) => {
  expect(wrap(`Use ${command} and wait a while longer`, 16)).toEqual([
    "Use",
    command,
    "and wait a while",
    "longer",
  ]);
});

it.each([80, 120])("in %i columns, status shows advice whole or counts it", (columns) => {
  pretendTerminal(columns);
  const items = Array(9).fill({ text: `${"word ".repeat(90)}end`, command: "repair" });
  const screen = formatScreen([{ title: "Problems", items, command: "drover doctor" }]);
  expect(screen).not.toContain("…");
  expect(screen).toContain(`${9 - screen.match(/end\n +repair/g).length} more`);
});

describe("in 80 columns", async () => {
  const name = "clients(prod)";
  const world = await startCliWorld();
  const cwd = mkdtempSync(join(tmpdir(), "drover-width-"));
  afterAll(async () => {
    rmSync(cwd, { recursive: true });
    await world.stop();
  });
  world.cluster.addGroup({ name, instances: 2, hooks: [] });
  world.cluster.aws.autoScaling.suspendProcesses(name, ["ReplaceUnhealthy"]);
  await world.remember(record(undefined, { nodeId: ID }));
  const tooLong = (text: string) => text.split("\n").filter(({ length }) => length > 80);

  it.each(["nodes", "status", "status --all"])("drover %s fits", async (command) => {
    pretendTerminal(80);
    const { stdout } = await drover(command.split(" "), world.environment);
    expect(stdout).toContain(ID);
    expect(tooLong(stdout)).toEqual([]);
  });

  it("only the doctor's commands are longer, and a shell reads the group's name in them", async () => {
    const file = join(cwd, "drover.yaml");
    await drover(["init", "--group", name, "--output", file], world.environment);
    pretendTerminal(80);
    const { stdout } = await drover(["doctor", "--config", file], world.environment);
    expect(tooLong(stdout).filter((line) => !/^ +(aws|drover) /.test(line))).toEqual([]);
    const commands = stdout.match(/aws autoscaling .*/g);
    expect(commands.length).toBeGreaterThan(0);
    for (const command of commands) {
      const script = `aws() { printf '%s\\n' "$@"; }\n${command}`;
      const words = spawnSync("bash", ["-c", script], { cwd, encoding: "utf8" }).stdout.split("\n");
      expect(words, command).toContain(name);
    }
  });
});
