import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { describe, expect, it, vi } from "vitest";
import { createAutoScaling } from "../../../core/clients/aws/auto-scaling.ts";
import { AWS_CLIENT_OPTIONS } from "../../../core/clients/aws/sdk.ts";
import { GroupName, InstanceId } from "../../../core/contracts/ids.ts";
import { instanceId, startFaceWorld, WAYS } from "../../helpers/aws.ts";

const GROUP = GroupName.parse("nomad-clients");
const NODE = instanceId(1);

async function startWorld(instances = 1, way?: (typeof WAYS)[number]) {
  const world = await startFaceWorld(way);
  world.model.autoScaling.createGroup({
    name: GROUP,
    hooks: [{ name: "drain", transition: "terminating", heartbeatTimeoutSeconds: 300 }],
    instances: Array.from({ length: instances }, (_, n) => ({ id: instanceId(n + 1) })),
  });
  return { ...world, port: createAutoScaling(world.autoScaling, world.clock) };
}

/** The port over HTTP and the one right over the model keep the same promises. */
describe.each(WAYS)("Auto Scaling's port, %s", (way) => {
  async function start() {
    const world = await startWorld(1, way);
    const action = async () => {
      world.model.autoScaling.terminateInstance(NODE, true);
      await world.clock.advance(2);
      const token = world.model.autoScaling.waitings(NODE)[0]?.token ?? "none";
      return { group: GROUP, hook: "drain", token, instanceId: NODE };
    };
    return { ...world, action };
  }

  it("finds instances and hooks", async () => {
    const { port } = await start();
    expect(await port.instance(NODE)).toEqual({
      instanceId: NODE,
      group: GROUP,
      lifecycleState: "InService",
    });
    expect(await port.instance(instanceId(99))).toBeUndefined();
    expect(await port.hooks(GROUP)).toMatchObject([
      {
        name: "drain",
        transition: "terminating",
        heartbeatTimeoutSeconds: 300,
        globalTimeoutSeconds: 30_000,
      },
    ]);
    expect(await port.hooks(GroupName.parse("nobody"))).toEqual([]);
  });

  it("keeps an instance waiting, then lets it go, but not under another token or in another group", async () => {
    const { port, action, clock } = await start();
    const waiting = await action();
    await clock.advance(250);
    expect(await port.heartbeat(waiting)).toBe("done");
    await clock.advance(250);
    expect(await port.complete({ ...waiting, token: "other" }, "CONTINUE")).toBe(
      "no-active-action",
    );
    const elsewhere = { ...waiting, group: GroupName.parse("gone") };
    expect(await port.complete(elsewhere, "CONTINUE")).toBe("no-active-action");
    expect((await port.instance(NODE))?.lifecycleState).toBe("Terminating:Wait");
    expect(await port.complete(waiting, "CONTINUE")).toBe("done");
    expect((await port.instance(NODE))?.lifecycleState).toBe("Terminating:Proceed");
    expect(await port.complete(waiting, "CONTINUE")).toBe("no-active-action");
    expect(await port.heartbeat(waiting)).toBe("no-active-action");
  });

  it("distinguishes throttling, denied access and an unavailable API", async () => {
    const { port, action, model } = await start();
    const waiting = await action();
    const fails = (kind: string) =>
      expect(port.complete(waiting, "CONTINUE")).rejects.toMatchObject({
        name: "PortError",
        system: "auto-scaling",
        kind,
        message: expect.stringContaining("autoscaling:CompleteLifecycleAction"),
      });
    model.faults.deny("autoscaling:CompleteLifecycleAction");
    await fails("denied");
    model.faults.breakDown("autoscaling:CompleteLifecycleAction");
    await fails("unavailable");
    model.faults.contend("autoscaling:CompleteLifecycleAction");
    await fails("throttled");
    model.faults.throttle("autoscaling:CompleteLifecycleAction");
    await fails("throttled");
    model.faults.heal();
    expect(await port.complete(waiting, "CONTINUE")).toBe("done");
  });
});

describe("calls in batches", () => {
  it("asks for 120 instances of a group in three calls", async () => {
    const { autoScaling, port } = await startWorld(120);
    const sent = vi.spyOn(autoScaling, "send");
    const ids = Array.from({ length: 120 }, (_, n) => instanceId(n + 1));
    const found = await Promise.all([...ids, NODE].map((id) => port.instance(id)));
    expect(found.map((each) => each?.instanceId)).toEqual([...ids, NODE]);
    expect(sent).toHaveBeenCalledTimes(3);
  });

  it("remembers a group's hooks for a minute", async () => {
    const { port, clock, model } = await startWorld();
    const names = async () => (await port.hooks(GROUP)).map(({ name }) => name);
    expect(await names()).toEqual(["drain"]);
    model.autoScaling.deleteHook(GROUP, "drain");
    await clock.advance(59);
    expect(await names()).toEqual(["drain"]);
    await clock.advance(1);
    expect(await names()).toEqual([]);
  });
});

