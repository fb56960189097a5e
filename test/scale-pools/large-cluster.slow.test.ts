import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "vitest";

// The benchmark has ports of its own, and no type checker reads them.
test("the benchmark's decision grows one pool of 1,000 nodes, and shrinks the other", async () => {
  const script = `${import.meta.dirname}/../bench/capacity-decision.ts`;
  const { stdout } = await promisify(execFile)(process.execPath, [script, "1000"]);
  expect(JSON.parse(stdout)).toMatchObject({ added: 100, unneeded: 30 });
});
