import { describe, expect, it } from "vitest";
import { GroupName, RunId } from "../../core/contracts/ids.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { sampleConfig } from "../helpers/samples.ts";
import { GROUP } from "../helpers/scenario.ts";

const WEB = { id: "web", count: 3, stopTakesSeconds: 3 };

it("a run that ends at once publishes only its end, with the requester's name", async () => {
  const scenario = new Runbooks();
  const run = await scenario.runToEnd("Set Mode", { mode: "pause", by: "alice", dryRun: true });
  expect(run?.outcome).toBe("done");
  expect(scenario.told).toMatchObject([{ outcome: "done", by: "alice", dryRun: true }]);
});

describe("Set Mode", () => {
  it("pauses a group's operations, which resume when the pause expires", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    await scenario.runToEnd("Set Mode", { mode: "pause", group: GROUP, for: "20m" });
    scenario.ask("Drain Nodes", { nodes: [scenario.first] });
    await scenario.clock.advance(1_100);
    expect(scenario.node()?.eligible).toBe(true);
    await scenario.clock.advance(300);
    expect(scenario.node()?.eligible).toBe(false);
  });

  it("applies a group's pause to an instance whose group is only looked up in the middle of a pass", async () => {
    const scenario = await Runbooks.atWork({ group: { template: { spot: true } } }, WEB);
    await scenario.runToEnd("Set Mode", { mode: "pause", group: GROUP });
    // Auto Scaling does not answer when the warning arrives, so the group is known only in the middle of the pass.
    scenario.cluster.aws.faults.breakDown("autoscaling:DescribeAutoScalingInstances", 1);
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);
    await scenario.clock.advance(60);
    expect(scenario.node()).toMatchObject({ eligible: true, drain: null });
    expect((await scenario.history()).join()).not.toContain("would have");
  });

  it("ends a pause after an hour by default, and returns to the mode that was set by hand", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    scenario.control.turn("observe");
    await scenario.runToEnd("Set Mode", { mode: "pause" });
    const modes = async () => (await scenario.ports.runner()).ports.control.mode();
    expect(await modes()).toBe("pause");
    await scenario.clock.advance(3_700);
    expect(await modes()).toBe("observe");
  });

  it("applies a stricter global mode to groups that have their own mode", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const modeOfGroup = async () =>
      (await (await scenario.ports.runner()).ports.control.modes())(GroupName.parse(GROUP));
    await scenario.runToEnd("Set Mode", { mode: "act", group: GROUP });
    await scenario.runToEnd("Set Mode", { mode: "observe", for: "20m" });
    expect(await modeOfGroup()).toBe("observe");
    await scenario.clock.advance(1_300);
    expect(await modeOfGroup()).toBe("act");
    await scenario.runToEnd("Set Mode", { mode: "observe" });
    expect(await modeOfGroup()).toBe("observe");
  });

  it.each([{}, { for: "20m" }])("does not end the pause of a group (%o)", async (time) => {
    const scenario = await Runbooks.atWork({}, WEB);
    await scenario.runToEnd("Set Mode", { mode: "pause", group: GROUP, for: "4h" });
    await scenario.runToEnd("Set Mode", { mode: "act", ...time });
    const modes = await (await scenario.ports.runner()).ports.control.modes();
    expect([modes(), modes(GroupName.parse(GROUP))]).toEqual(["act", "pause"]);
  });

  it("does not cut a longer pause short, and says when it ends", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const long = await scenario.runToEnd("Set Mode", { mode: "pause", for: "4h" });
    const short = await scenario.runToEnd("Set Mode", { mode: "pause", for: "10m" });
    expect(short?.why).toBe(long?.why);
    expect(await scenario.runToEnd("Set Mode", { mode: "act" })).toMatchObject({
      why: "Drover is in the mode act",
    });
  });

  it("refuses an unknown group, and accepts the corrected request under the same id", async () => {
    const scenario = new Runbooks();
    const end = await scenario.runToEnd("Set Mode", { mode: "pause", group: "webb", id: "a" });
    expect(end).toMatchObject({ outcome: "refused", why: expect.stringContaining("webb") });
    scenario.ask("Set Mode", { mode: "pause", group: GROUP, id: "a" });
    await scenario.clock.advance(10);
    expect(scenario.run(RunId.parse("a"))?.finished).toMatchObject({ outcome: "done" });
  });
});

