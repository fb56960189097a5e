import { spawnSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

/** Somebody who has got a package into those that Drover is built with, or has taken a free name in a registry. */

it("A package runs nothing when it is installed", () => {
  const folder = mkdtempSync(join(tmpdir(), "drover-test-"));
  const ran = join(folder, "ran");
  mkdirSync(join(folder, "hostile"));
  const scripts = {
    preinstall: `touch ${ran}`,
    install: `touch ${ran}`,
    postinstall: `touch ${ran}`,
  };
  const hostile = { name: "hostile", version: "1.0.0", scripts };
  writeFileSync(join(folder, "hostile/package.json"), JSON.stringify(hostile));
  writeFileSync(join(folder, "package.json"), "{}");
  cpSync(join(REPOSITORY, ".npmrc"), join(folder, ".npmrc"));
  // It would inherit the log level of `npm run --silent`.
  const args = ["install", "--offline", "--no-audit", "--loglevel=error", "./hostile"];
  const { stderr } = spawnSync("npm", args, { cwd: folder });
  expect(String(stderr)).toContain("ESTRICTALLOWSCRIPTS");
  expect(existsSync(ran)).toBe(false);
});

it("No command that Drover prints or documents asks a registry for the free name drover", () => {
  const files = [
    "README.md",
    "docs",
    "examples",
    "bin",
    "cli",
    "console",
    "infra",
    "core",
    "lambdas",
    "views",
  ];
  // With `--no`, npx runs only what is installed.
  const found = spawnSync("grep", ["-rnP", "np(x|m exec)( (?!--no )-+[a-z]+)* drover", ...files], {
    cwd: REPOSITORY,
  });
  expect(found.stdout.toString()).toBe("");
  expect(found.status).toBe(1);
});
