import { readFileSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { parse } from "yaml";
import { triggerErrors } from "../../core/contracts/events/runbooks.ts";
import { putTrigger } from "../../local/stack/queues.ts";
import { LOCAL_BUS } from "../../local/stack/stack.ts";
import { observedCluster } from "../helpers/observed.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { sampleEvent } from "../helpers/samples.ts";
import { BUS } from "../helpers/scenario.ts";

const ARN = "arn:aws:ec2:eu-central-1:111111111111:instance/";
const rule = (run: string, fields = {}) => ({
  ...{ name: "rule", pattern: { source: ["aws.tag"] }, run },
  with: { why: "a rule", nodes: "$.resources", ...fields },
});

/** A group with these entries in runbooks.on. */
async function wired(on: object[], ...jobs: object[]) {
  const image = { introductionPath: false, defaultIneligible: false } as const;
  const group = { instances: 4, maxSize: 6, image };
  const world = await Runbooks.atWork(
    { on, group },
    { id: "web", count: 4, stopTakesSeconds: 3 },
    ...jobs,
  );
  const { aws } = world.cluster;
  expect(triggerErrors(world.config.runbooks.on)).toEqual([]);
  async function fire(seconds = 120, event = {}) {
    const resources = [ARN + world.first];
    aws.eventBridge.emit({
      source: "aws.tag",
      detailType: "Tag Change on Resource",
      detail: {},
      resources,
      ...event,
    });
    await world.clock.advance(seconds);
  }
  const ends = () => world.told.flatMap(({ outcome }) => (outcome === "started" ? [] : outcome));
  return { world, aws, fire, ends, nodes: [world.first] };
}

describe("a rule's request", () => {
  it.each([
    ["Drain Nodes", "1h", "Cordon Nodes", "10m"],
    ["Drain Nodes", "10m", "Cordon Nodes", "1h"],
    ["Cordon Nodes", "1h", "Drain Nodes", "10m"],
    ["Drain Nodes", "10m", "Drain Nodes", "1h"],
  ])("adds to %s for %s with %s for %s", async (earlier, first, run, second) => {
    // `by` and `id` do not decide what counts as a rule.
    const { world, fire, ends, nodes } = await wired([
      rule(run, { for: second, by: "me", id: "mine" }),
    ]);
    world.ask(earlier, { nodes, for: first });
    await world.clock.advance(2);
    await fire(3_000);
    expect([world.node().eligible, world.cluster.running(world.first)]).toEqual([false, []]);
    expect(ends()).toEqual(["done", "done"]);
    await world.clock.advance(900);
    expect(world.node().eligible).toBe(true);
  });

  it("does not cancel a replacement", async () => {
    const { world, aws, fire, ends, nodes } = await wired([rule("Cordon Nodes")]);
    world.ask("Replace Nodes", { nodes });
    await world.clock.advance(2);
    await fire(600);
    expect([aws.ec2.get(world.first).state, ...ends()]).toEqual(["terminated", "done", "done"]);
  });

  it.each(["Replace Nodes", "Drain Nodes"])(
    "for %s succeeds six times for one node",
    async (run) => {
      const { fire, ends } = await wired([rule(run)]);
      for (const seconds of [0, 0, 1, 1, 5, 600]) await fire(seconds);
      expect(ends()).toEqual(Array(6).fill("done"));
    },
  );

  it("can release a node", async () => {
    const { world, fire, nodes } = await wired([rule("Release Nodes")]);
    await world.runToEnd("Drain Nodes", { nodes, for: "7d" });
    await fire();
    expect(world.node().eligible).toBe(true);
  });

  it("is shortened by a person's", async () => {
    const { world, fire, nodes } = await wired([rule("Drain Nodes", { for: "7d" })]);
    await fire();
    world.ask("Cordon Nodes", { nodes, for: "10m" });
    await world.clock.advance(900);
    expect(world.node().eligible).toBe(true);
  });

  it("shares the failure of the earlier request, to which its accepted downtime does not spread", async () => {
    const { world, fire, ends } = await wired([rule("Drain Nodes", { acceptDowntime: ["*"] })], {
      id: "single",
    });
    const id = world.instances.find((each) => world.cluster.running(each).length > 1);
    world.ask("Replace Nodes", { nodes: [id] });
    await world.clock.advance(10);
    await fire(600, { resources: [id] });
    expect([ends(), world.cluster.running(id).length]).toEqual([[], 2]);
    await world.clock.advance(6 * 3_600);
    expect(ends()).toEqual(["incomplete", "incomplete"]);
  });

  it.each(["is blocked", "is stopped"])(
    "for a replacement that %s leaves the earlier cordon",
    async (fate) => {
      const { world, fire } = await wired([rule("Replace Nodes", { id: "mine" })], {
        id: "single",
      });
      const id = world.instances.find((each) => world.cluster.running(each).length > 1);
      await world.runToEnd("Cordon Nodes", { nodes: [id], for: "7h" });
      await fire(600, { resources: [id] });
      expect(world.node(id).eligible).toBe(false);
      if (fate === "is stopped") world.ask("Stop Run", { run: "mine" });
      await world.clock.advance(6.5 * 3_600);
      expect(world.node(id).eligible).toBe(false);
      await world.clock.advance(1_800);
      expect(world.node(id).eligible).toBe(true);
    },
  );
});

it("a rule that fires for every instance waits at its breaker, and one mail names it", async () => {
  const edit = (file) => file.replace(/^mode: observe/m, "mode: act");
  const { aws, clock } = await observedCluster({ group: { instances: 8, maxSize: 9 }, edit });
  const queue = aws.sqs.queues().find(({ name }) => name === "run-runbook");
  putTrigger(aws, { ...rule("Replace Nodes"), name: "disk-full" }, { queue });
  const { members } = aws.autoScaling.group("clients");
  const [byHand, ...fired] = members.keys();
  const left = () => fired.filter((id) => members.has(id)).length;
  for (const id of fired) {
    aws.eventBridge.emit({ source: "aws.tag", detailType: "Event", detail: {}, resources: [id] });
    await clock.advance(400);
  }
  expect(left()).toBe(2);
  const Detail = JSON.stringify({ nodes: [byHand], why: "by hand" });
  aws.eventBridge.putEvents([
    { EventBusName: LOCAL_BUS, Source: "drover.runbook", DetailType: "Replace Nodes", Detail },
  ]);
  await clock.advance(400);
  expect([members.has(byHand), left()]).toEqual([false, 2]);
  await clock.advance(1_800);
  expect(left()).toBe(0);
  expect(aws.mails.map(({ text }) => text)).toEqual([
    expect.stringContaining("the rule disk-full"),
  ]);
});

it("a rule's replacement is given up if the breaker stays open for all of its patience", async () => {
  const policies = {
    heal: { breaker: { replacements: 1, windowSeconds: 7_200 } },
    events: { patienceSeconds: 1_800 },
  };
  const world = await Runbooks.atWork(
    { on: [rule("Replace Nodes")], policies },
    { id: "web", count: 2 },
  );
  const [first, second] = world.instances;
  for (const id of [first, second]) {
    const event = { source: "aws.tag", detailType: "Event", detail: {}, resources: [id] };
    world.cluster.aws.eventBridge.emit(event);
    await world.clock.advance(300);
  }
  expect(await world.finished(second, 1_800)).toBe("held-off");
  expect((await world.record(second)).finished.why).toContain("asks for another replacement");
  expect(world.node(second)).toMatchObject({ eligible: true, lastDrain: null });
});

describe("a reason from the event", () => {
  const on = [rule("Cordon Nodes", { why: "$.detail.text" })];

  it("is redacted, and then shortened", async () => {
    const { world, fire, ends } = await wired(on);
    await fire(60, {
      detail: { text: `${"x".repeat(465)} hvs.${"S".repeat(30)} ${"y".repeat(900)}` },
    });
    expect(ends()).toEqual(["done"]);
    expect(world.runs()[0].asked.why).toMatch(/^x+ \[redacted\] y+…$/);
  });

  it("starts no run if it has a quote, which EventBridge does not escape", async () => {
    const { world, fire } = await wired(on);
    await fire(60, { detail: { text: 'the "root" disk' } });
    expect(world.runs()).toEqual([]);
  });
});

describe("the manual's recipe for", () => {
  const page = readFileSync(new URL("../../docs/tasks/runbooks.md", import.meta.url), "utf8");
  const recipe = (heading: string) =>
    parse(/```(?:yaml|json)\n(.*?)```/s.exec(page.split(`# ${heading}\n`)[1])[1]);

  it("an alarm replaces its instance", async () => {
    const { world, aws, fire } = await wired(recipe("An alarm").runbooks.on);
    const {
      source,
      "detail-type": detailType,
      detail,
    } = structuredClone(sampleEvent("alarm-status-check-system"));
    detail.alarmName = "disk-full-clients";
    detail.configuration.metrics[0].metricStat.metric.dimensions.InstanceId = world.first;
    await fire(600, { source, detailType, detail });
    expect(aws.ec2.get(world.first).state).toBe("terminated");
  });

  it("a Security Hub finding cordons its instance", async () => {
    const { world, fire } = await wired(recipe("A Security Hub finding"));
    const imported = (Label) => ({
      source: "aws.securityhub",
      detailType: "Security Hub Findings - Imported",
      resources: ["arn:aws:securityhub:eu-central-1::product/aws/guardduty/finding"],
      detail: {
        findings: [
          {
            ...{
              Title: 'A "quoted" title',
              Severity: { Label },
              RecordState: "ACTIVE",
              Workflow: { Status: "NEW" },
            },
            Resources: [
              {
                Type: "AwsEc2Instance",
                Id: ARN + world.first,
                Tags: { "aws:autoscaling:groupName": "nomad-clients" },
              },
            ],
          },
        ],
      },
    });
    await fire(60, imported("LOW"));
    expect(world.node().eligible).toBe(true);
    await fire(60, imported("CRITICAL"));
    expect(world.node().eligible).toBe(false);
  });

  it("a schedule starts a run each time", async () => {
    const { world, aws, ends } = await wired([]);
    const { EventBridgeParameters, Input } = recipe("From a schedule");
    for (const _ of [1, 2]) {
      aws.eventBridge.putEvents([{ EventBusName: BUS, ...EventBridgeParameters, Detail: Input }]);
      await world.clock.advance(60);
    }
    expect(ends()).toEqual(["done", "done"]);
  });

  it("a step after a drain gets the drained nodes, and no dry run", async () => {
    const { world, aws, nodes } = await wired([]);
    const received = [];
    const targets = [{ send: (body) => received.push(JSON.parse(body).detail.nodes) }];
    aws.eventBridge.putRule(BUS, {
      name: "own",
      pattern: recipe("Your own step after a drain"),
      targets,
    });
    await world.runToEnd("Drain Nodes", { nodes, dryRun: true });
    await world.runToEnd("Drain Nodes", { nodes });
    expect(received).toEqual([nodes]);
  });
});
