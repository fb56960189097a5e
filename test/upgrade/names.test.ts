// If this fails, bring the name back: users or stored data rely on it. Never edit the fixtures.
import { globSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { drover } from "../cli/in-process.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { releases } from "./releases.ts";
import { declaredNames, deployedNames, type Name, printedNames } from "./surface.ts";

/** Names that today's schemas need not have, each with its reason. */
const RETIRED = new Set([
  // A migration renames it.
  "rotation message.ask.kind: =tidy",
  // No release has ever queued it: Secrets Manager calls the function directly.
  "rotation message.ask.by: =secrets-manager",
  // The table of events checks these instead of the schema, and deployed.jsonl has them.
  "rotation request.source: =drover.rotation",
  "rotation request.detail-type: =Rotation Requested",
]);

/** What was required may have become optional, but not the other way round. */
async function missing(released: string[][], ...sources: AsyncIterable<Name>[]): Promise<string[]> {
  const todays = new Set(RETIRED);
  for (const source of sources) for await (const name of source) todays.add(name.join(": "));
  return released
    .flatMap(([place, ...names]) => names.map((name) => `${place}: ${name}`))
    .filter((name) => !todays.has(name) && !todays.has(`${name}?`));
}

describe.each(releases())("of $name, nothing is missing", ({ folder, read }) => {
  it("of configuration, stored fields, events, metrics, commands, flags and documented files", async () => {
    expect(await missing(read("declared"), declaredNames(REPOSITORY))).toEqual([]);
  });

  it("in the stacks of its example configurations", async () => {
    const stacks = globSync(`${folder}/*.yaml`).map((file) => deployedNames(REPOSITORY, file));
    expect(await missing(read("deployed"), ...stacks)).toEqual([]);
  });

  it("in what --json prints", async () => {
    const run = async (args, environment) => (await drover(args, environment)).stdout;
    expect(await missing(read("printed"), printedNames(folder, read("items"), run))).toEqual([]);
  });
});
