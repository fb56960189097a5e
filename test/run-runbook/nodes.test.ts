import { describe, expect, it } from "vitest";
import type { NodeId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { RunPorts } from "../../lambdas/run-runbook/run.ts";
import { startSweeping } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";

const WEB = { id: "web", count: 3, stopTakesSeconds: 3 };

describe("Drain Nodes", () => {
  it("empties a node, keeps it so, and gives it work again at the end of the time", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const id = scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "2h" });
    expect(await scenario.ended(id)).toMatchObject({ outcome: "done", why: "1 of 1 nodes" });
    expect(scenario.node()).toMatchObject({ eligible: false, lastDrain: { status: "complete" } });
    expect(scenario.running()).toEqual([]);
    // Every message was understood: one that fails is delivered again.
    expect(scenario.runQueues.queue.counts()).toMatchObject({ visible: 0, inFlight: 0 });
    const told = { run: id, runbook: "Drain Nodes" };
    expect(scenario.told).toMatchObject([
      { ...told, outcome: "started", why: "a test" },
      { ...told, outcome: "done" },
    ]);

    await scenario.clock.advance(6_600);
    expect((await scenario.record())?.waiting?.why).toMatch(
      /^drained on request; eligible again at 2026-01-01 02:\S+ UTC$/,
    );
    expect(scenario.node()?.eligible).toBe(false);
    await scenario.clock.advance(900);
    expect(scenario.node()?.eligible).toBe(true);
    expect((await scenario.record())?.finished?.outcome).toBe("released");
    expect(scenario.lifecycleState()).toBe("InService");
    expect(scenario.cluster.killed).toEqual([]);
  });

  it("gives work again to every client that was drained with it", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const { nomad } = scenario.cluster;
    const { address } = scenario.node() ?? expect.fail();
    const other = nomad.addNode({ name: "second-client", address, attributes: {} });
    await scenario.ended(scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "15m" }));
    expect(nomad.node(other.id)?.eligible).toBe(false);
    await scenario.clock.advance(1_000);
    expect(scenario.node()?.eligible).toBe(true);
    expect(nomad.node(other.id)?.eligible).toBe(true);
  });

  it("takes no more nodes at once than the budget allows, and the next one when one is released", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const [first = "", second = ""] = scenario.instances;
    const id = scenario.ask("Drain Nodes", { nodes: [first, second] });
    await scenario.clock.advance(600);
    const drained = [first, second].filter((each) => !scenario.node(each)?.eligible);
    expect(drained).toHaveLength(1);
    expect(scenario.run(id)?.finished).toBeUndefined();

    await scenario.runToEnd("Release Nodes", { nodes: drained });
    expect(scenario.node(drained[0])?.eligible).toBe(true);
    await scenario.clock.advance(600);
    expect([first, second].filter((each) => !scenario.node(each)?.eligible)).toEqual(
      [first, second].filter((each) => !drained.includes(each)),
    );
  });

  it("is not done if its time was over before a node's turn came", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const nodes = scenario.instances.slice(0, 2);
    const id = scenario.ask("Drain Nodes", { nodes, for: "10m" });
    expect(await scenario.ended(id)).toMatchObject({
      outcome: "incomplete",
      why: expect.stringMatching(/^1 of 2 nodes; i-\w+ not begun: the request has expired/),
    });
  });

  it("is no obstacle when the instance has to end meanwhile: its tasks get their full time", async () => {
    const scenario = await Runbooks.atWork({}, { ...WEB, stopTakesSeconds: 20 });
    await scenario.ended(scenario.ask("Cordon Nodes", { nodes: [scenario.first], for: "10m" }));
    expect(scenario.running()).not.toEqual([]);
    await scenario.clock.advance(500);
    scenario.scaleIn();
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
  });
});

it("a run that has waited for long survives a call that fails once", async () => {
  let fails = false;
  const get = (nodes: RunPorts["nodes"]) => (id: NodeId) => {
    if (!fails) return nodes.get(id);
    fails = false;
    throw new PortError("dynamodb", "throttled", "dynamodb:GetItem: slow down");
  };
  const runPorts = (ports: RunPorts) => ({ ...ports, nodes: { get: get(ports.nodes) } });
  const scenario = await Runbooks.atWork({ runPorts }, WEB);
  const [first = "", second = ""] = scenario.instances;
  await scenario.runToEnd("Drain Nodes", { nodes: [first], for: "1h" });
  const id = scenario.ask("Drain Nodes", { nodes: [second] });
  await scenario.clock.advance(1_800);
  fails = true;
  expect(await scenario.ended(id, 7_200)).toMatchObject({ outcome: "done" });
  expect(fails).toBe(false);
});

it("a drain that a pause has kept from beginning does not stop tasks by force after it", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  scenario.control.turn("pause");
  const id = scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "2d" });
  await scenario.clock.advance(7 * 3_600);
  scenario.control.turn("act");
  expect(await scenario.ended(id)).toMatchObject({ outcome: "incomplete" });
  expect(scenario.drainEnds()).toEqual([]);
  expect(scenario.node()?.eligible).toBe(true);
});

