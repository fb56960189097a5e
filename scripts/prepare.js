// npm runs this when it packs Drover, also to install it from a git URL. It is plain JavaScript, so
// that an old Node gets as far as the check of its version.
import "./check-node.js";
import { execFileSync } from "node:child_process";
import { existsSync, lstatSync, mkdirSync, realpathSync, unlinkSync } from "node:fs";
import { join, relative } from "node:path";

const { env } = process;
const startedIn = relative(process.cwd(), realpathSync(env.INIT_CWD ?? "."));
const isPacking = ["pack", "publish"].includes(env.npm_command);
const isGlobal = env.npm_config_global === "true" || env.npm_config_location === "global";

if (isPacking || startedIn.startsWith("..") || /^[a-z]:/i.test(startedIn)) build();
// Otherwise the dependencies of a checkout were installed, and a checkout needs no build.

function build() {
  if (isGlobal) removeLinkToClone();
  // A fresh clone has none, nor has the clone that npm makes for a global install.
  if (!existsSync("node_modules/rolldown")) {
    const local = ["--global=false", "--location=project", "--prefix=.", "--install-links=false"];
    npm("ci", ...local, "--include=dev", "--include=optional", "--dry-run=false");
  }
  execFileSync(process.execPath, ["scripts/build.ts"], { stdio: ["ignore", 2, 2] });
}

/**
 * For `npm install --global GIT-URL`, npm links its temporary clone into the global folder, unpacks through that link
 * and deletes the clone. It reports success, and nothing is installed. So a folder has to take the link's place.
 * No dependency is unpacked there meanwhile, because npm unpacks a package with bundleDependencies before all others.
 * That is the only reason why package.json has one.
 */
function removeLinkToClone() {
  const folder = process.platform === "win32" ? "node_modules" : "lib/node_modules";
  const installed = join(env.npm_config_global_prefix ?? "", folder, "drover");
  const isLink = lstatSync(installed, { throwIfNoEntry: false })?.isSymbolicLink();
  if (!isLink || !/[\\/]git-clone[^\\/]+$/.test(process.cwd())) return;
  unlinkSync(installed);
  mkdirSync(installed);
}

/** Its output goes to standard error: scripts read the tarball's name from that of npm pack. */
function npm(...args) {
  const all = [env.npm_execpath, ...args, "--ignore-scripts", "--no-audit"];
  execFileSync(process.execPath, all, { stdio: ["ignore", 2, 2] });
}
