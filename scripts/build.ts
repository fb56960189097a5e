// Builds dist, which is all that the package has beside bin/drover.js. The code is bundled. All other files keep
// their places, so code finds them by the same relative paths as in the repository.
import { execFileSync } from "node:child_process";
import { cpSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join, resolve } from "node:path";
import { transformSync } from "rolldown/utils";
import { FUNCTION_NAMES } from "../core/contracts/functions.ts";
import { functionFolder } from "../infra/bundle.ts";
import { bundlePackage } from "./bundle-package.ts";
import { noticesOf } from "./notices.ts";

/** Their TypeScript is bundled, and their other files are copied. */
const SOURCES = ["cli", "console", "core", "infra", "lambdas", "local", "views"];
const COPIED = ["cdk.json", "CHANGELOG.md", "docs", "examples", "jobs"];
/** What Terraform leaves in a checkout from which it was run. The state has to stay out of a package. */
const OF_TERRAFORM = /^\.terraform|\.tfstate|\.tfvars/;

process.chdir(resolve(import.meta.dirname, ".."));
rmSync("dist", { recursive: true, force: true });
mkdirSync("dist");

for (const path of [...SOURCES, ...COPIED]) {
  const isSource = (file: string) => SOURCES.includes(path) && /\.ts$|tsconfig\.json$/.test(file);
  const filter = (file: string) => !isSource(file) && !OF_TERRAFORM.test(basename(file));
  // npm leaves links out of a package.
  cpSync(path, join("dist", path), { recursive: true, dereference: true, filter });
}

const modules = await bundlePackage();
const tsc = ["node_modules/typescript/bin/tsc", "--project", "scripts/tsconfig.types.json"];
execFileSync(process.execPath, tsc, { stdio: "inherit" });

// The browser asks for these by the names in their imports, which therefore stay as they are.
for (const path of globSync("console/page/*.ts")) {
  const { code, errors } = transformSync(path, readFileSync(path, "utf8"));
  if (errors.length > 0) throw errors[0];
  writeFileSync(join("dist", path.replace(/\.ts$/, ".js")), code);
}

for (const name of FUNCTION_NAMES) {
  const folder = join("dist/functions", name);
  cpSync(functionFolder(name), folder, { recursive: true });
  modules.push(...JSON.parse(readFileSync(join(folder, "index.mjs.map"), "utf8")).sources);
}
writeFileSync("dist/THIRD-PARTY-NOTICES.txt", noticesOf(modules));

const { version, description, type } = JSON.parse(readFileSync("package.json", "utf8"));
writeFileSync("dist/package.json", `${JSON.stringify({ version, description, type }, null, 2)}\n`);