it("AWS out of reach is unavailable, and not absent", async () => {
  const { clock } = await startFaceWorld();
  const nowhere = { endpoint: "http://127.0.0.1:9", region: "eu-central-1" };
  const client = new AutoScalingClient({ ...AWS_CLIENT_OPTIONS, ...nowhere });
  await expect(createAutoScaling(client, clock).instance(NODE)).rejects.toMatchObject({
    kind: "unavailable",
    message: expect.stringContaining("ECONNREFUSED"),
  });
});

it.each([
  [true, 1],
  [false, AWS_CLIENT_OPTIONS.maxAttempts],
])("a termination with decrement %s that times out is sent %i times", async (decrement, times) => {
  const { clock } = await startFaceWorld();
  const timeout = Object.assign(new Error("no answer"), { name: "TimeoutError" });
  const handle = vi.fn().mockRejectedValue(timeout);
  const client = new AutoScalingClient({
    ...AWS_CLIENT_OPTIONS,
    region: "eu-central-1",
    credentials: { accessKeyId: "test", secretAccessKey: "test" },
    requestHandler: { handle },
  });
  const terminated = createAutoScaling(client, clock).terminate(NODE, { decrement });
  await expect(terminated).rejects.toMatchObject({ kind: "unavailable" });
  expect(handle).toHaveBeenCalledTimes(times);
});

const NOBODYS = GroupName.parse("nobodys");

async function startZonedGroup(way?: (typeof WAYS)[number]) {
  const world = await startFaceWorld(way);
  world.model.autoScaling.createGroup({
    name: GROUP,
    minSize: 1,
    zones: ["eu-central-1a", "eu-central-1b"],
    healthCheckGraceSeconds: 300,
    instances: [{ id: NODE }, { id: instanceId(2) }],
  });
  return { ...world, port: createAutoScaling(world.autoScaling, world.clock) };
}

