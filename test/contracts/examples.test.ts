import { globSync, readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { describe as describeNewCluster } from "../../cli/init/new-cluster.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { parseWritten } from "../../core/contracts/config/index.ts";

it("each example for an existing cluster states its mode", () => {
  const modes = globSync("examples/*.yaml").flatMap((path) => {
    const { cluster, mode } = parse(readFileSync(path, "utf8"));
    return cluster ? [] : [[path, mode]];
  });
  expect(Object.fromEntries(modes)).toEqual({
    "examples/attach.yaml": "observe",
    "examples/minimal.yaml": "observe",
    "examples/drover.yaml": "act",
  });
});

it("a file without a mode acts", () => {
  expect(readConfigFile("examples/small.yaml").mode).toBe("act");
});

it.each([false, true])(
  "drover init --new (production: %s) suggests a rule that works",
  (production) => {
    const written = describeNewCluster({ name: "shop", production });
    const rulesOf = (text: string) => parseWritten(parse(text), "init").groups[0].disruption.rules;
    expect(rulesOf(written)).toEqual([]);
    expect(rulesOf(written.replace("# rules:", "rules:"))).toMatchObject([
      { namespace: "dev", mayBeDown: true },
    ]);
  },
);
