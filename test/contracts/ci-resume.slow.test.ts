// Runs the shipped `.ci/run` in a repository of its own, where a stand-in for npm plays the suites.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, it, onTestFinished } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

const NPM = `#!/bin/bash
if [[ " $* $MACHINES_STORY " = *" \${FAILS:-none} "* ]]; then exit 1; fi
if [[ " $* " = *" $HANGS "* ]]; then trap 'exit 0' TERM; sleep 600 & touch .drover/hanging; wait; fi
if [ "$1" = test ]; then file=\${*: -1}; echo "$REPORT" >"\${file#*=}"; fi
`;
const FILES = {
  ".gitignore": ".drover",
  "stand-ins/npm": NPM,
  "stand-ins/apt-get": "#!/bin/sh",
  // At the lowest priority, a suite would wait for the other tests on a busy machine.
  "stand-ins/renice": "#!/bin/false",
  "bin/drover.ts": "",
  "test/e2e/machinery/programs.ts": `export function setup() {}
    const { NOMAD_BIN, TEST_PINNED } = process.env;
    const versions = TEST_PINNED === "true" ? ["2.1.1", "2.1.0"] : ["1.11.3", "1.8.7"];
    export const versionOf = (name) => (name === "nomad" ? (NOMAD_BIN ?? versions[0]) : versions[1]);`,
  "test/simulation/fixed-seeds.txt": "--seeds 1",
};

const report = (numPendingTests) =>
  JSON.stringify({ numPassedTests: 10, numFailedTests: 0, numPendingTests, testResults: [] });

function newRepository() {
  const cwd = mkdtempSync(join(tmpdir(), "drover ci-"));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  cpSync(join(REPOSITORY, ".ci"), join(cwd, ".ci"), { recursive: true });
  for (const [path, content] of Object.entries(FILES)) {
    mkdirSync(dirname(join(cwd, path)), { recursive: true });
    writeFileSync(join(cwd, path), content, { mode: 0o755 });
  }
  const env = { PATH: `${join(cwd, "stand-ins")}:${process.env.PATH}`, REPORT: report(0) };
  const shell = (script) =>
    execFileSync("sh", ["-ec", script], { cwd, env, encoding: "utf8" }).trim();
  const commit = () =>
    shell(`git init -q; git add -A
      git -c user.name=test -c user.email=test@shop.test commit -qm test --allow-empty
      git rev-parse --short=8 HEAD`);

  async function run(args, behaviour = {}) {
    const child = spawn("bash", [".ci/run", ...args], { cwd, env: { ...env, ...behaviour } });
    const ended = Promise.all([text(child.stdout), text(child.stderr), once(child, "exit")]);
    if (behaviour.HANGS) {
      await expect.poll(() => existsSync(join(cwd, ".drover/hanging"))).toBe(true);
      child.kill();
    }
    const [output, errors, [status]] = await ended;
    const started = (output.match(/^(?!setup )\S+(?= starts$)/gm) ?? []).sort();
    const attemptsOf = (suite) =>
      [...output.matchAll(new RegExp(`^${suite} +\\d+T\\S+ +(\\S+) .*  ([a-zA-Z]+)`, "gm"))].map(
        ([, id, verdict]) => `${id} ${verdict}`,
      );
    return { output, errors, status, started, attemptsOf };
  }
  return {
    run,
    shell,
    commit,
    first: commit(),
    suites: shell(".ci/run --list").split("\n").sort(),
  };
}