describe("Release Nodes", () => {
  it("ends a drain that is under way", async () => {
    const scenario = await Runbooks.atWork({}, { ...WEB, stopTakesSeconds: 300 });
    scenario.ask("Drain Nodes", { nodes: [scenario.first] });
    await scenario.until(() => scenario.node()?.drain !== null, 120);
    const end = await scenario.runToEnd("Release Nodes", { nodes: [scenario.first] });
    expect(end).toMatchObject({ outcome: "done" });
    expect(scenario.node()).toMatchObject({ eligible: true, drain: null });
  });

  it("gives a node work that an operator had cordoned by hand", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const { nomad } = scenario.cluster;
    nomad.writes.setEligibility(
      nomad.node(scenario.cluster.nodeId(scenario.first)) as never,
      false,
    );
    await scenario.runToEnd("Release Nodes", { nodes: [scenario.first] });
    expect(scenario.node()?.eligible).toBe(true);
    expect((await scenario.record())?.finished?.why).toBe("an operator has released the node");
  });

  it("says so if the node was not cordoned", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const nodes = scenario.instances.slice(0, 2);
    await scenario.runToEnd("Cordon Nodes", { nodes: [nodes[0]] });
    await scenario.runToEnd("Release Nodes", { nodes });
    const reasons = nodes.map(async (each) => (await scenario.record(each))?.finished?.why);
    expect(await Promise.all(reasons)).toEqual([
      "an operator has released the node",
      "an operator has released the node, which was already eligible",
    ]);
  });

  it("comes too late once Auto Scaling replaces the instance", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    scenario.ask("Replace Nodes", { nodes: [scenario.first] });
    const isTold = async () => (await scenario.record())?.progress.replacedAt !== undefined;
    await scenario.until(isTold, 900);
    scenario.ask("Release Nodes", { nodes: [scenario.first] });
    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
  });
});

it("Replace Nodes ends when the instance is gone and its node is removed", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const end = await scenario.runToEnd("Replace Nodes", { nodes: [scenario.first] });
  expect(end).toMatchObject({ outcome: "done" });
  expect(scenario.cluster.aws.ec2.find(scenario.first)?.state).toBe("terminated");
  expect(scenario.cluster.killed).toEqual([]);
});

it("Restart Agents restarts those of a healthy node once", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const id = scenario.ask("Restart Agents", { nodes: [scenario.first] });
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  const history = await scenario.history();
  expect(history.filter((text) => text.startsWith("ordered a restart"))).toHaveLength(1);
  expect(scenario.node()?.eligible).toBe(true);
});

it("Restart Agents restarts none when its time has passed during a pause", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  scenario.control.turn("pause");
  scenario.ask("Restart Agents", { nodes: [scenario.first] });
  await scenario.clock.advance(7 * 3_600);
  scenario.control.turn("act");
  expect(await scenario.finished(scenario.first, 3_600)).toBe("gave-up");
});

it("a drain waits until the agents are restarted, and then begins by itself", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  scenario.ask("Restart Agents", { nodes: [scenario.first] });
  await scenario.clock.advance(2);
  const id = scenario.ask("Drain Nodes", { nodes: [scenario.first] });
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(scenario.said(id)).toContainEqual(expect.stringContaining("waits for heal-node"));
  expect(scenario.running()).toEqual([]);
});

it("a drain that healing interrupts before it has begun goes on afterwards", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  scenario.control.turn("pause");
  const id = scenario.ask("Drain Nodes", { nodes: [scenario.first] });
  await scenario.clock.advance(30);
  scenario.ask("Restart Agents", { nodes: [scenario.first] });
  await scenario.clock.advance(30);
  scenario.control.turn("act");
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(scenario.said(id)).toContainEqual(expect.stringContaining("waits for heal-node"));
  expect(scenario.running()).toEqual([]);
});

describe("a request is refused as a whole", () => {
  const unknown = "i-0fffffffffffffff0";
  it.each([
    ["an unknown node", (first: string) => ({ nodes: [first, unknown] }), unknown],
    ["an unknown field", (first: string) => ({ nodes: [first], force: true }), '"force"'],
    ["no reason", (first: string) => ({ nodes: [first], why: undefined }), "why: is missing"],
    [
      "too long a time",
      (first: string) => ({ nodes: [first], for: "8d" }),
      "for: must be a duration",
    ],
    [
      "too many nodes",
      () => ({ nodes: Array.from({ length: 11 }, (_, n) => `i-0123456789abcde${10 + n}`) }),
      "runbooks.maxNodes: 10",
    ],
  ])("with %s", async (_what, detail, why) => {
    const scenario = await Runbooks.atWork({}, WEB);
    const end = await scenario.runToEnd("Drain Nodes", detail(scenario.first));
    expect(end).toMatchObject({ outcome: "refused", why: expect.stringContaining(why) });
    await scenario.clock.advance(300);
    expect(scenario.node()).toMatchObject({ eligible: true, lastDrain: null });
  });

  it("when there is no such runbook", async () => {
    const scenario = new Runbooks();
    const end = await scenario.runToEnd("Drain Node", { nodes: [scenario.first] });
    expect(end?.why).toContain('there is no runbook "Drain Node", but Cordon Nodes');
  });
});