describe.each(WAYS)("groups by Auto Scaling's port, %s", (way) => {
  async function start() {
    const world = await startZonedGroup(way);
    const { autoScaling } = world.model;
    const stateOf = (id: string) => autoScaling.findMember(id)?.lifecycleState;
    /** What is remembered is too old by then. */
    const later = () => world.clock.advance(15);
    return { ...world, groups: autoScaling, stateOf, later };
  }

  it("are described with all that a replacement depends on", async () => {
    const { port, groups, later } = await start();
    const member = { lifecycleState: "InService", healthy: true, protectedFromScaleIn: false };
    expect(await port.group(GROUP)).toEqual({
      name: GROUP,
      minSize: 1,
      maxSize: 1_000,
      desiredCapacity: 2,
      suspendedProcesses: [],
      members: [
        { ...member, instanceId: NODE, zone: "eu-central-1a" },
        { ...member, instanceId: instanceId(2), zone: "eu-central-1b" },
      ],
    });
    groups.suspendProcesses(GROUP, ["Launch", "HealthCheck"]);
    groups.protectInstances(GROUP, [NODE]);
    groups.setInstanceHealth(instanceId(2), false, false);
    groups.putWarmPool(GROUP);
    await later();
    expect(await port.group(GROUP)).toMatchObject({
      suspendedProcesses: expect.arrayContaining(["Launch", "HealthCheck"]),
      members: [
        { instanceId: NODE, healthy: true, protectedFromScaleIn: true },
        { instanceId: instanceId(2), healthy: false },
      ],
    });
    expect(await port.group(NOBODYS)).toBeUndefined();
  });

  it("report an instance refresh from its start to its end, at most 15 s late", async () => {
    const { port, groups, clock, later } = await start();
    expect(await port.isRefreshing(GROUP)).toBe(false);
    // What is launched waits, so that the refresh does not come to its end.
    groups.putHook(GROUP, { name: "join", transition: "launching" });
    groups.refreshes.start(GROUP);
    await clock.advance(14);
    expect(await port.isRefreshing(GROUP)).toBe(false);
    await clock.advance(1);
    expect(await port.isRefreshing(GROUP)).toBe(true);
    const launchedBefore = new Date(clock.now().getTime() - 60_000);
    expect(await port.cancelRefresh(GROUP, launchedBefore)).toBe("none");
    expect(await port.cancelRefresh(GROUP, clock.now())).toBe("done");
    expect(await port.cancelRefresh(GROUP, clock.now())).toBe("none");
    await later();
    expect(await port.isRefreshing(GROUP)).toBe(false);
    expect(await port.isRefreshing(NOBODYS)).toBe(false);
  });

  it("replace an instance that is marked unhealthy, but in its grace period only if the caller overrides the period", async () => {
    const { port, clock, model, groups } = await start();
    groups.setDesiredCapacity(GROUP, 3);
    await clock.advance(120);
    const young = InstanceId.parse(groups.members().at(-1)?.instanceId);
    const isThere = () => model.ec2.find(young)?.state === "running";
    expect(await port.setUnhealthy(young, { respectGracePeriod: true })).toBe("done");
    await clock.advance(120);
    expect(isThere()).toBe(true);
    expect(await port.setUnhealthy(young, { respectGracePeriod: false })).toBe("done");
    await clock.advance(120);
    expect(isThere()).toBe(false);
    expect(groups.group(GROUP).desiredCapacity).toBe(3);
    expect(groups.members().filter((each) => each.lifecycleState === "InService")).toHaveLength(3);
  });

  it("replace an instance that is ended, and keep their size; one that is retained ends too", async () => {
    const { port, clock, model, groups, stateOf } = await start();
    expect(await port.terminate(NODE)).toBe("done");
    await clock.advance(120);
    expect(model.ec2.find(NODE)?.state).toBe("terminated");
    expect(groups.group(GROUP).desiredCapacity).toBe(2);
    expect(groups.members().filter((each) => each.lifecycleState === "InService")).toHaveLength(2);
    groups.createGroup({
      name: "retaining",
      retainOnAbandon: true,
      hooks: [{ name: "drain", transition: "terminating", heartbeatTimeoutSeconds: 30 }],
      instances: [{ id: instanceId(9) }],
    });
    groups.terminateInstance(instanceId(9), true);
    await clock.advance(60);
    expect(stateOf(instanceId(9))).toBe("Terminating:Retained");
    expect(await port.terminate(instanceId(9))).toBe("done");
    await clock.advance(60);
    expect(model.ec2.find(instanceId(9))?.state).toBe("terminated");
  });

  it("have no instance of another's", async () => {
    const { port, model } = await start();
    const single = InstanceId.parse(model.ec2.run({ running: true }).id);
    for (const id of [single, instanceId(99)]) {
      expect(await port.setUnhealthy(id, { respectGracePeriod: false })).toBeUndefined();
      expect(await port.terminate(id)).toBeUndefined();
    }
    expect(model.ec2.find(single)?.state).toBe("running");
  });

  it("are not gone because nobody may look, or touch them", async () => {
    const { port, model, stateOf } = await start();
    const denied = { system: "auto-scaling", kind: "denied" };
    model.faults.deny("autoscaling:DescribeAutoScalingGroups");
    await expect(port.group(GROUP)).rejects.toMatchObject(denied);
    model.faults.deny("autoscaling:DescribeInstanceRefreshes");
    await expect(port.isRefreshing(GROUP)).rejects.toMatchObject(denied);
    model.faults.deny("autoscaling:SetInstanceHealth");
    const called = port.setUnhealthy(NODE, { respectGracePeriod: false });
    await expect(called).rejects.toMatchObject(denied);
    model.faults.deny("autoscaling:TerminateInstanceInAutoScalingGroup");
    await expect(port.terminate(NODE)).rejects.toMatchObject(denied);
    expect(stateOf(NODE)).toBe("InService");
  });
});

describe("groups that many passes ask for", () => {
  it("travel in one call, and are remembered for 15 s", async () => {
    const { port, autoScaling, model, clock } = await startZonedGroup();
    const sent = vi.spyOn(autoScaling, "send");
    const names = Array.from({ length: 49 }, (_, n) => GroupName.parse(`group-${n}`));
    for (const name of names) model.autoScaling.createGroup({ name });
    const ask = () => Promise.all([GROUP, ...names, GROUP].map((name) => port.group(name)));
    expect((await ask()).map((group) => group?.name)).toEqual([GROUP, ...names, GROUP]);
    await clock.advance(14);
    await ask();
    expect(sent).toHaveBeenCalledTimes(1);
    model.autoScaling.suspendProcesses(GROUP, ["Launch"]);
    await clock.advance(1);
    expect((await port.group(GROUP))?.suspendedProcesses).toEqual(["Launch"]);
    expect(sent).toHaveBeenCalledTimes(2);
  });

  it.each([
    ["Pending", true],
    ["InProgress", true],
    ["Cancelling", true],
    ["Baking", true],
    ["RollbackInProgress", true],
    ["Successful", false],
    ["Failed", false],
    ["Cancelled", false],
    ["RollbackFailed", false],
    ["RollbackSuccessful", false],
  ])("with a refresh that is %s: refreshing is %s", async (Status, expected) => {
    const { port, autoScaling } = await startZonedGroup();
    const InstanceRefreshes = [{ Status }, { Status: "Successful" }];
    vi.spyOn(autoScaling, "send").mockResolvedValue({ InstanceRefreshes } as never);
    expect(await port.isRefreshing(GROUP)).toBe(expected);
  });
});
