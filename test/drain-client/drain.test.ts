import { describe, expect, it } from "vitest";
import { formatTime } from "../../core/contracts/util/time.ts";
import type { ClientGroup } from "../../local/cluster.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import {
  expectBatchRerun,
  expectBatchStopped,
  expectDrained,
  expectQueuesEmpty,
  secondsBetween,
} from "../helpers/expect-drained.ts";
import { TERMINATE_HOOK } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";
import { Services } from "../helpers/services.ts";

it("empties a node before its instance is let go, and cleans up behind it", async () => {
  const scenario = await Scenario.atWork();
  expect(scenario.running().length).toBeGreaterThan(1);
  scenario.scaleIn();
  await expectDrained(scenario);
  expect(scenario.cluster.nomad.state.jobs.size).toBe(3);
  expectQueuesEmpty(scenario);
});

it("lets an instance go soon that never joined Nomad", async () => {
  const id = "i-00000000000000aaa";
  const instances = [id, "i-00000000000000bbb"];
  const scenario = new Scenario({ group: { instances, withoutNode: [id] } });
  // Another group's client in the same pool.
  scenario.cluster.nomad.addNode({ instanceId: "i-0ffffffff", name: "ip-10-9-9-9" });
  scenario.scaleIn();
  const leftAt = scenario.clock.now();

  expect(await scenario.finished()).toBe("never-joined");
  expect(secondsBetween(leftAt, scenario.letGoAt())).toBeLessThan(40);
  expect(scenario.witness.completions).toHaveLength(1);
  expectQueuesEmpty(scenario);
});

it.each<[string, NonNullable<ClientGroup["client"]>]>([
  ["meta.instance_id", ({ id }) => ({ name: "client-7", meta: { instance_id: id } })],
  [
    "its name, the host's in the domain of the VPC's DHCP options",
    ({ privateDnsName }) => ({ name: `${privateDnsName.split(".")[0]}.corp.example.com` }),
  ],
  ["its address", ({ id, privateIpAddress: address }) => ({ name: `client of ${id}`, address })],
])("finds the node by %s", async (_how, client) => {
  const scenario = await Scenario.atWork({ group: { client } });
  scenario.scaleIn();
  await expectDrained(scenario);
  expect(scenario.cluster.nomad.state.nodes.size).toBe(2);
});

it("holds an instance until its deadline if a node may be its own that nothing identifies", async () => {
  const client = () => ({ name: "worker-1", address: "192.0.2.1", attributes: {} });
  const scenario = await Scenario.atWork({
    group: { instances: 1, client },
    policies: { drain: { timeoutSeconds: 360 } },
  });
  scenario.scaleIn();
  const leftAt = scenario.clock.now();
  expect(await scenario.finished()).toBe("gave-up");
  expect(secondsBetween(leftAt, scenario.letGoAt())).toBeGreaterThan(350);
});

it.each([true, false])(
  "drains the living one of an instance's two nodes and purges both (Nomad misses the other: %s)",
  async (isMissed) => {
    const scenario = new Scenario();
    const { cluster } = scenario;
    const older = cluster.nodeId(scenario.first);
    cluster.reinstallAgent(scenario.first);
    if (isMissed) {
      await scenario.until(() => cluster.nomad.node(older)?.status === "down");
      await scenario.startWork();
      expect(scenario.running().length).toBeGreaterThan(0);
    }
    scenario.scaleIn();
    await expectDrained(scenario);
    expect(cluster.nomad.node(older)).toBeUndefined();
    expect(cluster.nomad.state.nodes.size).toBe(2);
  },
);

it("does not wait for the tasks of a client that has lost its data, although their job lets them return", async () => {
  const disconnect = { lostAfterSeconds: 28_800, replace: false };
  const scenario = await Scenario.atWork({}, { id: "cache", count: 6, disconnect });
  const { cluster } = scenario;
  const older = cluster.nodeId(scenario.first);
  cluster.reinstallAgent(scenario.first);
  await scenario.until(() => cluster.nomad.node(older)?.status === "disconnected");
  scenario.scaleIn();
  const leftAt = scenario.clock.now();
  expect(await scenario.finished()).toBe("drained");
  expect(secondsBetween(leftAt, scenario.letGoAt())).toBeLessThan(60);
});

it("never takes the node of another instance", async () => {
  const [first, second] = ["i-00000000000000aaa", "i-00000000000000bbb"];
  // The second instance's agent was given the first one's name.
  const client = ({ id }: { id: string }) => ({ instanceId: id, name: first });
  const scenario = await Scenario.atWork({
    group: { instances: [first, second], client, withoutNode: [first] },
  });
  scenario.scaleIn(first);
  expect(await scenario.finished(first)).toBe("never-joined");
  expect(scenario.node(second)).toMatchObject({ eligible: true, drain: null });
  expect(scenario.cluster.aws.autoScaling.group(GROUP).members.has(second)).toBe(true);
});

