#!/usr/bin/env node
// Plain JavaScript that an old Node can run too, so that it can say what is wrong.
import { existsSync } from "node:fs";
import module from "node:module";

const MIN_NODE = "26";

if (process.versions.node.localeCompare(MIN_NODE, "en", { numeric: true }) < 0) {
  fail(`Node ${MIN_NODE} or newer is needed, but ${process.execPath} is ${process.version}`);
}
const program = ["../cli/program.ts", "../dist/cli/program.js"]
  .map((path) => new URL(path, import.meta.url))
  .find((url) => existsSync(url));
if (!program) {
  fail("npm has not built this package: pack or install it again with --ignore-scripts=false");
}
module.enableCompileCache();
// The AWS SDK refuses a profile with MFA without awaiting its source profile, whose failure would then crash the command.
process.on("unhandledRejection", (error) => {
  if (error?.name !== "CredentialsProviderError") throw error;
});
const { runDrover } = await import(program);
await runDrover(process.argv.slice(2));
// A request that the command has stopped waiting for, as to an AWS that is down, would keep the process alive.
setTimeout(() => process.stdout.write("", () => process.exit()), 500).unref();

function fail(message) {
  process.stderr.write(`drover: ${message}\n`);
  process.exit(1);
}
