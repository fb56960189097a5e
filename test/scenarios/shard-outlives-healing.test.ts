// Replicas may write different data to their nodes. Only a rule, the job's `meta` or a request gives it up.
import { describe, expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { endsWithin, GIVEN_UP, mailsWith, NOTES, placeReplicas } from "../helpers/notes.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";
import { attached, created, type Stage } from "./what-drover-may-do/stages.ts";

const fillDisk = ({ nomad, node }: Stage) => nomad.setDiskUsed(node.id, 100);
const FAULTS = [
  ["a full system disk", fillDisk],
  ["a hung kernel", ({ cluster, id }: Stage) => cluster.hang(id, "lasting")],
  ["a broken Nomad agent", ({ cluster, id }: Stage) => cluster.breakAgent(id, "nomad")],
] as const;

async function withReplicas(job = {}, start = attached) {
  const stage = await start({ settings: start === created ? { minSize: 3 } : {} });
  await placeReplicas(stage, { distinctHosts: true, ...job });
  return stage;
}

const failEbs = ({ aws, id }: Stage) => aws.ec2.impair(id, "attachedEbs");

it.each([...FAULTS, ["impaired EBS volumes", failEbs] as const])(
  "a shard's host with %s stays, until the mail's command",
  async (_, fail) => {
    const stage = await withReplicas();
    await fail(stage);
    expect(await endsWithin(stage, 30)).toBe(false);
    const mail = mailsWith(stage, "can't replace the node").at(-1);
    expect(mail).toContain(`drover run replace-nodes ${stage.id} --accept-data-loss notes`);
    expect(mail).toContain("leavePaths");
    expect(mail).not.toMatch(/leaveData|majority/);

    stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: ["notes"] });
    expect(await endsWithin(stage, 10)).toBe(true);
  },
);

it("a shard's hung host is rebooted, and returns with its data", async () => {
  const stage = await withReplicas();
  await stage.cluster.hang(stage.id, "curable");
  expect(await endsWithin(stage, 25)).toBe(false);
  expect(stage.node.status).toBe("ready");
});

outsideGate(() => {
  it.each(FAULTS)("in a created cluster, a shard's host with %s stays", async (_, fail) => {
    const stage = await withReplicas({}, created);
    await fail(stage);
    expect(await endsWithin(stage, 45)).toBe(false);
    expect(mailsWith(stage, `replace-nodes ${stage.id}`)).not.toEqual([]);
  });

  it.each(FAULTS)("a host with %s is replaced if the job gives its data up", async (_, fail) => {
    const stage = await withReplicas(GIVEN_UP);
    await fail(stage);
    expect(await endsWithin(stage, 20)).toBe(true);
  });

  it.each(FAULTS)("a host with %s is replaced if a rule names the folder", async (_, fail) => {
    const rules = [{ leavePaths: ["/srv/notes"] }];
    const stage = await attached({ settings: { "disruption.rules": rules } });
    await placeReplicas(stage, { disk: { sticky: true } });
    await fail(stage);
    expect(await endsWithin(stage, 20)).toBe(true);
  });

  it("a hung host stays for the data of a job that was stopped earlier", async () => {
    const stage = await withReplicas();
    stage.nomad.stopJob("notes");
    await stage.clock.advance(180);
    await stage.cluster.hang(stage.id, "lasting");
    expect(await endsWithin(stage, 30)).toBe(false);
    expect(mailsWith(stage, "--accept-data-loss notes")).not.toEqual([]);
  });

  it("a repair that has begun ends no instance with data that a rule no longer gives up", async () => {
    const rules = [{ leavePaths: ["/srv/notes"] }];
    const stage = await attached({ settings: { "disruption.rules": rules } });
    await placeReplicas(stage, { stopTakesSeconds: 25, killTimeoutSeconds: 30 });
    fillDisk(stage);
    await stage.clock.until(() => Boolean(stage.node.lastDrain), 1_200);
    stage.config.groups[0].disruption.rules.length = 0;
    expect(await endsWithin(stage, 10)).toBe(false);
  });

  it.each(FAULTS)("the command for a host with %s also covers a sticky cache", async (_, fail) => {
    const stage = await withReplicas();
    stage.nomad.registerJob({ id: "cache", count: 3, distinctHosts: true, disk: { sticky: true } });
    await stage.clock.advance(120);
    await fail(stage);
    expect(await endsWithin(stage, 30)).toBe(false);
    const [, jobs] = /--accept-data-loss (\S+)/.exec(mailsWith(stage, "can't replace").at(-1));
    expect(jobs).toBe("notes,cache");
    stage.aws.autoScaling.setDesiredCapacity(stage.group.name, 4);
    stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: jobs.split(",") });
    expect(await endsWithin(stage, 15)).toBe(true);
  });

  it.each([
    ["no other service", 0],
    ["a service that fits nowhere else", 3],
  ])("the owner hears of a full node that its shard has left, with %s", async (_, count) => {
    const stage = await attached({ group: { maxSize: 3 } });
    const { nomad, node } = stage;
    nomad.stopJob("web");
    await placeReplicas(stage);
    nomad.registerJob({ id: "each", count, distinctHosts: true });
    await stage.clock.advance(120);
    fillDisk(stage);
    await stage.clock.until(() => !node.eligible, 600);
    nomad.failAllocation(nomad.serving("notes").find(({ nodeId }) => nodeId === node.id));
    expect(await endsWithin(stage, 20)).toBe(false);
    const downtime = count > 0 ? "--accept-downtime each" : "--reason";
    expect(mailsWith(stage, `--accept-data-loss notes ${downtime}`)).toHaveLength(1);
    expect(stage.alarms()).toContain("repair-blocked");
  });

  it("a request that waits behind a kept node names it", async () => {
    const { nomad, cluster, clock, instances, run } = await observedCluster({ edit: withHealing });
    nomad.registerJob({ id: "notes", count: 2, distinctHosts: true, ...NOTES });
    await clock.advance(120);
    const used = nomad.serving("notes").map(({ nodeId }) => nodeId);
    const idOf = (isWanted) => instances.find((id) => isWanted(cluster.nodeId(id)));
    nomad.setDiskUsed(used[0], 100);
    await clock.advance(20 * 60);
    const { nodes } = await run("Replace Nodes", { nodes: [idOf((id) => !used.includes(id))] });
    expect(nodes[0].state).toContain(`used up by ${idOf((id) => id === used[0])}`);
  });
});

