// If this fails, bring the name back: users or stored data rely on it. Never edit the fixtures.
import { describe, expect, it } from "vitest";
import { drover } from "../cli/in-process.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { releases } from "./releases.ts";
import { declaredNames, missing, printedNames, refusalNames } from "./surface.ts";

const run = async (args, environment) => (await drover(args, environment)).stdout;

it("a refusal is JSON wherever a release printed it", async () => {
  const released = releases().flatMap(({ read }) => read("refusals"));
  expect(released).not.toEqual([]);
  expect(await missing(released, refusalNames(run))).toEqual([]);
});

// Its stacks are in test/infra/automation-stack/released.ts, where the CDK is loaded anyway.
describe.each(releases())("of $name, nothing is missing", ({ folder, read }) => {
  it("of configuration, stored fields, events, metrics, commands, flags and documented files", async () => {
    expect(await missing(read("declared"), declaredNames(REPOSITORY))).toEqual([]);
  });

  it("in what --json prints", async () => {
    expect(await missing(read("printed"), printedNames(folder, read("items"), run))).toEqual([]);
  });
});
