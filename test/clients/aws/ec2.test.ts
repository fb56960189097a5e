import { describe, expect, it, vi } from "vitest";
import { createCompute } from "../../../core/clients/aws/ec2.ts";
import {
  createExpiringSnapshots,
  createFinalSnapshots,
} from "../../../core/clients/aws/final-snapshots.ts";
import { InstanceId, NodeId } from "../../../core/contracts/ids.ts";
import { createPrivateAddresses } from "../../../lambdas/rotate-tokens/kinds/consul-agent-tokens.ts";
import { AwsError } from "../../../local/aws/context.ts";
import { at, instanceId, startFaceWorld, WAYS } from "../../helpers/aws.ts";

const NODE = instanceId(1);

async function startWorld(way?: (typeof WAYS)[number]) {
  const world = await startFaceWorld(way);
  world.model.ec2.run({ id: NODE, running: true });
  return { ...world, port: createCompute(world.ec2, world.clock) };
}

describe.each(WAYS)("EC2's port, %s", (way) => {
  it("describes an instance to its end and beyond", async () => {
    const { port, model, clock } = await startWorld(way);
    const both = () => Promise.all([port.instance(NODE), port.instance(instanceId(99))]);
    const [running, unknown] = await both();
    expect(unknown).toBeUndefined();
    expect(running).toEqual({
      id: NODE,
      state: "running",
      privateDnsName: expect.stringMatching(/^ip-10-.*\.eu-central-1\.compute\.internal$/),
      privateIpAddress: expect.stringMatching(/^10\./),
      zone: "eu-central-1a",
      lifeCycle: "on-demand",
      group: null,
      type: "m7g.large",
      launchedAt: expect.any(Date),
    });
    model.ec2.terminate(NODE);
    expect((await port.instance(NODE))?.state).toBe("shutting-down");
    await clock.advance(30);
    const withoutAddress = { privateDnsName: null, privateIpAddress: null };
    expect(await port.instance(NODE)).toEqual({
      ...running,
      ...withoutAddress,
      state: "terminated",
    });
    await clock.advance(3_600);
    expect(await port.instance(NODE)).toBeUndefined();
    model.faults.deny("ec2:DescribeInstances");
    await expect(port.instance(NODE)).rejects.toMatchObject({ system: "ec2", kind: "denied" });
  });

  it("reports the lifecycle of a Spot instance", async () => {
    const { port, model } = await startWorld(way);
    const { id } = model.ec2.run({ spot: true, zone: "eu-central-1c" });
    const seen = await port.instance(InstanceId.parse(id));
    expect(seen).toMatchObject({ lifeCycle: "spot", zone: "eu-central-1c", state: "pending" });
  });

  it("reboots an instance, and passes a refusal on", async () => {
    const { port, model, clock } = await startWorld(way);
    const phases = [];
    model.ec2.onReboot(({ id }, { phase }) => void phases.push([id, phase]));
    await port.reboot(NODE);
    await clock.advance(60);
    expect(phases).toEqual([
      [NODE, "down"],
      [NODE, "up"],
    ]);
    model.faults.deny("ec2:RebootInstances");
    await expect(port.reboot(NODE)).rejects.toMatchObject({ system: "ec2", kind: "denied" });
  });

  it("reads what an instance wrote to its console last", async () => {
    const { port, model } = await startWorld(way);
    expect(await port.consoleOutput(NODE)).toBeUndefined();
    model.ec2.consoles.append(NODE, "x".repeat(70_000));
    model.ec2.consoles.append(NODE, "nomad: größer als erlaubt\n");
    const output = await port.consoleOutput(NODE);
    expect(output).toMatch(/nomad: größer als erlaubt\n$/);
    expect(Buffer.byteLength(output ?? "")).toBe(65_536);
    expect(await port.consoleOutput(instanceId(99))).toBeUndefined();
    model.faults.deny("ec2:GetConsoleOutput");
    await expect(port.consoleOutput(NODE)).rejects.toMatchObject({ system: "ec2", kind: "denied" });
  });

  it("reads what was posted of a console that can't be read as it is", async () => {
    const { port, model, clock } = await startWorld(way);
    const id = InstanceId.parse(model.ec2.run({ nitro: false }).id);
    await clock.advance(60);
    model.ec2.consoles.append(id, "kernel panic");
    expect(await port.consoleOutput(id)).toBeUndefined();
    await clock.advance(120);
    expect(await port.consoleOutput(id)).toBe("kernel panic");
  });
});

