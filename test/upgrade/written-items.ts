import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { keysOf } from "./surface.ts";

/**
 * Runs tests, and returns every item that the code writes in them.
 * @param root a disposable copy of the repository, with its dependencies.
 * @param tests the tests' files, and parts of their titles.
 */
export function itemsOfTests(root: string, tests: Record<string, string>): object[] {
  const include = Object.keys(tests)
    .flatMap((name) => [`test/${name}.test.ts`, `test/${name}.slow.test.ts`])
    .filter((file) => existsSync(join(root, file)));
  if (include.length === 0) return [];
  copyFileSync(join(import.meta.dirname, "record-writes.ts"), join(root, "record-writes.ts"));
  const env = { POWERTOOLS_LOG_LEVEL: "SILENT", POWERTOOLS_METRICS_DISABLED: "true" };
  const test = {
    include,
    env,
    testNamePattern: Object.values(tests).join("|"),
    setupFiles: ["record-writes.ts"],
    testTimeout: 600_000,
    maxWorkers: 1,
    restoreMocks: true,
    unstubEnvs: true,
  };
  writeFileSync(join(root, "vitest.config.ts"), `export default ${JSON.stringify({ test })};`);
  execFileSync("node_modules/.bin/vitest", ["run", "--reporter=dot"], {
    cwd: root,
    stdio: "inherit",
  });
  return readFileSync(join(root, "written.jsonl"), "utf8")
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
}

/** Keeps those that have a field, or one of the values that programs look for, which none before them has. */
export function oneOfEachForm(all: object[]): object[] {
  const seen = new Set<string>();
  return all.filter((each) => {
    const { pk = "", flow, ask, hint, finished, waiting, text = waiting?.why ?? "" } = each;
    const kind = `${pk.split("#")[0]} ${"text" in each}`;
    const mark = /^finished, |was a dry run|is set up$|successors?/.exec(text);
    const values = [flow, ask?.kind, hint?.reason, finished?.outcome, mark];
    const before = seen.size;
    for (const feature of [...keysOf("", each), ...values]) seen.add(`${kind} ${feature}`);
    return seen.size > before;
  });
}
