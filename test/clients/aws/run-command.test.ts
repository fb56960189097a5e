import { SendCommandCommand } from "@aws-sdk/client-ssm";
import { describe, expect, it, vi } from "vitest";
import { createCommands, readResult } from "../../../core/clients/aws/run-command.ts";
import { NodeId } from "../../../core/contracts/ids.ts";
import { createReloads } from "../../../lambdas/rotate-tokens/clients/consumers.ts";
import { instanceId, startFaceWorld, WAYS } from "../../helpers/aws.ts";

const NODE = instanceId(1);

describe.each(WAYS)("SSM agents, %s", (way) => {
  async function start() {
    const world = await startFaceWorld(way);
    return { ...world, port: createCommands(world.ssm, "test") };
  }

  it("are Online while they ping, and ConnectionLost some minutes after the last ping", async () => {
    const { port, model, clock } = await start();
    expect(await port.agent(NODE)).toBeUndefined();
    model.managedNodes.startAgent(NODE, { version: "3.3.1.0" });
    await clock.advance(700);
    expect(await port.agent(NODE)).toEqual({
      pingStatus: "Online",
      lastPingAt: new Date("2026-01-01T00:10:00Z"),
      version: "3.3.1.0",
    });
    model.managedNodes.stopAgent(NODE);
    await clock.advance(200);
    expect((await port.agent(NODE))?.pingStatus).toBe("Online");
    await clock.advance(100);
    expect(await port.agent(NODE)).toMatchObject({
      pingStatus: "ConnectionLost",
      lastPingAt: new Date("2026-01-01T00:10:00Z"),
    });
    model.managedNodes.startAgent(NODE);
    expect((await port.agent(NODE))?.pingStatus).toBe("Online");
  });

  it("of hybrid machines are found by their ids, and names of other providers' are not asked for", async () => {
    const { port, model } = await start();
    const hybrid = NodeId.parse(model.managedNodes.activate());
    const [known, foreign] = await Promise.all([
      port.agent(hybrid),
      port.agent(NodeId.parse("azure-vm-3")),
    ]);
    expect(hybrid).toMatch(/^mi-[0-9a-f]{17}$/);
    expect(known?.pingStatus).toBe("Online");
    expect(foreign).toBeUndefined();
  });

  it("are found for more machines than a page holds", async () => {
    const { port, model } = await start();
    const ids = Array.from({ length: 120 }, (_, n) => instanceId(n + 1));
    for (const id of ids.slice(1)) model.managedNodes.startAgent(id, { version: id.slice(2, 5) });
    const found = await Promise.all(ids.map((id) => port.agent(id)));
    expect(found.filter((agent) => agent === undefined)).toHaveLength(1);
    expect(found.at(-1)?.pingStatus).toBe("Online");
  });
});

const OTHER = instanceId(2);
const UNITS = ["consul", "nomad"];

