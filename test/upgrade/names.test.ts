// If this fails, bring the name back: users or stored data rely on it. Never edit the fixtures.
import { describe, expect, it } from "vitest";
import { drover } from "../cli/in-process.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { releases } from "./releases.ts";
import { declaredNames, missing, printedNames } from "./surface.ts";

// Its stacks are in test/infra/automation-stack/released.ts, where the CDK is loaded anyway.
describe.each(releases())("of $name, nothing is missing", ({ folder, read }) => {
  it("of configuration, stored fields, events, metrics, commands, flags and documented files", async () => {
    expect(await missing(read("declared"), declaredNames(REPOSITORY))).toEqual([]);
  });

  it("in what --json prints", async () => {
    const run = async (args, environment) => (await drover(args, environment)).stdout;
    expect(await missing(read("printed"), printedNames(folder, read("items"), run))).toEqual([]);
  });
});