describe("an ephemeral disk", () => {
  const STICKY = { dockerVolumes: [], disk: { sticky: true } };
  const MIGRATING = { dockerVolumes: [], disk: { sticky: true, migrate: true } };
  const NEVER_ARRIVES = { ...MIGRATING, disk: { ...MIGRATING.disk, copySeconds: 86_400 } };

  it.each(
    gateRow([
      ["that is sticky", STICKY],
      ["that migrates", MIGRATING],
      ["that never arrives", NEVER_ARRIVES],
    ]),
  )("%s keeps no full node while another replica serves", async (_, job) => {
    const stage = await withReplicas(job);
    fillDisk(stage);
    expect(await endsWithin(stage, job === NEVER_ARRIVES ? 150 : 20)).toBe(true);
  });

  outsideGate(() => {
    it("keeps no full node while EC2 refuses the tags", async () => {
      const stage = await attached({});
      stage.aws.faults.deny("ec2:CreateTags");
      await placeReplicas(stage, STICKY);
      fillDisk(stage);
      expect(await endsWithin(stage, 20)).toBe(true);
    });

    it("keeps no full node on which the other replica once ran", async () => {
      const stage = await attached({});
      await stage.place({ ...STICKY, count: 2 });
      await stage.clock.advance(120);
      stage.nomad.writes.setEligibility(stage.node, false);
      stage.nomad.stopAllocation(stage.nomad.serving("notes")[1]);
      await stage.clock.advance(120);
      stage.nomad.writes.setEligibility(stage.node, true);
      fillDisk(stage);
      await stage.clock.until(() => Boolean(stage.node.lastDrain), 1_200);
      expect(await endsWithin(stage, 3)).toBe(true);
    });

    it("keeps no full node whose other service fits nowhere else", async () => {
      const stage = await attached({ group: { maxSize: 3 } });
      await placeReplicas(stage, STICKY);
      stage.nomad.registerJob({ id: "each", count: 3, distinctHosts: true });
      await stage.clock.advance(120);
      fillDisk(stage);
      expect(await endsWithin(stage, 50)).toBe(true);
    });

    it.each([
      ["of the only replica", (stage) => stage.place(STICKY)],
      [
        "of a job that objects",
        (stage) => placeReplicas(stage, { ...STICKY, meta: { drover_leave_data: "false" } }),
      ],
    ])("%s keeps a full node", async (_, place) => {
      const stage = await attached({});
      await place(stage);
      await stage.clock.advance(120);
      fillDisk(stage);
      expect(await endsWithin(stage, 40)).toBe(false);
    });
  });
});
