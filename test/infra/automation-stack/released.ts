// If this fails, bring the name back: users or stored data rely on it. Never edit the fixtures.
import { globSync } from "node:fs";
import { expect, it } from "vitest";
import { REPOSITORY } from "../../helpers/samples.ts";
import { releases } from "../../upgrade/releases.ts";
import { deployedNames, missing } from "../../upgrade/surface.ts";

it.each(releases())(
  "of $name, nothing is missing in the stacks of its examples",
  async ({ folder, read }) => {
    const stacks = globSync(`${folder}/*.yaml`).map((file) => deployedNames(REPOSITORY, file));
    expect(await missing(read("deployed"), ...stacks)).toEqual([]);
  },
);