it("an instance in a state nobody knows is not gone", async () => {
  const { ec2, port } = await startWorld();
  const Instances = [{ InstanceId: NODE, State: { Name: "hibernating" } }];
  vi.spyOn(ec2, "send").mockResolvedValue({ Reservations: [{ Instances }] } as never);
  expect((await port.instance(NODE))?.state).toBe("running");
});

describe.each(WAYS)("status checks by EC2's port, %s", (way) => {
  it("say which part of an instance fails, and nothing of volumes where EC2 checks none", async () => {
    const { port, model } = await startWorld(way);
    const well = { id: NODE, system: "ok", instance: "ok", attachedEbs: "ok", scheduled: [] };
    expect(await port.status(NODE)).toEqual(well);
    model.ec2.impair(NODE, "system");
    model.ec2.impair(NODE, "attachedEbs");
    const impaired = { ...well, system: "impaired", attachedEbs: "impaired" };
    expect(await port.status(NODE)).toEqual(impaired);
    model.ec2.recover(NODE);
    expect(await port.status(NODE)).toEqual(well);
    const old = InstanceId.parse(model.ec2.run({ running: true, nitro: false }).id);
    expect(await port.status(old)).toMatchObject({ system: "ok", attachedEbs: "not-applicable" });
  });

  it("come with what is scheduled, the earliest first, and without what is over", async () => {
    const { port, model } = await startWorld(way);
    type Code = "system-reboot" | "instance-retirement" | "instance-stop";
    const event = (code: Code, day: number) => ({
      code,
      notBefore: at(day * 86_400),
      description: `${code} it is`,
    });
    const schedule = (code: Code, day: number) => model.ec2.schedule(NODE, event(code, day));
    const retirement = schedule("instance-retirement", 20);
    const reboot = schedule("system-reboot", 12);
    const done = schedule("system-reboot", 5);
    const stop = schedule("instance-stop", 7);
    model.ec2.scheduled.end(done, "Completed");
    model.ec2.scheduled.end(stop, "Canceled");
    expect((await port.status(NODE))?.scheduled).toEqual([
      { id: reboot, ...event("system-reboot", 12) },
      { id: retirement, ...event("instance-retirement", 20) },
    ]);
  });

  it("are those of instances that run alone", async () => {
    const { port, model, clock } = await startWorld(way);
    expect(await port.status(instanceId(99))).toBeUndefined();
    const starting = InstanceId.parse(model.ec2.run({}).id);
    expect(await port.status(starting)).toBeUndefined();
    await clock.advance(60);
    expect((await port.status(starting))?.system).toBe("initializing");
    model.ec2.terminate(NODE);
    expect(await port.status(NODE)).toBeUndefined();
  });

  it("fail for those that run, whichever check it is", async () => {
    const { port, model, clock } = await startWorld(way);
    const [second, ended] = [instanceId(2), instanceId(4)];
    for (const id of [second, instanceId(3), ended]) model.ec2.run({ id, running: true });
    expect(await port.impaired()).toEqual(new Set());
    model.ec2.impair(NODE, "system");
    model.ec2.impair(second, "attachedEbs");
    model.ec2.impair(second, "instance");
    model.ec2.impair(ended, "instance");
    model.ec2.terminate(ended);
    await clock.advance(60);
    expect(await port.impaired()).toEqual(new Set([NODE, second]));
  });

  it("are not good because nobody may look", async () => {
    const { port, model } = await startWorld(way);
    model.faults.deny("ec2:DescribeInstanceStatus");
    const denied = { system: "ec2", kind: "denied" };
    await expect(port.status(NODE)).rejects.toMatchObject(denied);
    await expect(port.impaired()).rejects.toMatchObject(denied);
  });
});

