// A zone fails with one of three servers in it, and EC2's API fails with it, as in London in August 2020. The
// other two servers answer, and so do Auto Scaling and Cloud Map. The dead server has to leave the servers' name,
// by which clients reach Vault, and operators have to hear that the next failure costs the quorum.
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { Servers } from "../helpers/servers.ts";

it.each(["ec2:DescribeInstances", "autoscaling:DescribeAutoScalingGroups"])(
  "a dead server leaves the name and is reported while %s fails",
  async (action) => {
    const world = await Servers.started();
    const dead = world.leader;
    world.counted.clear();
    for (const raft of Object.values(world.servers.rafts)) raft.stop(dead);
    world.aws.faults.breakDown(action);
    await world.clock.advance(1_200);
    expect.soft([...world.aws.cloudMap.records.keys()]).not.toContain(dead);
    expect(world.aws.cloudMap.records.size).toBe(2);
    expect([...world.counted]).toContain(METRICS.serversDegraded);
  },
);