const LONG = { id: "report", type: "batch", count: 3, runsSeconds: 7_200 } as const;

/** A node that is busy for hours, and the operator's `nomad node drain -enable` on it. */
async function drainedByOperator(deadlineSeconds: number, job: JobInput = LONG): Promise<Scenario> {
  const scenario = await Scenario.atWork(
    { drain: { timeoutSeconds: 300, killMarginSeconds: 60 } },
    job,
  );
  operatorDrains(scenario, deadlineSeconds);
  await scenario.clock.advance(10);
  return scenario;
}

function operatorDrains(
  scenario: Scenario,
  deadlineSeconds: number | null,
  instanceId = scenario.first,
  meta: Readonly<Record<string, string>> = { by: "ann" },
): void {
  const node = scenario.node(instanceId);
  if (!node) throw new Error("there is no node");
  const spec = { deadlineNanoseconds: (deadlineSeconds ?? 0) * 1e9, ignoreSystemJobs: false };
  const by = { markEligible: false, meta, accessorId: "ann" };
  scenario.cluster.nomad.writes.drain(node, deadlineSeconds === null ? null : spec, by);
}

describe("a drain an operator has begun", () => {
  it.each([120, 245])("with an earlier deadline (%i s) is waited for", async (seconds) => {
    const scenario = await drainedByOperator(seconds);
    const [end] = scenario.drainEnds();
    scenario.scaleIn();
    await expectBatchStopped(scenario);
    expect(scenario.drainEnds()).toEqual([end]);
    expect(secondsBetween(end, scenario.lastStopAt())).toBeGreaterThanOrEqual(0);
    expect(await scenario.history()).toContainEqual(
      expect.stringContaining("an operator is already draining the node"),
    );
  });

  it.each([
    ["with a later deadline", 7_200],
    ["without a deadline", 0],
  ])("%s is kept as long as the tasks can still stop by themselves", async (_how, seconds) => {
    const scenario = await drainedByOperator(seconds, { ...LONG, reschedule: { attempts: 0 } });
    const before = scenario.node()?.drain;
    scenario.scaleIn();
    const leftAt = scenario.clock.now();
    await scenario.clock.advance(230);
    expect(scenario.node()?.drain).toEqual(before);
    await expectToldEnd(scenario, "an operator is draining the node");
    await expectBatchStopped(scenario);
    expect(secondsBetween(leftAt, scenario.lastStopAt())).toBeGreaterThan(240);
  });

  it("and that is over leaves nothing to wait for", async () => {
    const scenario = await drainedByOperator(60);
    await scenario.clock.advance(120);
    expect(scenario.cluster.running(scenario.first)).toEqual([]);
    scenario.scaleIn();
    await scenario.until(() => scenario.letGoAt() !== undefined, 15);
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.node()).toBeUndefined();
  });

  it("that takes over Drover's own with another deadline is respected", async () => {
    const scenario = await Scenario.atWork(
      { drain: { timeoutSeconds: 300, killMarginSeconds: 60 } },
      LONG,
    );
    await scenario.scaleInAndBegin();
    operatorDrains(scenario, 120);
    await expectBatchStopped(scenario);
    expect(scenario.drainEnds()).toHaveLength(2);
  });
});

it.each([7_200, 0])(
  "an operator who prolongs Drover's own drain by %i s does not cost the tasks their time",
  async (seconds) => {
    const slow = { ...LONG, stopTakesSeconds: 25, killTimeoutSeconds: 30 };
    const scenario = await Scenario.atWork({ drain: { timeoutSeconds: 200 } }, slow);
    await scenario.scaleInAndBegin();
    operatorDrains(scenario, seconds, scenario.first, {});
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
  },
);

describe("an operator takes the node back", () => {
  it.each([true, false])(
    "by cancelling the drain: its tasks run until shortly before the instance ends (eligible: %s)",
    async (eligible) => {
      const group = { hooks: [{ ...TERMINATE_HOOK, heartbeatTimeoutSeconds: 60 }] };
      const slow = { ...LONG, stopTakesSeconds: 25, killTimeoutSeconds: 30 };
      const scenario = await Scenario.atWork({ group }, slow);
      await scenario.scaleInAndBegin();
      await scenario.clock.advance(120);
      operatorDrains(scenario, null);
      const node = scenario.node();
      if (node && eligible) scenario.cluster.nomad.writes.setEligibility(node, true);
      await scenario.clock.advance(10);
      await scenario.deliver(scenario.events[0] ?? "");
      await scenario.clock.advance(700);
      expect(scenario.node()).toMatchObject({ eligible, drain: null });
      expect(scenario.running()).toHaveLength(1);
      await expectToldEnd(scenario, "an operator has cancelled the drain");
      await expectBatchRerun(scenario);
      // The event of the instance's end can overtake the last tick.
      await scenario.clock.advance(10);
      expectQueuesEmpty(scenario);
    },
  );
});