describe("status checks of many instances", () => {
  async function start(count: number) {
    const world = await startFaceWorld();
    const ids = Array.from({ length: count }, (_, n) => instanceId(n + 1));
    for (const id of ids) world.model.ec2.run({ id, running: true });
    const sent = vi.spyOn(world.ec2, "send");
    return { ...world, ids, sent, port: createCompute(world.ec2, world.clock) };
  }

  it("travel in calls of 100", async () => {
    const { port, ids, sent } = await start(120);
    const found = await Promise.all(ids.map((id) => port.status(id)));
    expect(found.map((status) => status?.id)).toEqual(ids);
    const asked = sent.mock.calls.map(([{ input }]) => "InstanceIds" in input && input.InstanceIds);
    expect(asked).toEqual([ids.slice(0, 100), ids.slice(100)]);
  });

  it("are there although EC2 has forgotten some, which fails the call for all", async () => {
    const { port, ids, sent } = await start(64);
    const gone = [instanceId(900), instanceId(901)];
    const asked = [...ids.slice(0, 10), ...gone, ...ids.slice(10)];
    const found = await Promise.all(asked.map((id) => port.status(id)));
    expect(found.map((status) => status?.id)).toEqual(
      asked.map((id) => (gone.includes(id) ? undefined : id)),
    );
    expect(sent.mock.calls.length).toBeLessThan(30);
  });

  it.each([
    ["a word nobody knows", "sleepy"],
    ["nothing", undefined],
  ])("that say %s are no bad news", async (_, Status) => {
    const { port, sent } = await start(1);
    const Events = [{ InstanceEventId: "instance-event-1", Code: "system-reboot" }];
    const InstanceStatuses = [{ InstanceId: NODE, SystemStatus: { Status }, Events }];
    sent.mockResolvedValue({ InstanceStatuses } as never);
    expect(await port.status(NODE)).toEqual({
      id: NODE,
      system: "insufficient-data",
      instance: "insufficient-data",
      attachedEbs: "not-applicable",
      scheduled: [],
    });
  });
});

it("an instance is found where EC2 says, and what is none, or has gone, nowhere", async () => {
  const { model, ec2 } = await startFaceWorld();
  const addressOf = createPrivateAddresses(ec2);
  const { id, privateIpAddress } = model.ec2.run();
  const gone = model.ec2.run().id;
  model.ec2.terminate(gone);
  const ids = [id, gone, InstanceId.parse("i-0ffffffffffffffff"), NodeId.parse("azure-vm-3")];
  const found = await Promise.all(ids.map((each) => addressOf(NodeId.parse(each))));
  expect(found[0]).toBe(privateIpAddress);
  expect(found.slice(2)).toEqual([undefined, undefined]);
  model.faults.deny("ec2:DescribeInstances");
  await expect(addressOf(NodeId.parse(id))).rejects.toMatchObject({
    system: "ec2",
    kind: "denied",
  });
});

describe("final snapshots", () => {
  it("are created, found and deleted over HTTP", async () => {
    const { ec2, clock } = await startWorld();
    const [port, expiring] = [
      createFinalSnapshots(ec2, { name: "a" }),
      createExpiringSnapshots(ec2, "a"),
    ];
    const [{ id }] = await port.create(NODE, "key", at(500));
    await clock.advance(100);
    expect(await port.find("key")).toEqual([{ id, state: "completed", expiresAt: at(500) }]);
    expect(await port.find("other")).toEqual([]);
    expect([await expiring.delete(id), await expiring.delete(id)]).toEqual([true, false]);
  });

  it.each([
    ["get the configuration's tags", undefined, ["team"]],
    ["go without those tags if AWS denies them", "UnauthorizedOperation", []],
    ["go without those tags if a tag policy rejects them", "TagPolicyViolation", []],
  ])("%s", async (_, refusal, keys) => {
    const { ec2, model, clock } = await startWorld();
    if (refusal) model.faults.fail("ec2:CreateSnapshots", new AwsError(refusal, "no"), 1);
    const port = createFinalSnapshots(ec2, { name: "a", tags: { team: "platform" } });
    await port.create(NODE, "key", at(500));
    await clock.advance(100);
    expect(await port.find("key")).toMatchObject([{ state: "completed", expiresAt: at(500) }]);
    const [{ Tags }] = model.ec2.snapshots.of(NODE);
    expect(Tags.map(({ Key }) => Key).filter((key) => !key.startsWith("drover:"))).toEqual(keys);
  });

  it("are not requested twice after a denial, if the configuration has no tags", async () => {
    const { ec2, model } = await startWorld();
    model.faults.deny("ec2:CreateSnapshots", 1);
    const port = createFinalSnapshots(ec2, { name: "a" });
    await expect(port.create(NODE, "key", at(500))).rejects.toMatchObject({ kind: "denied" });
  });

  it("leave out the data volumes that outlive the instance", async () => {
    const BlockDeviceMappings = Object.entries({ root: false, data: true, csi: false }).map(
      ([name, DeleteOnTermination]) => ({
        DeviceName: name,
        Ebs: { VolumeId: name, DeleteOnTermination },
      }),
    );
    const send = vi.fn(async () => ({
      Reservations: [{ Instances: [{ RootDeviceName: "root", BlockDeviceMappings }] }],
    }));
    await createFinalSnapshots({ send }, { name: "a" }).create(NODE, "key", at(0));
    expect(send.mock.lastCall[0].input.InstanceSpecification.ExcludeDataVolumeIds).toEqual(["csi"]);
  });
});
