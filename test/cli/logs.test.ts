import { join } from "node:path";
import { CloudWatchLogsClient } from "@aws-sdk/client-cloudwatch-logs";
import { expect, it, vi } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";
import { drover } from "./in-process.ts";

// test/e2e/real/platform-parts.test.ts reads from an emulator of AWS.

/** Runs `drover logs` where the groups web and worker of job hello have written a line each. */
function logs(...args: string[]) {
  const line = { time: new Date(), namespace: "default", job: "hello", task: "t", allocation: "a" };
  const events = ["worker", "web"].map((group) => ({
    message: JSON.stringify({ ...line, group, message: "up" }),
  }));
  vi.spyOn(globalThis, "fetch").mockRejectedValue(new Error("STS does not answer"));
  vi.spyOn(CloudWatchLogsClient.prototype, "send").mockImplementation(async () => ({ events }));
  return drover(["logs", ...args, "--config", join(REPOSITORY, "examples/production.yaml")]);
}

it("prints only the lines of --group", async () => {
  const { code, stdout } = await logs("hello", "--group", "web");
  expect([code, stdout]).toEqual([0, expect.stringMatching(/^.* web\/t {2}up\n$/)]);
});

it("names the groups that have lines when --group has none", async () => {
  expect(await logs("hello", "--group", "wbe")).toEqual({
    code: 0,
    stdout: "",
    stderr: expect.stringMatching(/no lines of job hello .* in group wbe, only in web, worker/),
  });
});

it("does not blame the group when --task leaves no line", async () => {
  const { code, stderr } = await logs("hello", "--group", "web", "--task", "quiet");
  expect([code, stderr]).toEqual([0, expect.stringMatching(/no lines of job hello .* UTC\n/)]);
});