describe.each(WAYS)("restarts by SSM's port, %s", (way) => {
  async function start() {
    const world = await startFaceWorld(way);
    const { model, ssm } = world;
    for (const id of [NODE, OTHER]) {
      model.ec2.run({ id, running: true });
      model.managedNodes.startAgent(id);
    }
    const port = createCommands(ssm, "test");
    const order = async (id = NODE) => (await port.restart(id, UNITS)) ?? "nothing was ordered";
    return { ...world, port, order, now: () => world.clock.now() };
  }

  it("run the deployment's own document, and report the command's result", async () => {
    const { port, order, clock, model } = await start();
    const ran: unknown[] = [];
    model.runCommand.execute = ({ documentName, parameters }) => {
      ran.push({ documentName, parameters });
      return { exitStatus: 0, output: "consul: active\nnomad: active\n", seconds: 5 };
    };
    const commandId = await order();
    expect(await port.result(NODE, commandId)).toBeUndefined();
    await clock.advance(2);
    expect(ran).toEqual([
      { documentName: "Drover-RestartAgents-test", parameters: { Units: ["consul nomad"] } },
    ]);
    expect(await port.result(NODE, commandId)).toEqual({ status: "pending", output: "" });
    await clock.advance(5);
    const output = "consul: active\nnomad: active";
    expect(await port.result(NODE, commandId)).toEqual({ status: "success", output });
    expect(await port.result(OTHER, commandId)).toBeUndefined();
  });

  it("fail with all they wrote: whoever keeps a part of it takes secrets out first", async () => {
    const { port, order, clock, model } = await start();
    const output = `${"x".repeat(3_000)}\nnomad: failed`;
    model.runCommand.execute = () => ({ exitStatus: 3, output });
    const commandId = await order();
    await clock.advance(10);
    const result = await port.result(NODE, commandId);
    expect(result).toEqual({ status: "failed", output });
  });

  it("are undeliverable when the machine's agent is dead", async () => {
    const { port, order, clock, model } = await start();
    model.managedNodes.stopAgent(NODE);
    const commandId = await order();
    await clock.advance(59);
    expect((await port.result(NODE, commandId))?.status).toBe("pending");
    await clock.advance(1);
    expect((await port.result(NODE, commandId))?.status).toBe("undeliverable");
  });

  it("are not known for machines that Systems Manager does not know", async () => {
    const { port, clock, model } = await start();
    for (const id of [instanceId(99), NodeId.parse("azure-vm-3")]) {
      expect(await port.restart(id, UNITS)).toBeUndefined();
    }
    model.ec2.terminate(NODE);
    await clock.advance(1);
    expect(await port.restart(NODE, UNITS)).toBeUndefined();
  });

  it("are found again: the latest of the machine since then, fetched or not, on whatever page", async () => {
    const { port, order, clock, model, now, ssm } = await start();
    expect(await port.findRestart(NODE, now())).toBeUndefined();
    await order();
    await clock.advance(600);
    const since = now();
    expect(await port.findRestart(NODE, since)).toBeUndefined();
    model.managedNodes.stopAgent(NODE);
    const first = await order();
    await clock.advance(1);
    expect(await port.findRestart(NODE, since)).toBe(first);
    await clock.advance(10);
    const second = await order();
    await order(OTHER);
    const InstanceIds = [NODE];
    await ssm.send(new SendCommandCommand({ DocumentName: "AWS-RunShellScript", InstanceIds }));
    await clock.advance(1);
    expect(await port.findRestart(NODE, since)).toBe(second);
    for (let n = 0; n < 60; n++) await order(OTHER);
    await clock.advance(1);
    expect(await port.findRestart(NODE, since)).toBe(second);
  });

  it("are not absent because nobody may ask", async () => {
    const { port, order, model, clock, now } = await start();
    const since = now();
    const commandId = await order();
    await clock.advance(1);
    const denied = { system: "ssm", kind: "denied" };
    model.faults.deny("ssm:DescribeInstanceInformation");
    await expect(port.agent(NODE)).rejects.toMatchObject(denied);
    model.faults.deny("ssm:SendCommand");
    await expect(port.restart(NODE, UNITS)).rejects.toMatchObject(denied);
    model.faults.deny("ssm:ListCommandInvocations");
    await expect(port.findRestart(NODE, since)).rejects.toMatchObject(denied);
    model.faults.deny("ssm:GetCommandInvocation");
    await expect(port.result(NODE, commandId)).rejects.toMatchObject(denied);
  });
});

describe("the result of a command", () => {
  it.each([
    ["Pending", "Pending", "pending"],
    ["InProgress", "InProgress", "pending"],
    ["InProgress", "In Progress", "pending"],
    ["Delayed", "Delayed", "pending"],
    ["Cancelling", "Cancelling", "pending"],
    ["Success", "Success", "success"],
    ["Failed", "Failed", "failed"],
    ["Cancelled", "Cancelled", "failed"],
    ["Failed", "AccessDenied", "failed"],
    ["TimedOut", "TimedOut", "timed-out"],
    ["TimedOut", "ExecutionTimedOut", "timed-out"],
    ["TimedOut", "Execution Timed Out", "timed-out"],
    ["TimedOut", "DeliveryTimedOut", "undeliverable"],
    ["TimedOut", "Delivery Timed Out", "undeliverable"],
    ["Failed", "Undeliverable", "undeliverable"],
    ["Failed", "Terminated", "undeliverable"],
    ["Success", "", "success"],
  ] as const)("with status %s and details %s is %s", (Status, StatusDetails, status) => {
    expect(readResult({ $metadata: {}, Status, StatusDetails })).toMatchObject({ status });
  });

  it("holds what was written to both outputs", () => {
    const output = { StandardOutputContent: "tried\n", StandardErrorContent: "failed\n" };
    expect(readResult({ $metadata: {}, Status: "Failed", ...output })).toEqual({
      status: "failed",
      output: "tried\nfailed",
    });
  });
});

const GROUP = "nomad-servers";

async function start(machines = 2) {
  const world = await startFaceWorld();
  const { model, ssm, autoScaling } = world;
  const ids = Array.from({ length: machines }, (_, n) => instanceId(n + 1));
  model.autoScaling.createGroup({ name: GROUP, instances: ids.map((id) => ({ id })) });
  for (const id of ids) model.managedNodes.startAgent(id);
  const port = createReloads({ ssm, autoScaling }, { deployment: "test" });
  const reloadAll = (some: readonly NodeId[] = ids) =>
    Promise.all(some.map((id) => port.reload(id, ["consul", "nomad"], "reload")));
  const results = (orders: readonly (string | undefined)[], some: readonly NodeId[] = ids) =>
    Promise.all(
      some.map(async (id, index) => orders[index] && (await port.result(id, orders[index]))),
    );
  return { ...world, ids, port, reloadAll, results };
}

