import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { noticesOf } from "../../scripts/notices.ts";

it("the package's notices name each bundled library once, with its licence's text", () => {
  const modules = ["yaml/dist/index.js", "yaml/dist/log.js", "@smithy/core/dist-es/index.js"];
  const notices = noticesOf(["cli/program.ts", ...modules.map((path) => `node_modules/${path}`)]);
  expect(notices.match(/^\S+(?= [\d.]+ \()/gm)).toEqual(["@smithy/core", "yaml"]);
  expect(notices).toContain(readFileSync("node_modules/yaml/LICENSE", "utf8").trim());
});

it("a library under a copyleft licence is not bundled", () => {
  expect(() => noticesOf(["node_modules/openpgp/dist/openpgp.mjs"])).toThrow("LGPL");
});
