// The database of production.yaml: its owner hears of a volume that fills, fails, is displaced, or lacks backups.
import { describe, expect, it } from "vitest";
import { SweepItem } from "../../core/contracts/stored/sweep-item.ts";
import {
  NODE_RECORD_SORT_KEY,
  nodePartition,
  SWEEP_ITEM,
} from "../../core/contracts/stored/table.ts";
import { volumesOn } from "../../views/kept-volumes.ts";
import { volumeProblems } from "../../views/problems/services.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { keptDiskOf } from "../helpers/kept-volumes.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const PATH = "/srv/volumes/database";
const HOUR = 3_600;

async function deployed(edit = (file: string) => file) {
  const world = await WholeCluster.deployed(edit(SHIPPED.production()));
  const { nomad, clock } = world;
  nomad.registerJob({ id: "db", check: true, nodePool: "database", hostVolume: "database" });
  await clock.advance(120);
  const [id] = world.serving("database");
  const report = () =>
    SweepItem.parse(
      world.table.items().find(({ pk, sk }) => pk === SWEEP_ITEM.pk && sk === SWEEP_ITEM.sk),
    ).report;
  return {
    ...{ world, clock, id, report },
    node: nomad.node(world.nodeId(id)),
    disk: keptDiskOf(world, "database"),
    problems: () => [...volumeProblems(report())].map(({ tone, title }) => `${tone}: ${title}`),
    mails: (text: RegExp) => world.mails.filter((each) => text.test(each.text)).length,
  };
}

it.each(gateRow(["usedPercent", "inodesUsedPercent"]))(
  "a volume whose %s rises is named with its edit, and costs no node",
  async (field) => {
    const { world, clock, id, disk, problems, mails, report } = await deployed();
    const at = async (percent: number, seconds = 600) => {
      disk.usage[field] = percent;
      await clock.advance(seconds);
      return problems();
    };
    expect(await at(79)).toEqual([]);
    expect(await at(80)).toEqual(["warn: Kept volume database of pool database is 80% full"]);
    expect(mails(/gigabytes above 50 in cluster.pools.database.volumes/)).toBe(1);
    expect(await at(78)).toHaveLength(1);
    expect(await at(94)).toEqual([expect.stringMatching(/^warn/)]);
    expect(world.alarmStates("volume-full")).toEqual([]);
    expect(await at(95)).toEqual([expect.stringMatching(/^bad/)]);
    await at(100, 1_500);
    expect(volumesOn(id, report(), clock.now())).toMatchObject([
      { name: "database", usage: { [field]: 100 } },
    ]);
    expect([mails(/nearly full/), mails(/is over/)]).toEqual([1, 0]);
    expect(await at(50)).toEqual([]);
    expect([mails(/volume-filling no longer/), mails(/volume-full no longer/)]).toEqual([1, 1]);
    for (const name of ["volume-filling", "volume-full"] as const)
      expect(world.alarmStates(name)).toEqual(["ALARM", "OK"]);
    expect(world.serving("database")).toEqual([id]);
  },
);