it("a message about a node that the run does not ask for changes nothing", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const [first = "", other = ""] = scenario.instances;
  const run = scenario.ask("Cordon Nodes", { nodes: [first] });
  await scenario.ended(run);
  const occurredAt = scenario.clock.now().toISOString();
  const hint = { key: "forged", reason: "asked", occurredAt, why: "a lie", run };
  scenario.queues.queue.send(JSON.stringify({ nodeId: other, hint }));
  await scenario.clock.advance(300);
  expect(await scenario.record(other)).toBeUndefined();
  expect(scenario.node(other)?.eligible).toBe(true);
});

it("a forged hint does not keep a node cordoned after its drain has expired", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const occurredAt = scenario.clock.now().toISOString();
  const hint = { key: "forged", reason: "left-over", occurredAt, why: "a lie" };
  scenario.queues.queue.send(JSON.stringify({ nodeId: scenario.first, hint }));
  await scenario.clock.advance(1);
  await scenario.ended(scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "10m" }));
  expect(scenario.node()?.eligible).toBe(false);
  expect(await scenario.finished()).toBe("released");
  expect(scenario.node()?.eligible).toBe(true);
});

it("a drain on request and somebody else's cordon do not add up to a replacement", async () => {
  const scenario = await Runbooks.atWork({ policies: { events: { leftOver: "replace" } } }, WEB);
  startSweeping(scenario);
  scenario.cluster.nomad.writes.setEligibility(scenario.node(), false);
  await scenario.ended(scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "10m" }));
  await scenario.clock.advance(1_800);
  expect(scenario.metric(METRICS.leftOver)).toBeGreaterThan(0);
  const occurredAt = scenario.clock.now().toISOString();
  const hint = { key: "late", reason: "left-over", occurredAt, why: "it is still in service" };
  scenario.queues.queue.send(JSON.stringify({ nodeId: scenario.first, hint }));
  await scenario.clock.advance(600);
  expect(scenario.lifecycleState()).toBe("InService");
  expect(scenario.node()).toMatchObject({ eligible: false, lastDrain: { status: "complete" } });
});

it("the same id is the same request, however often it is sent", async () => {
  const scenario = await Runbooks.atWork({}, WEB);
  const detail = { nodes: [scenario.first], id: "OPS-412", for: "10m" };
  await scenario.runToEnd("Drain Nodes", detail);
  await scenario.clock.advance(1_200);
  scenario.ask("Drain Nodes", detail);
  await scenario.clock.advance(300);
  expect(scenario.node()?.eligible).toBe(true);
});

describe("a dry run", () => {
  it.each(["Cordon Nodes", "Drain Nodes", "Replace Nodes", "Release Nodes", "Restart Agents"])(
    "of %s changes nothing, and says what would happen",
    async (runbook) => {
      const calls: string[] = [];
      const onCall = (system: string, request: string) => calls.push(`${system} ${request}`);
      const scenario = await Runbooks.atWork({ onCall }, WEB);
      const before = JSON.stringify([scenario.node(), scenario.running()]);
      const id = scenario.ask(runbook, { nodes: [scenario.first], dryRun: true });
      expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
      expect(JSON.stringify([scenario.node(), scenario.running()])).toBe(before);
      expect(await scenario.record()).toBeUndefined();
      expect(scenario.ports.budget.holders("default")).toEqual([]);
      const writes = calls.filter((call) => !/ (GET|Describe|Send|List|Put|GetSecret)/.test(call));
      expect(writes).toEqual([]);
    },
  );

  it.each(["Cordon Nodes", "Drain Nodes"])(
    "of %s says when the cordon would end",
    async (runbook) => {
      const scenario = await Runbooks.atWork({}, WEB);
      const id = scenario.ask(runbook, { nodes: [scenario.first], for: "2h", dryRun: true });
      await scenario.ended(id);
      expect(scenario.said(id).join("\n")).toMatch(/the node would be cordoned until .*02:00/);
    },
  );

  it("says what stands in the way", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    const [first = "", second = ""] = scenario.instances;
    await scenario.runToEnd("Drain Nodes", { nodes: [first] });
    const id = scenario.ask("Drain Nodes", { nodes: [second], dryRun: true });
    await scenario.ended(id);
    expect(scenario.linesOf(id).find(({ code }) => code === "verdict-blocked")?.why).toMatch(
      /^the disruption budget of pool default is used up/,
    );
  });

  it("Diagnose Nodes reports what every source says", async () => {
    const scenario = await Runbooks.atWork({}, WEB);
    scenario.cluster.nomad.stopAgent(scenario.cluster.nodeId(scenario.first));
    await scenario.clock.advance(120);
    const id = scenario.ask("Diagnose Nodes", { nodes: [scenario.first] });
    expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
    const report = scenario.said(id).join("\n");
    for (const source of ["EC2", "status checks", "SSM agent", "Nomad", "Consul"]) {
      expect(report).toContain(`\n  ${source}`);
    }
  });
});
