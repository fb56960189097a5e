import { execFileSync } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from "node:fs";
import { join, relative, resolve } from "node:path";
import { FUNCTIONS, type FunctionName } from "../core/contracts/functions.ts";

/** The checkout, or the package's `dist`. */
const ROOT = resolve(import.meta.dirname, "..");
const IS_COMPILED = import.meta.filename.endsWith(".js");
/** Has a folder for each state of the sources. */
const CACHE = join(ROOT, ".drover", "functions");
const MAX_UNUSED_MILLISECONDS = 24 * 3_600_000;
const BUNDLER = join(ROOT, "scripts", "bundle.ts");

let cacheOfSources: string | undefined;

/**
 * The folder with a function's code: `index.mjs`, its source map and the files that it reads. Other callers and
 * processes get the same folder, so nobody may write to it. The package has it prebuilt. A checkout builds it when
 * its sources have changed. The same sources give the same bytes everywhere, so the asset's hash is stable.
 * @throws with the bundler's message when a module can't be found or read.
 */
export function functionFolder(name: FunctionName): string {
  if (IS_COMPILED) return join(ROOT, "functions", name);
  cacheOfSources ??= openCache();
  const folder = join(cacheOfSources, name);
  if (existsSync(folder)) return folder;
  const draft = `${folder}-${randomUUID()}`;
  try {
    mkdirSync(draft);
    // Otherwise the bundler's allocator returns memory to the system and takes it again, which adds a third to its time.
    const env = { ...process.env, MIMALLOC_PURGE_DELAY: "-1" };
    execFileSync(process.execPath, [BUNDLER, `lambdas/${name}/index.ts`, draft], {
      stdio: "pipe",
      env,
    });
    for (const path of FUNCTIONS[name].files)
      cpSync(join(ROOT, path), join(draft, path), { recursive: true });
    renameSync(draft, folder);
  } catch (error) {
    rmSync(draft, { recursive: true, force: true });
    // Another process may have been faster, with the same result.
    if (!existsSync(folder)) throw error;
  }
  return folder;
}

/** Creates the cache's folder for today's sources, and removes the folders that are no longer used. */
function openCache(): string {
  const files = Object.values(FUNCTIONS).flatMap((entry) => entry.files);
  const inputs = ["core", "lambdas", "package-lock.json", "tsconfig.json", BUNDLER, ...files];
  const folder = join(CACHE, hashOf(inputs));
  mkdirSync(folder, { recursive: true });
  const now = new Date();
  utimesSync(folder, now, now);
  for (const name of readdirSync(CACHE)) {
    const usedAt = statSync(join(CACHE, name), { throwIfNoEntry: false })?.mtimeMs ?? 0;
    if (now.getTime() - usedAt > MAX_UNUSED_MILLISECONDS)
      rmSync(join(CACHE, name), { recursive: true, force: true });
  }
  return folder;
}

/** A hash of the names and contents of files, and of all files in folders. */
function hashOf(paths: readonly string[]): string {
  const hash = createHash("sha256");
  const add = (path: string): void => {
    const stats = statSync(path, { throwIfNoEntry: false });
    if (stats?.isDirectory()) for (const name of readdirSync(path).sort()) add(join(path, name));
    else if (stats) hash.update(`${relative(ROOT, path)}\0`).update(readFileSync(path));
  };
  for (const path of paths) add(resolve(ROOT, path));
  return hash.digest("hex").slice(0, 16);
}