outsideGate(() => {
  it("a full volume is in the diagnosis, and stays reported while its node is replaced", async () => {
    const { world, clock, id, disk, mails } = await deployed();
    disk.usage.usedPercent = 97;
    world.ask("Diagnose Nodes", { nodes: [id] });
    await clock.advance(180);
    expect(JSON.stringify(world.table.items())).toContain("kept volume database: 97% used");
    world.setImage("database", { bootSeconds: 500 });
    world.aws.ec2.terminate(id);
    await clock.advance(900);
    expect([world.alarmStates("volume-full"), mails(/is over/)]).toEqual([["ALARM"], 0]);
  });

  it("a usage that Nomad does not report is named after an hour, and costs no node", async () => {
    const { world, clock, id, node, problems, report } = await deployed();
    node.mounts = {};
    await clock.advance(HOUR - 60);
    expect([problems(), volumesOn(id, report(), clock.now())]).toEqual([
      [],
      [{ name: "database" }],
    ]);
    await clock.advance(300);
    expect(problems()).toEqual([expect.stringContaining("is not measured")]);
    expect([world.alarmStates("volume-filling"), world.serving("database")]).toEqual([
      ["ALARM"],
      [id],
    ]);
  });

  describe("a failed mount", () => {
    it("is healed once, and then the host stays and the owner is called", async () => {
      const { world, clock, id, disk, problems, mails } = await deployed();
      disk.setFailed(PATH);
      await clock.advance(120);
      expect(problems()).toEqual(["bad: Kept volume database of pool database has failed"]);
      await clock.advance(1_200);
      const [second] = world.serving("database");
      expect([undefined, id]).not.toContain(second);
      expect(world.nomad.serving("db")).toHaveLength(1);
      expect([problems(), world.alarmStates("volume-unusable")]).toEqual([[], []]);

      disk.setFailed(PATH);
      await clock.advance(2.5 * HOUR);
      expect([world.serving("database"), world.alarmStates("volume-unusable")]).toEqual([
        [second],
        ["ALARM"],
      ]);
      expect([mails(/the disk is the likely cause/), mails(/restore a backup/)]).toEqual([1, 1]);
      // As after a restore.
      world.ask("Replace Nodes", { nodes: [second] });
      await clock.advance(900);
      expect(world.alarmStates("volume-unusable")).toEqual(["ALARM", "OK"]);
    });

    it.each([
      ["that works again", PATH, false],
      ["of another path", "/srv/other", true],
    ])("%s costs no node", async (_, path, staysFailed) => {
      const { world, clock, id, disk } = await deployed();
      disk.setFailed(path);
      await clock.advance(300);
      disk.setFailed(path, staysFailed);
      await clock.advance(1_200);
      expect([world.serving("database"), world.alarmStates("volume-unusable")]).toEqual([[id], []]);
    });
  });

  it("a replacement that fails before the database is healthy does not wait for its predecessor's drain", async () => {
    const { world, clock, id, mails } = await deployed();
    world.ask("Replace Nodes", { nodes: [id] });
    const findNext = () => world.serving("database").find((each) => each !== id);
    await clock.until(() => findNext() !== undefined, 900);
    const second = findNext();
    await world.breakAgent(second, "nomad");
    await clock.advance(25 * 60);
    const hosts = world.nomad.serving("db").map(({ nodeName }) => nodeName);
    expect(hosts.filter((each) => ![id, second].includes(each))).toHaveLength(1);
    expect(world.runs).toMatchObject([{ outcome: "incomplete" }]);
    expect(mails(/Replace Nodes.*could not be placed: db/)).toBe(1);
  });

  it("a failed host's replacement that fails too does not wait for the first repair's slot in the disruption budget", async () => {
    const { world, clock, id } = await deployed();
    await world.breakAgent(id, "nomad");
    const findNext = () => world.serving("database").find((each) => each !== id);
    await clock.until(() => findNext() !== undefined, 1_500);
    const second = findNext();
    const repair = world.table.get({ pk: nodePartition(id), sk: NODE_RECORD_SORT_KEY });
    expect(repair.waiting?.why).toContain("for db to become healthy");
    await world.breakAgent(second, "nomad");
    await clock.advance(15 * 60);
    const hosts = world.nomad.serving("db").map(({ nodeName }) => nodeName);
    expect(hosts.filter((each) => ![id, second].includes(each))).toHaveLength(1);
  });

  it("a volume that a dynamic one has displaced is urgent, until Nomad offers it again", async () => {
    const { world, clock, node, problems, mails } = await deployed();
    for (const [dynamicVolumes, hostVolumes] of [
      [["database"], ["database"]],
      [[], []],
    ]) {
      Object.assign(node, { dynamicVolumes, hostVolumes });
      await clock.advance(300);
      expect(problems()).toEqual(["bad: Kept volume database of pool database is hidden"]);
    }
    node.hostVolumes = ["database"];
    await clock.advance(600);
    expect([world.alarmStates("volume-unusable"), mails(/Delete the dynamic volume/)]).toEqual([
      ["ALARM", "OK"],
      1,
    ]);
  });

  it("a node that is older than its pool's volume hides nothing", async () => {
    const { clock, node, problems } = await deployed();
    Object.assign(node, { hostVolumes: [], mounts: {}, meta: {} });
    await clock.advance(HOUR + 300);
    expect(problems()).toEqual([]);
  });

  describe("backups", () => {
    it("that never complete are reported after five hours, until one does", async () => {
      const { world, clock, disk, problems, mails } = await deployed();
      disk.backupState = "pending";
      await clock.advance(4.5 * HOUR);
      expect(problems()).toEqual([]);
      await clock.advance(HOUR);
      expect(problems()).toEqual([
        "warn: Kept volume database of pool database has no recent backup",
      ]);
      disk.backupState = "completed";
      await clock.advance(1.5 * HOUR);
      expect([world.alarmStates("volume-backup-too-old"), mails(/no completed snapshot/)]).toEqual([
        ["ALARM", "OK"],
        1,
      ]);
    });

    it("have ended for a volume whose restore is left unfinished", async () => {
      const { world, clock, id, problems } = await deployed();
      const [volume] = world.config.cluster.pools.find(({ name }) => name === "database").volumes;
      const deploy = (fromSnapshot?: string, seconds = HOUR + 120) =>
        Object.assign(volume, { fromSnapshot }) && clock.advance(seconds).then(problems);
      expect(await deploy("snap-1")).toEqual([expect.stringContaining("is not in use")]);
      expect(await deploy(undefined, 120)).toEqual([]);
      await deploy("snap-1", 120);
      world.ask("Replace Nodes", { nodes: [id] });
      expect(await deploy("snap-1")).toEqual([]);
    });

    it("that are switched off are not expected", async () => {
      const { report } = await deployed((file) => file.replace("backupHours: 1", "backupDays: 0"));
      expect(report().volumes.map(({ backups }) => backups)).toEqual([undefined]);
    });
  });
});