describe("the consumers of a secret", () => {
  it("are the instances, as they are at the time, whatever they do: on their way, or in standby", async () => {
    const { port, model, clock, ids } = await start();
    model.autoScaling.createGroup({ name: "nomad-clients", instances: [{ id: instanceId(9) }] });
    expect(await port.members([GROUP, "nomad-clients"])).toEqual([...ids, instanceId(9)]);
    model.autoScaling.setDesiredCapacity(GROUP, 3);
    expect(await port.members([GROUP])).toHaveLength(3);
    await clock.advance(600);
    expect(await port.members([GROUP])).toHaveLength(3);
    model.autoScaling.terminateInstance(instanceId(1), true);
    expect(await port.members([GROUP])).toContain(instanceId(1));
    await clock.advance(600);
    expect(await port.members([GROUP])).not.toContain(instanceId(1));
  });

  it("are not none because there is no such group, or nobody may ask", async () => {
    const { port, model } = await start();
    await expect(port.members([GROUP, "nomad-srevers"])).rejects.toMatchObject({
      kind: "invalid",
      message: expect.stringMatching(/there is no group nomad-srevers$/),
    });
    model.faults.deny("autoscaling:DescribeAutoScalingGroups");
    await expect(port.members([GROUP])).rejects.toMatchObject({ kind: "denied" });
  });
});

describe("a reload", () => {
  it("runs the deployment's document, and batches simultaneous requests into shared commands", async () => {
    const { model, clock, ids, reloadAll, results, ssm } = await start(25);
    const sent = vi.spyOn(ssm, "send");
    const ran: unknown[] = [];
    model.runCommand.execute = ({ instanceId: id, documentName, parameters }) => {
      ran.push({ id, documentName, parameters });
      return { exitStatus: 0, output: "== nomad is active" };
    };
    const orders = await reloadAll();
    expect(new Set(orders).size).toBe(1);
    await clock.advance(1);
    expect(await results(orders)).toEqual(ids.map(() => ({ status: "pending", output: "" })));
    await clock.advance(4);
    expect(await results(orders)).toEqual(ids.map(() => ({ status: "success", output: "" })));
    const parameters = { Units: ["consul nomad"], Action: ["reload"] };
    const documentName = "Drover-ReloadAgents-test";
    expect(ran).toEqual(ids.map((id) => ({ id, documentName, parameters })));
    expect(sent).toHaveBeenCalledTimes(3);
  });

  it("gets a separate command from a simultaneous restart of another machine", async () => {
    const { port, ids, model, clock } = await start();
    const done = new Map<string, unknown>();
    model.runCommand.execute = ({ instanceId: id, parameters }) => {
      done.set(id, parameters.Action);
      return { exitStatus: 0, output: "" };
    };
    const [one = instanceId(1), two = instanceId(2)] = ids;
    const orders = await Promise.all([
      port.reload(one, ["nomad"], "reload"),
      port.reload(two, ["nomad"], "restart"),
    ]);
    await clock.advance(1);
    expect(new Set(orders).size).toBe(2);
    expect([done.get(one), done.get(two)]).toEqual([["reload"], ["restart"]]);
  });

  it("returns no command for unreachable machines, and reaches all other machines", async () => {
    const { model, ids, reloadAll, results, clock } = await start(7);
    const gone = ids[4] ?? instanceId(5);
    model.ec2.terminate(gone);
    const all = [...ids, NodeId.parse("azure-vm-3"), instanceId(99)];
    const orders = await reloadAll(all);
    const untold = all.filter((_, index) => orders[index] === undefined);
    expect(untold).toEqual([gone, "azure-vm-3", instanceId(99)]);
    await clock.advance(5);
    const told = all.filter((id) => !untold.includes(id));
    const outcomes = await results(orders, all);
    expect(outcomes.filter((each) => each && each.status === "success")).toHaveLength(told.length);
  });

  it("that failed shows how its units are, and none of what they wrote, which may hold a secret", async () => {
    const { model, ids, reloadAll, results, clock } = await start();
    const output = [
      "== reload nomad",
      "Job for nomad.service failed: VAULT_TOKEN=s.secret",
      "systemctl ended with 1",
      "== nomad is failed",
      `2026-01-01T00:00:00+0000 host nomad[1]: ${"x".repeat(3_000)}`,
      "2026-01-01T00:00:00+0000 host nomad[1]: == s.secret is bad",
      "    VAULT_TOKEN=s.secret is bad",
    ].join("\n");
    model.runCommand.execute = ({ instanceId: id }) =>
      id === ids[0] ? { exitStatus: 1, output } : { exitStatus: 0, output };
    const orders = await reloadAll();
    await clock.advance(5);
    expect(await results(orders)).toEqual([
      {
        status: "failed",
        output: `systemctl ended with 1; nomad is failed; command ${orders[0]}`,
      },
      { status: "success", output: "" },
    ]);
  });

  it("is not known right after its order, and not refused because nobody may ask", async () => {
    const { model, reloadAll, results, clock } = await start(1);
    const orders = await reloadAll();
    expect(await results(orders)).toEqual([undefined]);
    await clock.advance(5);
    model.faults.deny("ssm:ListCommandInvocations");
    await expect(results(orders)).rejects.toMatchObject({ system: "ssm", kind: "denied" });
    model.faults.deny("ssm:SendCommand");
    await expect(reloadAll()).rejects.toMatchObject({ system: "ssm", kind: "denied" });
  });
});