it("stops tasks in time that came after the drain, since an operator made the node eligible", async () => {
  const group = {
    hooks: [{ ...TERMINATE_HOOK, heartbeatTimeoutSeconds: 60 }],
    client: ({ id }: { id: string }) => ({ instanceId: id, maxKillTimeoutSeconds: 120 }),
  };
  const agent = { id: "agent", type: "system", killTimeoutSeconds: 120, stopTakesSeconds: 100 };
  const drain = { timeoutSeconds: 400, maxKillTimeoutSeconds: 120 };
  const scenario = await Scenario.atWork({ group, drain }, agent as JobInput);
  await scenario.scaleInAndBegin();
  // Nomad calls the drain complete while the system job still stops.
  await scenario.until(() => scenario.node()?.lastDrain?.status === "complete");
  const { nomad } = scenario.cluster;
  const node = scenario.node();
  if (node) nomad.writes.setEligibility(node, true);
  nomad.registerJob({ ...LONG, stopTakesSeconds: 25, killTimeoutSeconds: 30 });
  await scenario.clock.advance(200);
  expect(scenario.running().map(({ job }) => job.id)).toContain(LONG.id);
  await expectToldEnd(scenario, "an operator has made the node eligible again");
  await expectBatchRerun(scenario);
});

/** The history says when the instance ends, whatever the operator has decided. */
async function expectToldEnd(scenario: Scenario, wish: string): Promise<void> {
  const end = formatTime((await scenario.record()).deadlineAt);
  expect((await scenario.history()).join("\n")).toContain(
    `${wish}, but the instance terminates at ${end}`,
  );
}

it("waits for a task that may still run on a client that is out of touch", async () => {
  const scenario = new Scenario({ group: { instances: 1 } });
  const { nomad } = scenario.cluster;
  const disconnect = { lostAfterSeconds: 3_600 };
  nomad.registerJob({ id: "report", type: "batch", runsSeconds: 260, disconnect });
  // With a job of this type on the node, an open drain alone proves nothing.
  nomad.registerJob({ id: "tidy", type: "sysbatch", runsSeconds: 5 });
  await scenario.clock.advance(30);
  await scenario.scaleInAndBegin();
  const nodeId = scenario.cluster.nodeId(scenario.first);
  nomad.stopAgent(nodeId);
  await scenario.clock.advance(200);
  expect(scenario.node()?.status).toBe("disconnected");
  expect(scenario.lifecycleState()).toBe("Terminating:Wait");
  expect((await scenario.record())?.waiting?.detail).toBe("1 left: report.g[0] unknown");

  nomad.startAgent(nodeId);
  await expectDrained(scenario);
  expectQueuesEmpty(scenario);
});

describe("a drain that hangs in Nomad is sent again", () => {
  const agent = { id: "agent", type: "system", stopTakesSeconds: 2 } as const;

  async function expectEmptySoon(scenario: Scenario): Promise<void> {
    await scenario.until(() => scenario.letGoAt() !== undefined, 60);
    await expectDrained(scenario);
    expect(scenario.drainEnds()).toHaveLength(1);
  }

  it.each([false, true])(
    "after a leader change while its tasks stop (begun by an operator: %s)",
    async (isOperators) => {
      const web = { id: "web", count: 3, stopTakesSeconds: 20, killTimeoutSeconds: 25 };
      const scenario = await Scenario.atWork({}, web, agent);
      if (isOperators) operatorDrains(scenario, 600);
      scenario.scaleIn();
      await scenario.clock.advance(15);
      scenario.cluster.nomad.changeLeader();
      await expectEmptySoon(scenario);
    },
  );

  it.each([
    ["a system job", agent],
    ["a CSI plugin", { id: "controller", count: 3, isPlugin: true }],
  ])("when it is voluntary, has no deadline, and only %s is left", async (_, last) => {
    const web = { id: "web", count: 3, stopTakesSeconds: 20, killTimeoutSeconds: 25 };
    const scenario = await Services.atWork({}, web, last);
    scenario.askFor("Replace");
    await scenario.until(() => scenario.running().some((each) => each.desiredStatus === "stop"));
    scenario.cluster.nomad.changeLeader();
    await scenario.until(() => scenario.letGoAt() !== undefined, 120);
    await expectDrained(scenario);
  });

  it("after its last task ended just when another drain began", async () => {
    const report = { id: "report", type: "batch", runsSeconds: 60 } as const;
    const scenario = await Scenario.atWork({}, report, agent);
    const [busy = ""] = scenario.hostsOf("report");
    const [other = ""] = scenario.instances.filter((id) => id !== busy);
    scenario.cluster.nomad.registerJob({ id: "web", onlyNodeId: scenario.cluster.nodeId(other) });
    scenario.scaleIn(busy);
    await scenario.clock.advance(29.7);
    operatorDrains(scenario, 600, other);
    await scenario.until(() => scenario.letGoAt(busy) !== undefined, 60);
    await expectDrained(scenario, busy);
  });
});
