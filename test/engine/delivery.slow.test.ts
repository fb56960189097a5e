import { expect, it } from "vitest";
import type { Ports } from "../../core/cluster/ports/index.ts";
import { replayEntry } from "../../core/contracts/events/replay.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import { queueHandler } from "../../lambdas/runtime/handler.ts";
import { plusSeconds, VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";
import { createFlowQueues } from "../../local/stack/queues.ts";
import { BusyPoller } from "../helpers/busy-poller.ts";
import { aroundPortCalls } from "../helpers/crash.ts";
import { expectDrained, expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { startSweeping } from "../helpers/launches.ts";
import { ModelPorts, Witness } from "../helpers/model-ports.ts";
import { terminateEvent, testConfig } from "../helpers/samples.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const LONG = TIMINGS.visibilityTimeoutSeconds * TIMINGS.deadLetterAfter;

/** How EventBridge may deliver one event: seconds after it happened. */
const DELIVERIES: readonly (readonly [string, readonly number[]])[] = [
  ["many times", [0, 0, 1, 1, 2, 5, 9, 15, 30, 60]],
  ["minutes late", [200]],
  ["again after all is over", [0, 400, 2_000]],
];

it.each(DELIVERIES)("an event that comes %s is one drain", async (_how, delays) => {
  const scenario = new Scenario();
  scenario.cluster.aws.eventBridge.delivery = () => delays;
  await scenario.startWork();
  scenario.scaleIn();
  await scenario.finished();
  await scenario.clock.advance(2_000 + LONG);
  await expectDrained(scenario);
  expect(scenario.drainEnds()).toHaveLength(1);
  expectQueuesEmpty(scenario);
});

// The hook runs out by itself after 300 s, and EC2 forgets the instance an hour later.
it.each([600, 8_000])("does nothing but clean up when the event comes %i s late", async (delay) => {
  const scenario = await Scenario.atWork();
  scenario.cluster.aws.eventBridge.delivery = () => [delay];
  scenario.scaleIn();
  await scenario.clock.advance(delay + 10);

  expect(await scenario.finished()).toBe("instance-gone");
  expect(scenario.node()).toBeUndefined();
  expect(scenario.witness.completions).toEqual([]);
  expect(scenario.cluster.nomad.state.nodes.size).toBe(2);
  expectQueuesEmpty(scenario);
});

it.each([1, 10, 60])("waits for an instance that an event announces %i s early", async (lead) => {
  const timings = { waitBeginsSeconds: lead + 1, eventLeadSeconds: lead };
  const scenario = await Scenario.atWork({ aws: { autoScaling: timings } });
  scenario.scaleIn();
  await expectDrained(scenario);
  expectQueuesEmpty(scenario);
});

it("counts the time from a hook's event that comes late and during a pass, which the sweep began", async () => {
  let arrive: (() => Promise<void>) | undefined;
  const ports = (inner: Ports) =>
    aroundPortCalls(inner, async (carryOut, _, name) => {
      const result = await carryOut();
      if (name === "nomad.setEligibility") await arrive?.();
      return result;
    });
  const scenario = await Scenario.atWork({ ports, drain: { timeoutSeconds: 600 } });
  startSweeping(scenario);
  scenario.cluster.aws.eventBridge.delivery = (event) => {
    arrive ??= () => scenario.deliver(JSON.stringify(event));
    return [];
  };
  scenario.scaleIn();
  const leftAt = scenario.clock.now();
  expect(await scenario.finished()).toBe("drained");
  const { deadlineAt, intents } = (await scenario.record()) ?? {};
  expect(deadlineAt?.getTime()).toBeLessThan(plusSeconds(leftAt, 605).getTime());
  expect(intents?.map(({ hook }) => hook?.token)).toEqual([expect.any(String)]);
});

function replay(scenario: Scenario, event: unknown): void {
  scenario.cluster.aws.eventBridge.putEvents([replayEntry(event, "drover")]);
}

// ADR 3.
it("leaves an instance in service alone, whatever a replayed event says", async () => {
  const scenario = await Scenario.atWork({}, { id: "web", count: 3 });
  const before = scenario.cluster.running(scenario.first);
  replay(scenario, terminateEvent({ EC2InstanceId: scenario.first, AutoScalingGroupName: GROUP }));

  expect(await scenario.finished()).toBe("cancelled");
  await scenario.clock.advance(600);
  expect(scenario.node()).toMatchObject({ eligible: true, drain: null, lastDrain: null });
  expect(scenario.cluster.running(scenario.first)).toEqual(before);
  expect(scenario.lifecycleState()).toBe("InService");
  expect(await scenario.history()).toContainEqual(
    expect.stringContaining("the instance's lifecycle state is InService"),
  );
  expectQueuesEmpty(scenario);
});

/** A batch job that keeps the node busy for ten minutes. */
async function longWork(scenario: Scenario): Promise<void> {
  scenario.cluster.nomad.registerJob({ id: "report", type: "batch", count: 3, runsSeconds: 600 });
  await scenario.clock.advance(30);
}

/** The ids of the ticks in the queue that the record would still follow, each once. */
async function liveTicks(scenario: Scenario): Promise<string[]> {
  const { tick } = (await scenario.record()) ?? {};
  const bodies = scenario.queues.queue.bodies().filter((body) => body.includes("tickId"));
  const ids = bodies.map((body) => String(JSON.parse(body).tickId));
  return [...new Set(ids)].filter((id) => id === tick?.id);
}

it("has one chain of ticks a node, whatever is delivered twice", async () => {
  const scenario = new Scenario();
  await longWork(scenario);
  scenario.scaleIn();
  for (let second = 0; second < 300; second++) {
    if (second % 7 === 0) scenario.queues.queue.duplicateNext(2);
    if (second % 11 === 0) for (const event of scenario.events) scenario.queues.queue.send(event);
    await scenario.clock.advance(1);
    expect((await liveTicks(scenario)).length).toBeLessThanOrEqual(1);
    expect(scenario.queues.queue.bodies().length).toBeLessThanOrEqual(4);
  }
  scenario.queues.queue.duplicateNext(0);
  await scenario.clock.advance(60);

  const before = scenario.metric(METRICS.pass);
  await scenario.clock.advance(100);
  expect(scenario.metric(METRICS.pass) - before).toBeLessThanOrEqual(51);
  expect(scenario.queues.queue.bodies()).toHaveLength(1);
  await scenario.finished();
  await scenario.clock.advance(60);
  await expectDrained(scenario);
  expectQueuesEmpty(scenario);
});

const wrong = terminateEvent();
const BAD: Record<string, string> = {
  "no JSON": "{ not json",
  "no event": JSON.stringify({ hello: "world" }),
  "an unknown event": JSON.stringify({ ...wrong, "detail-type": "EC2 Something New" }),
  "an event without its instance": JSON.stringify({
    ...wrong,
    detail: { ...wrong.detail, EC2InstanceId: "not-an-instance" },
  }),
  "a tick without its id": JSON.stringify({ nodeId: "i-0123456789abcdef0", tickId: "" }),
};

it("works on the good messages of a batch; the bad ones end in the dead-letter queue", async () => {
  const scenario = new Scenario();
  const { queue, deadLetters } = scenario.queues;
  await scenario.startWork();
  for (const body of Object.values(BAD)) queue.send(body);
  // A tick of a node nobody knows is no mistake.
  queue.send(JSON.stringify({ nodeId: "i-0123456789abcdef0", tickId: "gone" }));
  for (const id of scenario.instances.slice(0, 2)) scenario.scaleIn(id);
  for (const id of scenario.instances.slice(0, 2)) await scenario.finished(id);
  for (const id of scenario.instances.slice(0, 2)) await expectDrained(scenario, id);

  await scenario.clock.advance(TIMINGS.visibilityTimeoutSeconds * (TIMINGS.deadLetterAfter + 1));
  expect(deadLetters.bodies().sort()).toEqual(Object.values(BAD).sort());
  expect(queue.bodies()).toEqual([]);
  const bad = Object.keys(BAD).length;
  expect(scenario.metric(METRICS.unparsable) % bad).toBe(0);
});

/** So slow that one function instance needs many seconds for all of them. */
const SLOW = { autoScaling: 600, compute: 600 };

it("of more warnings than a function can work on at once, all nodes are ineligible before the first drains", async () => {
  const clock = new VirtualClock();
  const cluster = new ModelCluster(clock);
  const witness = new Witness(cluster, clock);
  const ids = cluster.addGroup({
    name: GROUP,
    instances: 80,
    hooks: [],
    template: { spot: true },
  });
  const taken = ids.slice(0, 60);
  const { nomad, aws } = cluster;
  const config = testConfig({ groups: [{ name: GROUP }] });
  const worker = await new ModelPorts(cluster, config, witness).worker("drain-client");
  const { queue } = createFlowQueues(aws, "drain-client", "drover");
  const poller = new BusyPoller(queue, clock, 1, SLOW);
  poller.start(queueHandler(() => ({ ...worker, ports: poller.priced(worker.ports) })));
  nomad.registerJob({ id: "web", count: 80, stopTakesSeconds: 2 });
  await clock.advance(60);
  const warnedAt = clock.now();
  // The first comes alone, and does not look like one of many.
  for (const [n, id] of taken.entries()) {
    clock.at(plusSeconds(warnedAt, n / taken.length), () => aws.ec2.interruptSpot(id));
  }
  await clock.advance(119);
  const nodeIds = taken.map((id) => cluster.nodeId(id));
  const ineligible = nodeIds.map((id) => witness.ineligibleAt.get(id)?.getTime() ?? Infinity);
  const drains = nodeIds.map((id) => witness.drainBegunAt.get(id)?.getTime() ?? Infinity);
  const spread = (Math.max(...ineligible) - Math.min(...ineligible)) / 1_000;
  // Longer than the pause that a node alone makes.
  expect(spread).toBeGreaterThan(3);
  expect(Math.max(...ineligible)).toBeLessThanOrEqual(Math.min(...drains));
  expect(taken.filter((id) => cluster.running(id).length > 0)).toEqual([]);
});
