// Drover ends no node whose visible data it can't keep, unless the owner has given that data up.
import { describe, expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { endsWithin, hasFiles, mailsWith, NOTES, placeReplicas } from "../helpers/notes.ts";
import { attached, type Stage } from "./what-drover-may-do/stages.ts";

const GIVEN_UP = { meta: { drover_leave_data: "true" } };
const fillDisk = ({ nomad, node }: Stage) => nomad.setDiskUsed(node.id, 99);

describe("while EC2 refuses the tags", () => {
  async function refused(settings = {}, job = {}) {
    const stage = await attached({ settings });
    stage.aws.faults.deny("ec2:CreateTags");
    await placeReplicas(stage, job);
    return stage;
  }

  it("a shard's failing node stays undrained, with one mail, until the tags are allowed", async () => {
    const stage = await refused();
    fillDisk(stage);
    expect(await endsWithin(stage, 40)).toBe(false);
    expect(stage.node.lastDrain).toBeFalsy();
    expect(mailsWith(stage, "can't be tagged")).toEqual([
      expect.stringContaining("ec2:CreateTags"),
    ]);
    expect(stage.alarms()).toContain("repair-blocked");

    stage.aws.faults.heal();
    expect([await endsWithin(stage, 10), hasFiles(stage)]).toEqual([true, true]);
  });

  outsideGate(() => {
    it.each([
      ["whose data is given up", {}, GIVEN_UP, false],
      ["with a final snapshot", { "disruption.finalSnapshot": {} }, {}, true],
    ])("a failing node %s is replaced in time", async (_, settings, job, isKept) => {
      const stage = await refused(settings, job);
      // Without the bin, a repair waits for the whole snapshot.
      stage.aws.ec2.snapshots.takesSeconds = 480;
      fillDisk(stage);
      expect([await endsWithin(stage, 30), hasFiles(stage)]).toEqual([true, isKept]);
    });

    it("a scale-in is not held, and its mail says why the disks are gone", async () => {
      const stage = await refused();
      stage.aws.autoScaling.terminateInstance(stage.id, true);
      expect(await endsWithin(stage, 2)).toBe(true);
      expect(mailsWith(stage, "may not be in Recycle Bin: ec2:CreateTags")).toHaveLength(1);
    });
  });
});

outsideGate(() => {
  it("a scale-in holds its hook while EC2 throttles the tags", async () => {
    const stage = await attached({});
    stage.aws.faults.throttle("ec2:CreateTags");
    await stage.place(NOTES);
    stage.aws.autoScaling.terminateInstance(stage.id, true);
    stage.clock.in(70, () => stage.aws.faults.heal());
    expect([await endsWithin(stage, 5), hasFiles(stage)]).toEqual([true, true]);
  });
});

describe("on a type with instance store", () => {
  async function withStore(job = {}) {
    const stage = await attached({});
    stage.aws.ec2.withInstanceStore.add(stage.id);
    await placeReplicas(stage, job);
    return stage;
  }

  it("a shard's failing node stays, until the command from the one mail gives its data up", async () => {
    const stage = await withStore();
    fillDisk(stage);
    expect(await endsWithin(stage, 40)).toBe(false);
    expect(mailsWith(stage, "instance store")).toEqual([
      expect.stringContaining(`replace-nodes ${stage.id} --accept-data-loss notes`),
    ]);

    stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: ["notes"] });
    expect(await endsWithin(stage, 10)).toBe(true);
  });

  outsideGate(() => {
    it("a host stays whose Nomad agent is dead, while Systems Manager hears it", async () => {
      const stage = await withStore();
      await stage.cluster.breakAgent(stage.id, "nomad");
      expect(await endsWithin(stage, 40)).toBe(false);
      expect(mailsWith(stage, "instance store")).toHaveLength(1);

      stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: ["notes"] });
      expect(await endsWithin(stage, 10)).toBe(true);
    });

    it("a repair that has begun ends no instance either", async () => {
      const stage = await attached({});
      await placeReplicas(stage, { stopTakesSeconds: 25, killTimeoutSeconds: 30 });
      fillDisk(stage);
      await stage.clock.until(() => Boolean(stage.node.lastDrain), 1_200);
      stage.aws.ec2.withInstanceStore.add(stage.id);
      expect(await endsWithin(stage, 10)).toBe(false);
    });

    it.each([
      ["a hung host", {}, ({ cluster, id }: Stage) => cluster.hang(id, "lasting")],
      ["a failing node whose data is given up", GIVEN_UP, fillDisk],
    ])("%s is replaced in time", async (_, job, fail) => {
      const stage = await withStore(job);
      await fail(stage);
      expect(await endsWithin(stage, 20)).toBe(true);
    });
  });
});
