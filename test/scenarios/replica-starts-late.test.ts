// Nomad marks an allocation unhealthy at its healthy deadline, and never revises that. The team's file has no section `consul`.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { teamCluster } from "../helpers/team-cluster.ts";

const TASK = { killTimeoutSeconds: 5, shutdownDelaySeconds: 0 };
const JOBS = {
  "without checks": {},
  "with a poststop task": { tasks: [TASK, { ...TASK, lifecycle: { hook: "poststop" } }] },
  "with checks that Drover can't read": { check: "consul" },
} as const;

/** A replica is placed anew, outside a deployment, and meets a fault for some minutes. */
async function afterLateStart(minutes: number, job = {}, how = "template") {
  const team = await teamCluster();
  const { nomad, clock } = team;
  nomad.registerJob({ id: "worker", ...job });
  await clock.advance(120);
  nomad.setJobFault("worker", { how });
  nomad.stopAllocation(nomad.serving("worker")[0]);
  await clock.advance(minutes * 60);
  nomad.setJobFault("worker", undefined);
  return { ...team, subjects: () => team.aws.mails.map(({ subject }) => subject) };
}

const rows = Object.entries(JOBS).map(([name, job]) => [name, 7, job]);

it.each([...rows, ["without checks", 3, {}]])(
  "a replica %s that waits %i minutes for its secret, and then runs, is not reported",
  async (_, minutes, job) => {
    const { nomad, clock, subjects } = await afterLateStart(minutes, job);
    await clock.advance(30 * 60);
    expect([nomad.serving("worker").length, subjects()]).toEqual([1, []]);
  },
);

outsideGate(() =>
  it("the outage of a replica that waits twenty minutes ends when the replica runs", async () => {
    const { clock, subjects } = await afterLateStart(20);
    await clock.advance(30 * 60);
    expect(subjects()).toEqual([
      expect.stringContaining("worker: no healthy replica"),
      expect.stringContaining("worker: the outage is over"),
    ]);
  }),
);

it.each(gateRow(Object.entries(JOBS)))(
  "a drain relies on a replica %s that has started late",
  async (_, job) => {
    const pair = { ...job, count: 2, distinctHosts: true };
    const { world, nomad, clock, run } = await afterLateStart(7, pair);
    await clock.advance(60);
    const [early, late] = nomad.serving("worker");
    expect([early.health, late.health]).toEqual([true, false]);
    const { outcome } = await run("Drain Nodes", { nodes: [world.instanceOf(early.nodeId)] }, 300);
    expect(outcome).toBe("done");
  },
);

it("a drain relies on such a replica only ten minutes after its last crash", async () => {
  const { world, nomad, clock, start } = await afterLateStart(7, { count: 2, distinctHosts: true });
  await clock.advance(60);
  const [early, late] = nomad.serving("worker");
  nomad.exitTask(late);
  await clock.advance(60);
  start("Drain Nodes", { nodes: [world.instanceOf(early.nodeId)] });
  await clock.advance(8 * 60);
  expect(nomad.serving("worker")).toContain(early);
  await clock.until(() => !nomad.serving("worker").includes(early), 5 * 60);
});

it("a release that starts at once, and never passes the checks that Drover can't read, is reported", async () => {
  const { aws, nomad, clock } = await teamCluster();
  nomad.registerJob({ id: "shop", check: "consul" });
  await clock.advance(120);
  nomad.registerJob({ id: "shop", check: "consul", image: "2", neverHealthy: true });
  await clock.advance(25 * 60);
  expect(aws.mails.map(({ subject }) => subject)).toEqual(["[shop] shop: no healthy replica"]);
  expect(aws.mails[0].text).toContain("Nomad marked it unhealthy at its start");
});
