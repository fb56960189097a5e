import { expect, it } from "vitest";
import { createProgram } from "../../cli/program.ts";
import { drover } from "./in-process.ts";

const run = (words: string) =>
  drover(words.split(" "), {
    DROVER_CONFIG_FILE: "missing.yaml",
    // The options change these, and the test's end restores them.
    ...{ AWS_ACCESS_KEY_ID: "test", AWS_SECRET_ACCESS_KEY: "test", AWS_REGION: "eu-central-1" },
  });

it.each([
  "deploy --profile nosuch",
  "--profile nosuch deploy",
  "--profile nosuch deploy --yes",
  "--profile demo doctor",
  "--profile=local verify",
  "--region eu-west-1 --profile local status",
  "--profile nosuch mode pause",
  "--profile nosuch -- status",
])("drover %s runs its command, which lacks the file", async (words) => {
  expect(await run(words)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("missing.yaml"),
  });
});

it("a runbook in place of a command gets its hint after an option, too", async () => {
  expect((await run("--profile prod drain")).stderr).toContain("drover run drain-nodes");
});

it("a command that was not loaded fails", async () => {
  const program = await createProgram(() => false);
  await expect(program.parseAsync(["deploy"], { from: "user" })).rejects.toThrow("not loaded");
});