it("Redrive Dead Letters makes a function process its dead letters again", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const { queue, deadLetters } = scenario.queues;
  deadLetters.send(JSON.stringify({ Event: "autoscaling:TEST_NOTIFICATION" }));
  await scenario.runToEnd("Redrive Dead Letters", { function: "drain-client" });
  await scenario.clock.advance(1);
  expect([...queue.bodies(), ...deadLetters.bodies()]).toEqual([]);
});

it("Redrive Dead Letters can be stopped, and refuses a function that is not deployed", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  scenario.cluster.aws.faults.breakDown("sqs:StartMessageMoveTask");
  const id = scenario.ask("Redrive Dead Letters", { function: "drain-client" });
  await scenario.clock.advance(60);
  await scenario.runToEnd("Stop Run", { run: id });
  expect(await scenario.ended(id, 60)).toMatchObject({ outcome: "stopped", why: "a test" });
  expect(await scenario.runToEnd("Redrive Dead Letters", { function: "notify" })).toMatchObject({
    outcome: "refused",
    why: "notify is not deployed",
  });
});

it("an alarm starts a runbook, as the configuration says", async () => {
  const { on } = sampleConfig().runbooks ?? {};
  const scenario = await Runbooks.atWork({ on }, WEB);
  const { aws } = scenario.cluster;
  const dimensions = { InstanceId: scenario.first };
  const metrics = [{ metricStat: { metric: { name: "disk_used_percent", dimensions } } }];
  const alarm = (alarmName: string) => ({
    source: "aws.cloudwatch",
    detailType: "CloudWatch Alarm State Change",
    detail: { alarmName, state: { value: "ALARM" }, configuration: { metrics } },
  });
  aws.eventBridge.emit(alarm("cpu-busy-1"));
  await scenario.clock.advance(60);
  expect(scenario.runs()).toEqual([]);
  aws.eventBridge.emit(alarm("disk-full-1"));
  await scenario.clock.advance(60);
  expect(scenario.runs()).toMatchObject([
    {
      id: expect.stringMatching(/^disk-full:/),
      runbook: "Replace Nodes",
      asked: { nodes: [scenario.first] },
    },
  ]);
  expect(await scenario.finished()).toBe("drained");
});

describe("Stop Run", () => {
  it("releases the waiting nodes, and leaves the drained node cordoned; Continue Run goes on", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const nodes = scenario.instances.slice(0, 2);
    const id = scenario.ask("Drain Nodes", { nodes, for: "10m" });
    await scenario.clock.advance(120);
    const [drained] = nodes.filter((each) => !scenario.node(each)?.eligible);
    const [waiting = ""] = nodes.filter((each) => each !== drained);
    await scenario.runToEnd("Stop Run", { run: id });
    expect(await scenario.ended(id)).toMatchObject({ outcome: "stopped" });
    expect(await scenario.finished(waiting)).toBe("released");
    expect((await scenario.record(waiting))?.finished?.why).toBe(
      "the run has withdrawn its request",
    );
    expect(scenario.node(drained)?.eligible).toBe(false);

    await scenario.runToEnd("Continue Run", { run: id });
    await scenario.clock.advance(120);
    expect(scenario.run(id)).toMatchObject({ continued: 1 });
    expect((await scenario.record(waiting))?.finished).toBeUndefined();
  });

  it("refuses a run that has ended", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    await scenario.runToEnd("Release Nodes", { nodes: [scenario.first], id: "a" });
    const end = await scenario.runToEnd("Stop Run", { run: "a" });
    expect(end).toMatchObject({ outcome: "refused", why: "run a has ended" });
  });
});
