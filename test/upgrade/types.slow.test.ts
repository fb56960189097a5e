// If today's types refuse the program, repair the types. The releases prove that users can have written it.
import { spawnSync } from "node:child_process";
import { copyFileSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { extractCommit, releases } from "./releases.ts";

const WITHOUT_EXPORTS = ["46bf06b", "6faa4292"];

function expectToCompile(commit?: string): void {
  const cwd = mkdtempSync(join(tmpdir(), "drover-types-"));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  if (commit) extractCommit(commit, cwd);
  symlinkSync(join(REPOSITORY, "node_modules"), join(cwd, "node_modules"));
  copyFileSync(join(REPOSITORY, "test/fixtures/user-program.ts.txt"), join(cwd, "program.mts"));
  const project = {
    extends: join(REPOSITORY, "tsconfig.json"),
    compilerOptions: { paths: { drover: [join(commit ? cwd : REPOSITORY, "infra/index.ts")] } },
    include: ["program.mts"],
  };
  writeFileSync(join(cwd, "tsconfig.json"), JSON.stringify(project));
  const { stdout, status } = spawnSync(join(REPOSITORY, "node_modules/.bin/tsc"), {
    cwd,
    encoding: "utf8",
  });
  expect([stdout, status]).toEqual(["", 0]);
}

it("a user's program compiles against today's types", () => expectToCompile());

outsideGate(() => {
  it.each(releases().filter(({ name }) => !WITHOUT_EXPORTS.includes(name)))(
    "the same program compiles against the types of $name",
    ({ name }) => expectToCompile(name),
  );
});
