import { expect, it } from "vitest";
import { expectDrained, expectQueuesEmpty, secondsBetween } from "../helpers/expect-drained.ts";
import { startSweeping } from "../helpers/launches.ts";
import { terminateEvent, testConfig } from "../helpers/samples.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

function expectUntouched(scenario: Scenario): void {
  expect(scenario.node()).toMatchObject({ eligible: true, drain: null, lastDrain: null });
  expect(scenario.witness.completions).toEqual([]);
}

it("leaves a group alone that is not in the configuration", async () => {
  const scenario = await Scenario.atWork({ config: { groups: [{ name: "other-clients" }] } });
  scenario.scaleIn();
  expect(await scenario.finished()).toBe("not-ours");
  await scenario.clock.advance(250);
  expectUntouched(scenario);
  expect(scenario.lifecycleState()).toBe("Terminating:Wait");
  expect(await scenario.history()).toContainEqual(expect.stringContaining(GROUP));
  expectQueuesEmpty(scenario);
});

it("leaves another account's instances alone", async () => {
  const { account } = testConfig();
  const scenario = await Scenario.atWork({ config: { account: "222222222222" } });
  scenario.scaleIn();
  expect(await scenario.finished()).toBe("not-ours");
  expectUntouched(scenario);
  expect(await scenario.history()).toContainEqual(expect.stringContaining(account));
  expectQueuesEmpty(scenario);
});

it("is not talked by an event into draining another group's instance", async () => {
  const scenario = new Scenario();
  const [other = ""] = scenario.cluster.addGroup({ name: "databases", instances: 1 });
  scenario.scaleIn(other);
  await scenario.clock.advance(5);
  const event = terminateEvent({ EC2InstanceId: other, AutoScalingGroupName: GROUP });
  await scenario.deliver(JSON.stringify(event));
  expect(await scenario.finished(other)).toBe("not-ours");
  expect(scenario.node(other)?.eligible).toBe(true);
});

it.each(["stop", "terminate"] as const)(
  "leaves an instance of no group alone that is asked about while Auto Scaling is away: %s",
  async (end) => {
    const scenario = new Scenario();
    const { aws, nomad } = scenario.cluster;
    const { id } = aws.ec2.run();
    await scenario.clock.advance(10);
    const { id: nodeId } = nomad.addNode({ instanceId: id });
    await scenario.clock.advance(10);
    aws.faults.breakDown("autoscaling:DescribeAutoScalingInstances");
    aws.ec2[end](id);
    await scenario.clock.advance(1);
    nomad.stopAgent(nodeId);
    aws.faults.heal();
    expect(await scenario.finished(id)).toBe("not-ours");
    await scenario.clock.advance(300);
    expect(nomad.node(nodeId)).toMatchObject({ eligible: true, drain: null, lastDrain: null });
    expectQueuesEmpty(scenario);
  },
);

it.each([
  ["Stopped", false],
  ["Stopped", true],
  ["Running", false],
] as const)(
  "drains an instance that a scale-in puts back into the warm pool (%s), and it serves again (events lost: %s)",
  async (state, isLost) => {
    const scenario = await Scenario.atWork();
    startSweeping(scenario);
    if (isLost) scenario.loseEvents();
    const { autoScaling } = scenario.cluster.aws;
    autoScaling.putWarmPool(GROUP, { state, maxPreparedCapacity: 3, reuseOnScaleIn: true });
    autoScaling.setDesiredCapacity(GROUP, 2);
    const pooled = () =>
      scenario.instances.find((id) => /^Warmed:/.test(`${scenario.lifecycleState(id)}`));
    await scenario.until(() => pooled() !== undefined, 1_200);
    const id = pooled() ?? "";
    expect(await scenario.finished(id)).toBe("warmed");
    expect(scenario.cluster.killed).toEqual([]);

    autoScaling.setDesiredCapacity(GROUP, 3);
    await scenario.until(() => scenario.lifecycleState(id) === "InService");
    await scenario.until(() => scenario.node(id)?.status === "ready");
    await scenario.until(() => scenario.node(id)?.eligible === true, 300);
    expect(scenario.node(id)?.drain).toBeNull();
    expectQueuesEmpty(scenario);
  },
);

it("takes what a hook sends to the queue directly, and its test notification", async () => {
  const scenario = new Scenario();
  scenario.cluster.aws.autoScaling.putHook(GROUP, {
    name: "drover-terminate",
    transition: "terminating",
    notificationTargetArn: scenario.queues.queue.arn,
  });
  await scenario.startWork();
  scenario.scaleIn();
  await expectDrained(scenario);
  await scenario.clock.advance(1_800);
  expectQueuesEmpty(scenario);

  // The notification alone is enough.
  scenario.cluster.aws.eventBridge.delivery = () => [];
  const [, second = ""] = scenario.instances;
  scenario.scaleIn(second);
  expect(await scenario.finished(second)).toBe("drained");
});

it("works on an instance until its end although the group shows it gone first", async () => {
  const scenario = await Scenario.atWork({ aws: { ec2: { shuttingDownSeconds: 300 } } });
  scenario.scaleIn();
  await expectDrained(scenario);
  expect(secondsBetween(scenario.letGoAt(), scenario.clock.now())).toBeGreaterThan(299);
});

it("drains the node that has the instance's name, not a newer one that claims the instance's id", async () => {
  const scenario = await Scenario.atWork();
  const { nomad } = scenario.cluster;
  const impostor = nomad.addNode({ instanceId: scenario.first, name: "impostor" });
  await scenario.clock.advance(10);
  scenario.scaleIn();
  await expectDrained(scenario);
  expect(scenario.witness.drainsBegun.get(impostor.id)).toBeUndefined();
  expect(nomad.node(impostor.id)).toMatchObject({ eligible: true, drain: null, lastDrain: null });
});
