// Nomad reports an allocation as `pending` from the start of its task's own `shutdown_delay` until the task has ended. With the
// group's `shutdown_delay` it stays `running`.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { CLIENTS, teamCluster } from "../helpers/team-cluster.ts";

it.each(
  gateRow([
    ["task", { shutdownDelaySeconds: 300 }],
    ["group", { groupShutdownDelaySeconds: 300 }],
  ]),
)(
  "a scale-in holds its instance for the five minutes of a %s's shutdown_delay",
  async (_, delay) => {
    const { world, aws, nomad, clock, group } = await teamCluster();
    nomad.registerJob({ id: "worker", count: 3, ...delay });
    await clock.advance(600);
    aws.autoScaling.updateGroup(CLIENTS, { desired: 2 });
    await clock.until(() => group.members.size === 2, 3_600);
    await clock.advance(600);
    expect(nomad.serving("worker")).toHaveLength(3);
    expect([world.killed.flatMap(({ allocations }) => allocations), aws.mails]).toEqual([[], []]);
  },
);
