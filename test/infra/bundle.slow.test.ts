import { execFile } from "node:child_process";
import {
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { describe, expect, it, onTestFinished } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

function newFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "drover-bundle-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** A checkout in which submit-jobs is a few lines. */
function newCheckout() {
  const root = newFolder();
  for (const path of ["package.json", "infra", "core/contracts", "jobs", "scripts"])
    cpSync(join(REPOSITORY, path), join(root, path), { recursive: true });
  symlinkSync(join(REPOSITORY, "node_modules"), join(root, "node_modules"));
  cpSync(join(root, "core/contracts/ids.ts"), join(root, "lambdas/submit-jobs/index.ts"));
  const write = (path: string, text: string) => writeFileSync(join(root, path), text);
  write("lambdas/submit-jobs/index.ts", 'export { handler } from "./handler.ts";');
  write("lambdas/submit-jobs/handler.ts", "export const handler = () => 1;");
  const script = 'console.log((await import("./infra/bundle.ts")).functionFolder("submit-jobs"))';
  const args = ["--input-type=module", "-e", script];
  const build = async () =>
    (await promisify(execFile)(process.execPath, args, { cwd: root })).stdout.trim();
  return { write, build };
}

const answerOf = async (folder: string) => (await import(join(folder, "index.mjs"))).handler();

describe("the folder of a function", () => {
  it("is built once for processes that ask at the same time, and anew after a change", async () => {
    const { write, build } = newCheckout();
    const [first, second] = await Promise.all([build(), build()]);
    expect(second).toBe(first);
    expect(readdirSync(dirname(first))).toEqual(["submit-jobs"]);
    expect(readdirSync(first)).toEqual(["index.mjs", "index.mjs.map", "jobs"]);
    expect(await answerOf(first)).toBe(1);
    const builtAt = () => statSync(join(first, "index.mjs")).mtimeMs;
    const before = builtAt();
    expect([await build(), builtAt()]).toEqual([first, before]);

    write("lambdas/submit-jobs/handler.ts", "export const handler = () => 2;");
    expect(await answerOf(await build())).toBe(2);
    write("jobs/vector.nomad.hcl", "changed");
    expect(readFileSync(join(await build(), "jobs/vector.nomad.hcl"), "utf8")).toBe("changed");
  });

  it("is the same byte for byte in every checkout", async () => {
    const folders = await Promise.all([newCheckout().build(), newCheckout().build()]);
    for (const name of ["index.mjs", "index.mjs.map"]) {
      const [first, second] = folders.map((folder) => readFileSync(join(folder, name), "utf8"));
      expect(first).toBe(second);
    }
    const map = JSON.parse(readFileSync(join(folders[0], "index.mjs.map"), "utf8"));
    expect(map.sources).toEqual(["lambdas/submit-jobs/handler.ts"]);
  });

  it("gives a CommonJS dependency the `require` it needs, and is not made without a module", async () => {
    const { write, build } = newCheckout();
    write("lambdas/submit-jobs/handler.ts", 'export { handler } from "not-installed";');
    await expect(build()).rejects.toThrow("Could not resolve 'not-installed'");
    write("lambdas/submit-jobs/old.cjs", 'exports.handler = () => require("node:os").EOL;');
    write("lambdas/submit-jobs/handler.ts", 'export { handler } from "./old.cjs";');
    expect(await answerOf(await build())).toBe("\n");
  });
});
