import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { DEFAULT_LOCAL_CONFIG } from "../../local/stack/config.ts";
import { type LocalStack, startLocalStack } from "../../local/stack/stack.ts";
import { runCli } from "../helpers/cli.ts";
import { drover, rowsOf } from "./in-process.ts";

const [SAMPLE = "", LEAVING = ""] = DEFAULT_LOCAL_CONFIG.groups[0]?.instances ?? [];
const TERMINATE_EVENT = "examples/terminate-event.json";

let stack: LocalStack;

beforeAll(async () => {
  stack = await startLocalStack({
    config: DEFAULT_LOCAL_CONFIG,
    // Consul misses an agent within 10 s; before, its node would have to be watched for longer.
    timings: { ec2: { shuttingDownSeconds: 11 }, downAfter: { least: 1, most: 2 } },
  });
  stack.cluster.nomad.registerJob({ id: "agent", type: "system", stopTakesSeconds: 4 });
});
afterAll(() => stack.stop());

const run = (...command: Parameters<typeof drover>[0]) => drover(command, stack.environment);

describe("a scale-in on the local stack, seen through the CLI", () => {
  it("shows no operation in progress before the scale-in", async () => {
    expect((await run("status", "--all")).stdout).toBe("No node operation is in progress.\n");
    expect((await run("status", "--json")).stdout).toBe("[]\n");
  });

  it("is followed to its end, with the hook completed after the last task", async () => {
    const { aws, nomad } = stack.cluster;
    const followed = run("history", LEAVING, "--follow", "--json");
    // The work can't end while nobody has looked at it.
    nomad.faults.set("away");
    aws.autoScaling.terminateInstance(LEAVING, true);
    await expect
      .poll(async () => JSON.parse((await run("status", "--json")).stdout), { interval: 300 })
      .toMatchObject([{ nodeId: LEAVING, group: "nomad-clients" }]);
    expect(rowsOf((await run("status", "--all")).stdout)[1]).toMatch(
      /i-0123456789abcdef1 .* nomad-clients .* terminate-hook .* in \d+ s/,
    );
    nomad.faults.clear();

    const { code, stdout, stderr } = await followed;
    expect(stderr).toBe(`there is no history of ${LEAVING} yet: waiting for its first entry\n`);
    expect(code).toBe(0);
    const deeds = stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line))
      .filter(({ kind }) => kind === "did")
      .map(({ step }) => step);
    const cleanUps = ["clean up", "clean up", "clean up"];
    expect(deeds).toEqual(["make ineligible", "drain", "complete the hook", ...cleanUps]);
    expect(stack.cluster.killed).toEqual([]);
    expect(stack.cluster.aws.ec2.find(LEAVING)?.state).toBe("terminated");
    expect((await run("status", "--all")).stdout).toBe("No node operation is in progress.\n");
  });

  it("is shown as a timeline, plain when it is no terminal", async () => {
    const { stdout } = await run("history", LEAVING);
    expect(stdout).toMatch(/^[\d-]{10} [\d:]{8} UTC +\+0\.0s {2}find the node /);
    expect(stdout).toContain("* completed hook drover-terminate with CONTINUE");
    expect(stdout).not.toContain("\u001b[");
  });
});

describe("put-event", () => {
  it("replays a sample as it is, which does not touch a node in service", async () => {
    const { code, stdout } = await run("put-event", TERMINATE_EVENT, "--now");
    expect(stdout).toContain("put EC2 Instance-terminate Lifecycle Action on drover-local");
    expect(code).toBe(0);
    await expect
      .poll(async () => (await run("history", SAMPLE)).stdout, { interval: 300 })
      .toContain(
        "the instance is not terminating, and the instance's lifecycle state is InService",
      );
    const node = stack.cluster.nomad.node(stack.cluster.nodeId(SAMPLE));
    expect(node).toMatchObject({ eligible: true, drain: null });
  });

  it("reads standard input, and answers in JSON", async () => {
    const event = { source: "acme", "detail-type": "Something" };
    const args = ["put-event", "-", "--no-check", "--json"];
    const { stdout } = await runCli(args, stack.environment, JSON.stringify(event));
    expect(JSON.parse(stdout)).toMatchObject({ bus: "drover-local" });
    const { stderr } = await runCli(["put-event", "-"], stack.environment, "{ not json");
    expect(stderr).toMatch(/^drover: standard input holds no event: /);
  });
});

it("says what to do when its port is taken", async () => {
  const { port } = new URL(stack.awsEndpoint);
  const { code, stderr } = await drover(["local", "--port", port], stack.environment);
  expect(stderr).toMatch(
    /^drover: the port is taken: choose another one with --port \(.*EADDRINUSE.*\)\n$/,
  );
  expect(code).toBe(1);
});
