// An event names a hook with a token that is forged, or that of an earlier wait. The real wait must not time out.
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { Launches, startSweeping, TERMINATE_HOOK } from "../helpers/launches.ts";
import { sampleEvent, terminateEvent } from "../helpers/samples.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const LONG = { id: "report", type: "batch", count: 3, runsSeconds: 400 } as const;
const HOOKS = { group: { hooks: [{ ...TERMINATE_HOOK, heartbeatTimeoutSeconds: 120 }] } };

function sendWrongEvent(world: Scenario, group = GROUP): void {
  const detail = { EC2InstanceId: world.first, AutoScalingGroupName: group };
  const event = terminateEvent(detail, { time: world.clock.now().toISOString() });
  world.queues.queue.send(JSON.stringify(event));
}

async function expectCompleted(world: Scenario): Promise<void> {
  expect(await world.finished()).toBe("drained");
  expect(world.cluster.killed).toEqual([]);
  expect(world.witness.completions).toHaveLength(1);
  expect(world.metric(METRICS.hookLost)).toBe(0);
}

it.each([GROUP, "another-group"])(
  "a terminate hook is completed when an event of %s follows before AWS has confirmed the real one",
  async (group) => {
    const config = { groups: [{ name: GROUP }, { name: "another-group" }] };
    const world = await Scenario.atWork({ ...HOOKS, config }, LONG);
    const { faults } = world.cluster.aws;
    faults.throttle("autoscaling:DescribeAutoScalingInstances");
    await world.scaleInAndBegin();
    sendWrongEvent(world, group);
    await world.clock.advance(5);
    faults.heal();
    await expectCompleted(world);
  },
);

it("a terminate hook is completed once when a second event follows the real one", async () => {
  const world = await Scenario.atWork(HOOKS, LONG);
  await world.scaleInAndBegin();
  sendWrongEvent(world);
  await expectCompleted(world);
});

it("a terminate hook is completed when the real event is lost", async () => {
  const world = await Scenario.atWork(HOOKS, LONG);
  world.loseEvents();
  await world.scaleInAndBegin();
  sendWrongEvent(world);
  await expectCompleted(world);
});

it("a terminate hook is completed when its only event names another group", async () => {
  const config = { groups: [{ name: GROUP }, { name: "another-group" }] };
  const world = await Scenario.atWork({ ...HOOKS, config }, { id: "web", count: 3 });
  world.cluster.addGroup({ name: "another-group", instances: 1, ...HOOKS.group });
  world.loseEvents();
  startSweeping(world);
  sendWrongEvent(world, "another-group");
  await world.clock.advance(1);
  world.scaleIn();
  await expectCompleted(world);
});

it("a launch hook is completed when the real event is lost", async () => {
  const world = new Launches();
  world.loseEvents();
  const id = world.launchOne();
  await world.until(() => world.lifecycleState(id) === "Pending:Wait");
  const sample = sampleEvent("launch-lifecycle-action");
  const detail = { ...(sample.detail as object), EC2InstanceId: id };
  const event = { ...sample, time: world.clock.now().toISOString(), detail };
  world.queuesOf.get("join-client")?.queue.send(JSON.stringify(event));
  expect(await world.finished(id)).toBe("joined");
  await world.clock.advance(30);
  expect(world.lifecycleState(id)).toBe("InService");
});

it("a launch hook is completed when its only event names another group", async () => {
  const world = new Launches({ config: { groups: [{ name: GROUP }, { name: "another-group" }] } });
  world.loseEvents();
  startSweeping(world);
  const id = world.launchOne();
  await world.until(() => world.lifecycleState(id) === "Pending:Wait");
  const sample = sampleEvent("launch-lifecycle-action");
  const named = { EC2InstanceId: id, AutoScalingGroupName: "another-group" };
  const detail = { ...(sample.detail as object), ...named };
  const event = { ...sample, time: world.clock.now().toISOString(), detail };
  world.queuesOf.get("join-client")?.queue.send(JSON.stringify(event));
  await world.clock.advance(180);
  expect(world.lifecycleState(id)).toBe("InService");
  expect(await world.record(id)).toMatchObject({ group: GROUP, finished: { outcome: "joined" } });
});

it("another tool's hook is not completed because an event names a group in which it is Drover's", async () => {
  const groups = [{ name: GROUP, terminateHooks: ["own"] }, { name: "another-group" }];
  const world = await Scenario.atWork({ ...HOOKS, config: { groups } }, { id: "web", count: 3 });
  world.loseEvents();
  await world.scaleInAndBegin();
  sendWrongEvent(world, "another-group");
  await world.clock.advance(100);
  expect(world.running()).toEqual([]);
  expect(world.lifecycleState()).toBe("Terminating:Wait");
});