it("--resume runs only the suites without a pass, and the summary keeps every attempt", async () => {
  const { run, commit, first, suites } = newRepository();
  const count = suites.length;
  const failed = await run(["all"], { FAILS: "lint", REPORT: report(1) });
  expect(failed).toMatchObject({ status: 1, started: suites });
  expect(failed.output).toContain(`${count - 2} of ${count} suites`);

  const second = commit();
  const resumed = await run(["all", "--resume"]);
  expect(resumed).toMatchObject({ status: 0, started: ["lint", "unit"] });
  expect(resumed.attemptsOf("lint")).toEqual([`${first} FAILED`, `${second} ok`]);
  expect(resumed.attemptsOf("types")).toEqual([`${first} ok`]);
  expect(resumed.output).toContain(`${count} of ${count} suites`);
  const [, old] = new RegExp(`another commit than ${second}: (.*)`).exec(resumed.output);
  expect([...old.split(" "), "lint", "unit"].sort()).toEqual(suites);
  expect(resumed.output).toMatch(new RegExp(`\n${count + 10} passed, 0 failed\n$`));

  expect(await run(["all", "--resume"])).toMatchObject({ status: 0, started: [] });
  expect(await run(["all"])).toMatchObject({ status: 0, started: suites });
});

it("--resume counts a pass only on the same Nomad and Consul, and the summary names them", async () => {
  const { run, shell } = newRepository();
  const real = shell(".ci/run --list-real").split("\n");
  const packaged = `On Nomad 1.11.3 and Consul 1.8.7: ${real.join(" ")}\n`;
  expect((await run(["all"])).output).toContain(packaged);

  const pinned = await run(["all", "--resume"], { TEST_PINNED: "true", FAILS: "contracts" });
  expect(pinned).toMatchObject({ status: 1, started: real.toSorted() });
  expect(pinned.output).toContain(`On Nomad 2.1.1 and Consul 2.1.0: ${real.join(" ")}\n`);
  expect((await run(["all", "--resume"], { TEST_PINNED: "true" })).started).toEqual(["contracts"]);

  const own = await run(["all", "--resume"], { NOMAD_BIN: "2.0.4" });
  expect(own.started).toEqual(real.toSorted());
  expect(own.output).toContain("On Nomad 2.0.4 and Consul 1.8.7: ");

  const resumed = await run(["all", "--resume"], { TEST_PINNED: "false" });
  expect(resumed).toMatchObject({ started: [], output: expect.stringContaining(packaged) });
});

it("the gate runs anew, and neither adds to the results of whole suites nor erases them", async () => {
  const { run, first, suites } = newRepository();
  await run(["lint"]);
  await run(["pools"], { TEST_GATE: "true" });
  const gate = await run([], { FAILS: "lint" });
  expect(gate.status).toBe(1);
  expect(gate.attemptsOf("lint")).toEqual([`${first} FAILED`]);
  expect(gate.attemptsOf("pools")).toEqual([`${first} ok`]);
  const { started } = await run(["all", "--resume"], { TEST_GATE: "true" });
  expect(started).toEqual(suites.filter((suite) => suite !== "lint"));
});

it("a later failure, an interruption and a damaged report each undo a pass", async () => {
  const { run, shell, first } = newRepository();
  await run(["all"]);
  shell("touch uncommitted");
  await run(["lint", "unit"], { FAILS: "lint", REPORT: "{" });
  expect((await run(["types"], { HANGS: "types" })).status).toBe(1);
  shell("rm uncommitted");
  const { started, attemptsOf } = await run(["all", "--resume"]);
  expect(started).toEqual(["lint", "types", "unit"]);
  expect(attemptsOf("types")).toEqual([`${first} ok`, `${first}-dirty interrupted`, `${first} ok`]);
});

it("a failed setup fails the run, although its suite has passed before", async () => {
  const { run } = newRepository();
  await run(["lint"]);
  const { status, output } = await run(["lint"], { FAILS: "ci" });
  expect([status, output]).toEqual([1, expect.stringMatching(/ 1 failed\n$/)]);
});

it.each([["--resume"], ["lint", "--resume"]])("only `all` can be resumed: %s", async (...args) => {
  expect(await newRepository().run(args)).toMatchObject({
    status: 2,
    errors: expect.stringContaining(".ci/run all --resume"),
  });
});

it("the suite machines plays its own story, whichever the environment names", async () => {
  const { run, first } = newRepository();
  const { attemptsOf } = await run(["machines"], { MACHINES_STORY: "site", FAILS: "site" });
  expect(attemptsOf("machines")).toEqual([`${first} ok`]);
});
