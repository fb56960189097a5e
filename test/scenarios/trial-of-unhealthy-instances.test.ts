// The new launch template has a wrong security group. Nomad is content, but the load balancer's check fails.
import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { CLIENTS, teamCluster } from "../helpers/team-cluster.ts";

const ROLL = { group: CLIENTS, settle: "8m" };

async function outdatedGroup(settings = {}) {
  const team = await teamCluster({ healthCheckGraceSeconds: 300, ...settings });
  team.nomad.registerJob({ id: "web", count: 3, check: true });
  await team.clock.advance(60);
  team.group.launchTemplate.latest += 1;
  return team;
}

it("a roll stops, and says so, when Auto Scaling has found three new instances unhealthy", async () => {
  const { aws, clock, group, old, run } = await outdatedGroup();
  aws.autoScaling.attachTargetGroup(CLIENTS, {
    deregistrationDelaySeconds: 30,
    passesCheck: (id) => old.includes(id),
  });
  const why = "Auto Scaling has found 3 new instances unhealthy";
  expect(await run("Roll Group", ROLL)).toMatchObject({
    outcome: "stopped",
    why: expect.stringContaining(why),
  });
  await clock.advance(300);
  expect(JSON.stringify(aws.mails)).toContain(why);
  expect([...group.members.keys()]).toEqual(old);
});

outsideGate(() => {
  it("Spot interruptions of three new instances do not stop a roll", async () => {
    const { aws, clock, group, old, start, finished } = await outdatedGroup({
      template: { spot: true },
    });
    const run = start("Roll Group", ROLL);
    const seen = [...old];
    const newest = () => [...group.members.keys()].find((id) => !seen.includes(id));
    for (let count = 0; count < 3; count++) {
      await clock.until(() => newest() !== undefined, 900);
      seen.push(newest());
      await clock.advance(200);
      aws.ec2.interruptSpot(seen.at(-1));
    }
    await clock.until(() => finished(run) !== undefined, 3_600);
    expect(finished(run)).toMatchObject({ outcome: "done" });
  });
});
