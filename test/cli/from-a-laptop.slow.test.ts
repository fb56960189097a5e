// The commands as an operator runs them: with only the file, and far from AWS.
import { S3Client } from "@aws-sdk/client-s3";
import { PutCommand } from "@aws-sdk/lib-dynamodb";
import { expect, it, onTestFinished, vi } from "vitest";
import { CONTROL_ITEM, SWEEP_ITEM } from "../../core/contracts/stored/table.ts";
import { startDistantAws } from "../helpers/distant-aws.ts";
import { outsideGate } from "../helpers/gate.ts";
import { drover } from "./in-process.ts";
import { AssetBucket } from "./plan/asset-bucket.ts";

async function deployment(settings = {}) {
  const aws = await startDistantAws("examples/production.yaml");
  onTestFinished(() => aws.stop());
  const { documents, table: TableName } = aws.table;
  const put = (Item) => documents.send(new PutCommand({ TableName, Item }));
  const run = (...args: string[]) => drover(args, aws.environment);
  const sweep = (more = {}) =>
    put({ ...SWEEP_ITEM, report: { at: new Date().toISOString(), unread: [], ...more } });
  const examine = async () => JSON.parse((await run("doctor", "--json")).stdout);
  return Object.assign(aws, { isCounting: false, put, run, sweep, examine }, settings);
}

it.each([
  ["status", "No node operation is in progress"],
  ["status --json", "[]"],
  ["doctor", "triggers are enabled"],
])("%s needs at most 12 round trips to AWS", async (command, text) => {
  const aws = await deployment({ isCounting: true });
  await aws.sweep();
  const { stdout } = await aws.run(...command.split(" "));
  expect(stdout).toContain(text);
  expect(aws.roundTrips).toBeLessThanOrEqual(12);
});

outsideGate(() => {
  it.each(["status", "doctor"])("%s loses nothing when Lambda throttles it", async (command) => {
    const { run, queues } = await deployment({ throttles: 3 });
    queues[0].deadLetters.send("{}");
    const { stdout } = await run(command);
    expect(stdout).toContain("redrive-dead-letters");
    expect(stdout).not.toContain("Rate exceeded");
  });
});

it("status distinguishes a removed deployment from a paused deployment", async () => {
  const { run, put, sweep, templates } = await deployment();
  await Promise.all([sweep(), put({ ...CONTROL_ITEM, mode: "pause" })]);
  expect((await run("status")).stdout).toContain("PAUSED");
  templates.clear();
  expect(await run("status")).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^The functions of \S+ are removed.*\n$/),
  });
});

it("the doctor shows the deployed mode, whatever the file says", async () => {
  const { sweep, examine, config } = await deployment();
  await sweep({ mode: "observe" });
  expect(config.mode).toBe("act");
  expect((await examine()).map(({ text }) => text)).toContainEqual(
    expect.stringMatching(/^the mode is observe/),
  );
});

it.each([
  ["waits for the first sweep straight after a deployment", 0, true],
  ["does not wait an hour later", 3_600_000, false],
])("the doctor %s", async (_, age, passes) => {
  const { sweep, examine } = await deployment();
  const assets = new AssetBucket();
  const last = {
    by: "me",
    at: new Date(Date.now() - age),
    release: "1",
    isFinished: true,
    remaining: [],
  };
  assets.text = JSON.stringify({ last });
  vi.spyOn(S3Client.prototype, "send").mockImplementation((call) => assets.answer(call));
  const examined = examine();
  if (passes) {
    await expect.poll(() => console.error.mock.calls.join()).toContain("first sweep");
    await sweep();
  }
  const findings = (await examined).filter(({ about }) => ["sweep", "credentials"].includes(about));
  expect(findings.map(({ state }) => state === "ok")).toEqual([passes, passes]);
});
