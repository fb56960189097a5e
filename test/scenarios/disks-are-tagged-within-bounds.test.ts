// Which disks the sweep tags for their age, and the two bounds that keep Recycle Bin below the account's EBS quota.
import { expect, it, vi } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import {
  endsWithin,
  failHost,
  hasFiles,
  mailsWith,
  NOTES,
  placeReplicas,
} from "../helpers/notes.ts";
import { attached, created, type Stage } from "./what-drover-may-do/stages.ts";

const HOUR = 3_600;

const isTagged = ({ aws }: Stage, id: string) => aws.ec2.volumes.wouldRetain(id);

function makeOld({ aws, clock }: Stage, id: string, sizeGib = 50): void {
  const createdAt = new Date(clock.now().getTime() - 86_400_000);
  Object.assign(aws.ec2.volumes.of(id)[0], { createdAt, sizeGib });
}

/** Ends an instance outside the groups, whose disk of 11 TiB has the tag of a deployment. */
async function fillBin({ aws, clock }: Stage, deployment = aws.ec2.volumes.rules[0].value) {
  const { volumes } = aws.ec2;
  volumes.addRule({ ...volumes.rules[0], id: "other", value: deployment });
  const { id } = aws.ec2.run({ running: true });
  const [volume] = volumes.of(id);
  Object.assign(volume, { sizeGib: 11 * 1_024, tags: { "drover:recycle-bin": deployment } });
  aws.ec2.terminate(id);
  await clock.advance(420);
  return volume;
}

it("the disks of day-old clients are tagged without a mail, and a server's disk is not", async () => {
  const stage = await created({});
  const [old, young] = stage.first;
  const [server] = stage.cluster.group.members.keys();
  for (const id of [old, server]) makeOld(stage, id);
  const mails = stage.aws.mails.length;
  await stage.clock.advance(HOUR + 60);
  expect([old, server, young].map((id) => isTagged(stage, id))).toEqual([true, false, false]);
  expect(stage.aws.mails).toHaveLength(mails);
});

it("a day-old server that is rolled leaves no disk behind, while a client's disk is kept", async () => {
  const stage = await created({});
  const { aws, clock, cluster, id } = stage;
  const [server] = cluster.group.members.keys();
  for (const each of [id, server]) makeOld(stage, each);
  await clock.advance(HOUR + 60);
  stage.ask("Roll Group", { group: cluster.group.name, instances: "all" });
  await clock.until(() => aws.ec2.find(server).state === "terminated", 2 * HOUR);
  aws.ec2.terminate(id);
  await clock.advance(120);
  expect([server, id].map((each) => aws.ec2.volumes.isRetained(each))).toEqual([false, true]);
});

it("an attached client that is also a server is tagged, since Drover has no snapshot of it", async () => {
  const stage = await attached({});
  const { privateIpAddress } = stage.aws.ec2.get(stage.id);
  Object.assign(stage.nomad.servers.all[0], { address: `${privateIpAddress}:4647` });
  makeOld(stage, stage.id);
  await stage.clock.advance(HOUR + 60);
  expect(isTagged(stage, stage.id)).toBe(true);
});

it("a full bin is reported once, and then only what a repair would delete is tagged", async () => {
  const stage = await attached({});
  const filling = await fillBin(stage);
  await placeReplicas(stage);
  expect(isTagged(stage, stage.id)).toBe(false);
  await failHost(stage);
  expect([await endsWithin(stage, 20), hasFiles(stage)]).toEqual([true, true]);

  for (const end of [
    () => stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: ["*"] }),
    () => stage.aws.autoScaling.terminateInstance(stage.id, false),
  ]) {
    stage.id = [...stage.group.members.keys()].find(
      (id) => stage.cluster.nodeId(id) === stage.nomad.serving("notes")[0].nodeId,
    );
    end();
    expect([await endsWithin(stage, 20), hasFiles(stage)]).toEqual([true, false]);
    await stage.clock.advance(300);
  }
  expect(mailsWith(stage, "Recycle Bin holds 11.0 TiB")).toHaveLength(1);

  filling.exitAt = stage.clock.now();
  await stage.clock.advance(420);
  expect(mailsWith(stage, "recycle-bin-full no longer applies")).toHaveLength(1);
});

outsideGate(() => {
  it("the disks of another deployment do not fill the bin", async () => {
    const stage = await attached({});
    await fillBin(stage, "other");
    await placeReplicas(stage);
    expect([isTagged(stage, stage.id), stage.aws.mails]).toEqual([true, []]);
  });

  it("with 5 TiB of disks, only those with data are tagged", async () => {
    const stage = await attached({});
    for (const id of stage.first) makeOld(stage, id, 1_707);
    await stage.place(NOTES);
    await stage.clock.advance(HOUR + 60);
    expect(stage.first.map((id) => isTagged(stage, id))).toEqual([true, false, false]);
  });

  it("observe tags nothing, and act makes up for it", async () => {
    const stage = await attached({});
    stage.turn("observe");
    for (const id of stage.first) makeOld(stage, id);
    await stage.place(NOTES);
    await stage.clock.advance(HOUR + 60);
    expect(stage.first.filter((id) => isTagged(stage, id))).toEqual([]);
    stage.turn("act");
    await stage.clock.advance(120);
    expect(stage.first.filter((id) => !isTagged(stage, id))).toEqual([]);
  });

  it("a quiet hour reads the disks twice, and sets no tag again", async () => {
    const stage = await attached({});
    for (const id of stage.first) makeOld(stage, id);
    await stage.place(NOTES);
    await stage.clock.advance(HOUR + 120);
    const check = vi.spyOn(stage.aws.faults, "check");
    await stage.clock.advance(HOUR);
    const calls = check.mock.calls.flat().filter((action) => /^ec2:.*(Volume|Tags)/.test(action));
    expect(
      Object.entries(Object.groupBy(calls, String))
        .map(([it, all]) => [it, all.length])
        .sort(),
    ).toEqual([
      ["ec2:DescribeVolumes", 2],
      ["ec2:ListVolumesInRecycleBin", 12],
    ]);
  });

  it("a sweep that may not tag raises its alarm, and still ends other faults", async () => {
    const stage = await attached({});
    stage.aws.faults.deny("ec2:CreateTags");
    await stage.place(NOTES);
    const [hook] = stage.group.hooks;
    stage.group.hooks.clear();
    await stage.clock.until(() => mailsWith(stage, "lacks the terminate hook").length > 0, HOUR);
    stage.group.hooks.set(...hook);
    await stage.clock.advance(HOUR / 2);
    expect(mailsWith(stage, "group-unmanaged no longer applies")).toHaveLength(1);
    expect(stage.alarms()).toContain("sweep-source-unread");
  });
});
