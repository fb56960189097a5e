import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { RELEASE } from "../../../core/contracts/stored/formats.ts";
import { extractCommit, lastRelease } from "../../upgrade/releases.ts";
import { startCommand } from "./deployments.ts";
import { copyRepository, npm, pack } from "./tarball.ts";

/** Installs the last release and the working tree, in this order. */
export async function installReleases(root: string) {
  const released = join(root, "released");
  mkdirSync(released);
  extractCommit(lastRelease().name, released);
  const last = await install(join(root, "last"), released);
  const current = await install(join(root, "current"), await copyAsNextRelease(root, last.version));
  expect(current.version).not.toBe(last.version);
  return [last, current];
}

/** Gives an installed release its command `drover`, in a user's folder. */
export function inProject(release, cwd: string, env: NodeJS.ProcessEnv) {
  async function drover(line: string, exitCodes = [0]) {
    const { child, ended } = startCommand(release.bin, line.split(" "), { cwd, env });
    const chunks: string[] = [];
    child.stdout.on("data", (chunk) => chunks.push(chunk));
    const { code, text } = await ended;
    expect(exitCodes, `drover ${line} of ${release.version}: ${text}`).toContain(code);
    return line.endsWith("--json") ? chunks.join("") : text;
  }
  return { ...release, drover };
}

/** Plans and deploys a release over another release's deployment. */
export async function deployOver(from, { drover, version }) {
  const recordOf = (release: string) =>
    new RegExp(`UTC by arn:\\S+ on \\S+ with Drover ${release} `);
  expect(await drover("status")).toMatch(recordOf(from.version));
  const plan = JSON.parse(await drover("plan --json"));
  // The former cost is only known to a release that can read the deployed configuration.
  expect(plan).toMatchObject({ isNew: false, cost: { before: expect.any(Number) } });
  expect(plan.changes).toContainEqual(
    expect.objectContaining({ path: "release", from: from.version, to: version }),
  );
  // It would refuse a change that loses data.
  await drover("deploy --yes");
  expect(await drover("plan --detailed-exitcode")).toContain("Verdict: safe");
  expect(await drover("status")).toMatch(recordOf(version));
}

/**
 * Copies the working tree. Until its version is raised, it has the last release's, and no check could tell which of the two
 * is deployed. The copy then gets the next patch version.
 */
async function copyAsNextRelease(root: string, lastVersion: string): Promise<string> {
  const copy = await copyRepository(root);
  if (RELEASE !== lastVersion) return copy;
  const next = (await npm(copy, "version", "patch", "--no-git-tag-version")).trim().slice(1);
  const formats = join(copy, "core/contracts/stored/formats.ts");
  writeFileSync(
    formats,
    readFileSync(formats, "utf8").replace(`RELEASE = "${RELEASE}"`, `RELEASE = "${next}"`),
  );
  return copy;
}

/** Packs a release with its own dependencies, and installs the tarball. */
async function install(folder: string, source: string) {
  mkdirSync(folder);
  writeFileSync(join(folder, "package.json"), "{}");
  await npm(folder, "install", await pack(source));
  const { version } = JSON.parse(readFileSync(join(source, "package.json"), "utf8"));
  return { source, version, bin: join(folder, "node_modules/.bin/drover") };
}
