import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

const read = (file: string) => readFileSync(join(REPOSITORY, file), "utf8");

const ENDS_AN_INSTANCE =
  /\.terminate\(|\bsetUnhealthy\((?!\s+id:)|\.complete\((?!.*"CONTINUE")|new TerminateInstancesCommand|function lowerSize/;

it("architecture.md lists the files that end an instance", () => {
  const [, section] = read("docs/contributing/architecture.md").split("## What ends an instance");
  const rows = section.split("\n## ")[0].match(/^\|.*/gm).join();
  const listed = [...rows.matchAll(/\(\.\.\/\.\.\/(.+?)\)/g)].map(([, file]) => file);
  // The clients only carry out the calls of these files.
  const callers = globSync("{core,lambdas,cli}/**/*.ts", { cwd: REPOSITORY }).filter(
    (file) =>
      !/(^core|^lambdas\/[\w-]+)\/clients\//.test(file) && ENDS_AN_INSTANCE.test(read(file)),
  );
  expect(listed.sort()).toEqual(callers.sort());
});
