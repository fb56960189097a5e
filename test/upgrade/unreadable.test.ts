import { Metrics } from "@aws-lambda-powertools/metrics";
import { expect, it, vi } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { HealWorld, Launches, startSettledSweeping, startSweeping } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

/** Stores an item that can't be read. @returns checks that it is untouched and was reported. */
function plant({ ports: { table } }: Scenario, item: object) {
  const metrics = vi.spyOn(Metrics.prototype, "addMetric");
  table.put(item);
  return () => {
    expect(table.get(item)).toEqual(item);
    expect(metrics.mock.calls.map(([name]) => name)).toContain(METRICS.unreadableItem);
  };
}

/** It is overdue, too, so the sweep finds it in the index. */
const unreadableRecord = (nodeId: string) => ({
  pk: `node#${nodeId}`,
  sk: "record",
  nodeId,
  flow: "of-a-newer-version",
  work: "open#0",
  nextTickAt: "2026-01-01T00:00:00.000Z",
});

it("holds a new instance at its hook, and lets it join once its record is repaired", async () => {
  const world = new Launches();
  startSweeping(world);
  const [id, other] = world.launch(2);
  const check = plant(world, unreadableRecord(id));
  await world.clock.advance(500);
  expect([id, other].map((each) => world.lifecycleState(each))).toEqual([
    "Pending:Wait",
    "InService",
  ]);
  check();
  const at = world.clock.now().toISOString();
  world.ports.table.put({
    ...{ pk: `node#${id}`, sk: "record", nodeId: id, flow: "drain-client", version: 1 },
    ...{ intents: [], progress: {}, drainId: "d", deadlineAt: at, createdAt: at },
    finished: { outcome: "warmed", why: "repaired", at },
  });
  await world.until(() => world.lifecycleState(id) === "InService", 600);
});

it("holds an instance that is to end, with its tasks, and keeps the event", async () => {
  const world = await Scenario.atWork();
  startSweeping(world);
  const check = plant(world, unreadableRecord(world.first));
  world.scaleIn();
  await world.clock.advance(3_600);
  expect(world.lifecycleState()).toBe("Terminating:Wait");
  expect(world.cluster.killed).toEqual([]);
  expect(world.queues.deadLetters.bodies()).toEqual(world.events);
  expect(world.metric(METRICS.sweepBlind)).toBe(0);
  check();
});

it("sweeps without the sweep's own item", async () => {
  const world = new HealWorld();
  await startSettledSweeping(world);
  const check = plant(world, { pk: "control", sk: "sweep", absences: "?" });
  world.cluster.aws.eventBridge.delivery = (event) =>
    event.source === "aws.autoscaling" ? [] : [0];
  world.scaleIn();
  expect(await world.finished(world.first, 900)).toBe("drained");
  check();
});

it("drains a terminating instance without the pool's budget, and starts no voluntary replacement", async () => {
  const world = await Runbooks.atWork();
  const check = plant(world, { pk: "pool#default", sk: "drain-budget", holders: "?" });
  const [, asked] = world.instances;
  world.ask("Replace Nodes", { nodes: [asked] });
  await world.clock.advance(600);
  expect(world.node(asked).eligible).toBe(true);
  expect(await world.finished(world.scaleIn(), 900)).toBe("drained");
  expect(world.metric(METRICS.awsRefused)).toBe(0);
  check();
});

it.each([
  { pk: `group#${GROUP}`, sk: "launch-breaker", counts: "?" },
  { pk: "control", sk: "mode", mode: "paused" },
])("abandons no instance without the $sk", async (item) => {
  const world = new Launches({ image: { failure: { kind: "no-nomad" } } });
  const check = plant(world, item);
  const id = world.launchOne();
  await world.clock.advance(1_800);
  expect(world.lifecycleState(id)).toBe("Pending:Wait");
  check();
});

it("resumes runs beside one that can't be read", async () => {
  const world = await Runbooks.atWork();
  const check = plant(world, { pk: "runs", sk: "newer" });
  const id = world.ask("Cordon Nodes", { nodes: [world.first] });
  await world.until(() => world.run(id)?.waiting !== undefined);
  world.runQueues.queue.purge();
  expect(await world.ended(id)).toMatchObject({ outcome: "done" });
  check();
});
