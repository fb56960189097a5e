import { execFile } from "node:child_process";
import { cpSync, existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { REPOSITORY } from "../machinery/processes.ts";

/** Runs a program. @returns its standard output. @throws with all that it printed. */
export async function run(cwd: string, env: NodeJS.ProcessEnv, command: string, ...args: string[]) {
  const running = promisify(execFile)(command, args, { cwd, env, maxBuffer: 2 ** 26 });
  running.child.stdin?.end();
  const { stdout } = await running.catch((error) => {
    throw new Error(`${error.message}\n${error.stdout}`);
  });
  return stdout;
}

/** A user's PATH, without the folders that `npm run` adds for the repository's own tools. */
export const USER_PATH = process.env.PATH.split(":")
  .filter((folder) => !folder.endsWith("node_modules/.bin"))
  .join(":");

/** The environment of a user's npm: its own settings, and nothing of the npm that runs this. */
const OF_NPM = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^(npm_|INIT_CWD$|NODE_ENV$)/.test(name)),
  ),
  PATH: USER_PATH,
};

export const npm = (cwd: string, ...args: string[]) =>
  run(cwd, OF_NPM, "npm", ...args, "--prefer-offline", "--no-audit");

/** Makes `<folder>/repository` a repository of the working tree, with changes that are not committed yet. */
export async function copyRepository(folder: string): Promise<string> {
  const copy = join(folder, "repository");
  mkdirSync(copy);
  const git = (cwd: string, ...args: string[]) => run(cwd, process.env, "git", ...args);
  const files = await git(
    REPOSITORY,
    "ls-files",
    "-z",
    "--cached",
    "--others",
    "--exclude-standard",
  );
  for (const file of files.split("\0").filter((each) => each && existsSync(join(REPOSITORY, each))))
    cpSync(join(REPOSITORY, file), join(copy, file), { recursive: true, verbatimSymlinks: true });
  await git(copy, "init");
  await git(copy, "add", "--all");
  const author = ["-c", "user.name=Test", "-c", "user.email=test@example.com"];
  await git(copy, ...author, "commit", "--no-gpg-sign", "--no-verify", "--message", "Test");
  return copy;
}

/** Runs `npm pack` in such a copy. @returns the tarball's path. */
export async function pack(copy: string): Promise<string> {
  return join(copy, (await npm(copy, "pack", "--silent")).trim());
}
