// Drover ends no node whose visible data it can't keep, unless the owner has given that data up.
import { describe, expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import {
  endsWithin,
  failHost,
  GIVEN_UP,
  giveUpFullNode,
  hasFiles,
  mailsWith,
  NOTES,
  placeReplicas,
} from "../helpers/notes.ts";
import { attached } from "./what-drover-may-do/stages.ts";

describe("while EC2 refuses the tags", () => {
  async function refused(settings = {}, job = {}) {
    const stage = await attached({ settings });
    stage.aws.faults.deny("ec2:CreateTags");
    await placeReplicas(stage, job);
    return stage;
  }

  it("a repair ends no host with data that nobody has given up", async () => {
    const stage = await refused();
    await failHost(stage);
    expect(await endsWithin(stage, 25)).toBe(false);
    expect(mailsWith(stage, "can't be tagged")[0]).toContain("ec2:CreateTags");
  });

  outsideGate(() => {
    it("a failing node whose data is given up is replaced in time", async () => {
      const stage = await refused({}, GIVEN_UP);
      stage.nomad.setDiskUsed(stage.node.id, 99);
      expect([await endsWithin(stage, 30), hasFiles(stage)]).toEqual([true, false]);
    });

    it("a node with a final snapshot is replaced in time", async () => {
      const stage = await refused({ "disruption.finalSnapshot": {} });
      stage.aws.ec2.snapshots.takesSeconds = 480;
      await giveUpFullNode(stage);
      expect([await endsWithin(stage, 30), hasFiles(stage)]).toEqual([true, true]);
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
