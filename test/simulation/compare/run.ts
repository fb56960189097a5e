// Shows that a refactoring has changed no behaviour: CONTRIBUTING.md, "Simulate".
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { gunzipSync } from "node:zlib";
import { firstDifference, haveSameRequests } from "./difference.ts";

const REPOSITORY = join(import.meta.dirname, "../../..");
const RECORDINGS = join(REPOSITORY, ".drover/compare");
const MAX_SHOWN = 3;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { seeds: { type: "string", default: "200" }, ignore: { type: "string", default: "" } },
});
if (positionals.length !== 1 || !/^[1-9]\d*$/.test(values.seeds)) {
  console.error("usage: npm run simulate:compare -- COMMIT [--seeds 200] [--ignore FIELD,...]");
  process.exit(2);
}
const git = (...args: string[]) => execFileSync("git", args, { cwd: REPOSITORY }).toString().trim();
const commit = git("rev-parse", "--verify", "--end-of-options", `${positionals[0]}^{commit}`);

async function record(root: string, folder: string): Promise<void> {
  const args = [...process.execArgv, join(import.meta.dirname, "record.ts"), root, folder];
  const child = spawn(process.execPath, [...args, values.seeds], { stdio: "inherit" });
  const [status] = await once(child, "exit");
  if (status !== 0) throw new Error(`the recording for ${folder} has failed`);
}

const [before, after] = [join(RECORDINGS, commit), join(RECORDINGS, "working-tree")];
rmSync(after, { recursive: true, force: true });
const copy = mkdtempSync(join(tmpdir(), "drover-compare-"));
try {
  git("archive", "--output", join(copy, "commit.tar"), commit);
  execFileSync("tar", ["-xf", "commit.tar"], { cwd: copy });
  symlinkSync(join(REPOSITORY, "node_modules"), join(copy, "node_modules"));
  await Promise.all([record(copy, before), record(REPOSITORY, after)]);
} finally {
  rmSync(copy, { recursive: true, force: true });
}

const linesOf = (file: string) => gunzipSync(readFileSync(file)).toString().split("\n");
const stories = readdirSync(after);
const ignored = values.ignore.split(",");
let [differing, reordered, requests] = [0, 0, 0];
for (const story of stories) {
  const [old, lines] = [linesOf(join(before, story)), linesOf(join(after, story))];
  requests += lines.length - 1;
  const found = firstDifference(old, lines, ignored);
  if (!found) continue;
  const isReordered = haveSameRequests(old, lines, ignored);
  console.log(
    `${story} differs${isReordered ? " only in the order of requests at one moment" : ""}`,
  );
  if ((isReordered ? ++reordered : ++differing) <= MAX_SHOWN)
    console.log(`  before: ${found.before}\n  after:  ${found.after}`);
}
console.log(
  `${stories.length} stories with ${requests} requests: ${differing} differ, and ${reordered} more only in their order`,
);
process.exit(differing === 0 ? 0 : 1);
