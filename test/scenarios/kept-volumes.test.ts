// A database on a volume with `keep`, in a cluster with all of Drover's functions.
import { describe, expect, it } from "vitest";
import { stringify } from "yaml";
import { newestImageParameter } from "../../core/contracts/config/patching.ts";
import { OutcomeEvent } from "../../core/contracts/events/outcomes.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { LOCAL_TABLE } from "../../local/stack/stack.ts";
import { readStoredServices } from "../../views/services.ts";
import { outsideGate } from "../helpers/gate.ts";
import { diskOf, keptDiskOf } from "../helpers/kept-volumes.ts";
import { WholeCluster } from "../helpers/whole-cluster.ts";

const MACHINES = { instanceTypes: ["m7g.large"], minSize: 1, maxSize: 1 };
const DEFAULT = { name: "default", ...MACHINES, disruption: { singleReplica: "auto" } };
const DB = { id: "db", check: true, warmUpSeconds: 5, hostVolume: "data" };
const HOST_PATH = { ...DB, hostVolume: null, dockerVolumes: ["/srv/db:/data"] };

function keptPool(name = "db", more = {}) {
  const disruption = { singleReplica: "auto", finalSnapshot: {} };
  const volumes = [{ name: "data", gigabytes: 20, keep: true, path: "/srv/db" }];
  return { ...MACHINES, name, nodePool: "default", zone: "a", disruption, volumes, ...more };
}

async function deployed(jobs: object[] = [DB], pools = [keptPool()], ofDefault = {}) {
  const world = await WholeCluster.deployed(
    stringify({
      ...{ name: "shop", account: "111111111111", region: "eu-central-1" },
      cluster: {
        network: {},
        servers: { count: 1 },
        pools: [{ ...DEFAULT, ...ofDefault }, ...pools],
      },
      alarms: { emails: ["operations@shop.test"] },
    }),
  );
  const { nomad, clock, aws } = world;
  const outcomes = [];
  aws.eventBridge.onEvent((event) =>
    outcomes.push(...[OutcomeEvent.safeParse(event).data?.detail ?? []].flat()),
  );
  const disks = new Set();
  nomad.onAllocationChange(({ job, clientStatus, nodeName }) => {
    if (job.id === "db" && clientStatus === "running") disks.add(diskOf(world, nodeName));
  });
  for (const job of jobs) nomad.registerJob(job);
  await clock.advance(130);
  const until = async (holds: () => unknown, seconds = 3_600) => {
    for (let left = seconds; !holds(); left -= 5) {
      if (left <= 0) expect.unreachable(world.history().slice(-40).join("\n"));
      await clock.advance(5);
    }
  };
  return {
    ...{ world, nomad, clock, aws, outcomes, disks, until },
    id: world.serving(pools[0].name)[0],
    async run(runbook: string, detail: object) {
      const count = world.runs.length;
      world.ask(runbook, detail);
      await until(() => world.runs.length > count, 3 * 3_600);
      return world.runs.at(-1);
    },
    /** Asks for the node's replacement. @returns what blocks it after a minute. */
    async blockersOf(id: string, runbook = "Replace Nodes") {
      world.ask(runbook, { nodes: [id] });
      await clock.advance(60);
      return statusOf(world.record(id)).blockers.map(({ blocker }) => blocker);
    },
    async problemsOf(job: string) {
      const documents = modelSurroundings(world, world.table).openTable();
      const { list } = await readStoredServices({ documents, table: LOCAL_TABLE });
      return list.services.find(({ jobId }) => jobId === job);
    },
  };
}

type Cluster = Awaited<ReturnType<typeof deployed>>;

async function expectBack({ world, nomad, id, disks, until }: Cluster) {
  await until(() => world.record(id)?.finished?.outcome.match(/drained|cut-short/));
  expect(nomad.serving("db")).toMatchObject([{ nodeName: expect.not.stringContaining(id) }]);
  expect([...disks]).toEqual([keptDiskOf(world, "db")]);
  expect(world.aws.ec2.snapshots.all.size).toBe(0);
  expect(statusOf(world.record(id)).harm.filter(({ kind }) => kind !== "agent-silent")).toEqual([]);
  expect(world.record(id).finished.why).toMatch(/restarted: db \(group g, down for \d+ s\)/);
}

function roll({ world, run }: Cluster, pool = "db") {
  const { launchTemplate, name } = world.pool(pool);
  launchTemplate.pinned = launchTemplate.addVersion(launchTemplate.imageOf());
  return run("Roll Group", { group: name, settle: "1m" });
}

describe("the node is replaced, and the job returns to its disk", () => {
  it("in a roll, whose outcome has the downtime, and whose dry run announces it", async () => {
    const cluster = await deployed();
    const { world, id, run, problemsOf } = cluster;
    expect(await problemsOf("db")).toMatchObject({ drain: "await-node", problems: [] });
    const dry = await run("Replace Nodes", { nodes: [id], dryRun: true });
    expect(dry.why).toBe("1 of 1 nodes would go ahead");
    expect(world.table.items().flatMap(({ move }) => move ?? [])).toMatchObject([
      { job: "db", how: "await-node", cause: expect.stringContaining("down for about 5 minutes") },
    ]);
    expect(await roll(cluster)).toMatchObject({
      outcome: "done",
      restarts: [{ job: "db", nodeId: id, gapSeconds: expect.any(Number) }],
    });
    await expectBack(cluster);
    expect(world.record(id).finished.outcome).toBe("drained");
  });

  it("after its host has failed", async () => {
    const cluster = await deployed();
    const { world, aws, nomad, id } = cluster;
    aws.ec2.impair(id, "system");
    nomad.powerOff(world.nodeId(id));
    await Promise.all([world.breakAgent(id, "nomad"), world.breakAgent(id, "consul")]);
    await expectBack(cluster);
  });

  outsideGate(() => {
    it("before a retirement, about whose data nobody is warned", async () => {
      const cluster = await deployed();
      const { aws, clock, id, outcomes } = cluster;
      aws.ec2.schedule(id, {
        code: "instance-retirement",
        notBefore: addSeconds(clock.now(), 1e6),
      });
      await expectBack(cluster);
      expect(outcomes.filter(({ outcome }) => outcome === "reported")).toEqual([]);
    });

    it("when its probe fails, with a host path under the volume's path", async () => {
      const constraints = [{ attribute: "meta.disk", operator: "=", value: "db" }];
      const job = { ...DB, hostVolume: null, dockerVolumes: ["/srv/db/16:/data"], constraints };
      const cluster = await deployed([job], [keptPool("db", { meta: { disk: "db" } })]);
      const { world, nomad, id } = cluster;
      nomad.setFault(world.nodeId(id), { how: "setup" });
      nomad.failAllocation(nomad.serving("db")[0]);
      await cluster.until(() => world.serving("db").some((each) => each !== id));
      await cluster.until(() => nomad.serving("db").length > 0);
      expect([...cluster.disks]).toEqual([keptDiskOf(world, "db")]);
    });

    it("after the batch jobs have ended, and with both replicas that the node has", async () => {
      const cluster = await deployed([{ ...DB, count: 2 }]);
      const { world, nomad, clock, id } = cluster;
      nomad.registerJob({
        id: "dump",
        type: "batch",
        runsSeconds: 1_200,
        onlyNodeId: world.nodeId(id),
      });
      await clock.advance(10);
      world.ask("Replace Nodes", { nodes: [id] });
      await clock.advance(1_100);
      expect(nomad.serving("db")).toHaveLength(2);
      await cluster.until(() => world.record(id).finished, 600);
      expect(world.record(id).finished).toMatchObject({
        outcome: "drained",
        why: expect.stringContaining("down for"),
      });
      expect(nomad.serving("db")).toHaveLength(2);
    });
  });
});

outsideGate(() => {
  describe("a voluntary drain does not begin", () => {
    const onlyHere = { constraints: [{ attribute: "meta.disk", operator: "=", value: "db" }] };
    it.each([
      ["with singleReplica: block", { meta: { drover_single_replica: "block" } }, "last-replica"],
      ["with singleReplica: surge", { meta: { drover_single_replica: "surge" } }, "last-replica"],
      ["for other local data", { dockerVolumes: ["/srv/db2:/more"] }, "local-data"],
      ["for a path that climbs out", { dockerVolumes: ["/srv/db/../etc2:/more"] }, "local-data"],
      ["for a migrating disk", { disk: { migrate: true, sticky: true } }, "local-data"],
      ["during a deployment", { warmUpSeconds: 250, healthyDeadlineSeconds: 500 }, "deployment"],
    ])("%s", async (_, change, blocker) => {
      const pool = keptPool("db", { meta: { disk: "db" } });
      const { blockersOf, id } = await deployed([{ ...DB, ...onlyHere, ...change }], [pool]);
      expect(await blockersOf(id)).toContain(blocker);
    });

    it("if the job is pinned to the node, or the node gets no replacement", async () => {
      const { world, nomad, clock, blockersOf, id } = await deployed();
      expect(await blockersOf(id, "Drain Nodes")).toEqual(["kept-volume"]);
      nomad.registerJob({ ...DB, onlyNodeId: world.nodeId(id) });
      await clock.advance(60);
      expect(await blockersOf(id)).toEqual(["pinned"]);
    });

    it("if another node could take the job, even a full one; the list of services says so", async () => {
      const { world, nomad, clock, blockersOf, problemsOf, id } = await deployed([]);
      const [other] = world.serving();
      const { memoryMb } = nomad.node(world.nodeId(other)).resources;
      nomad.registerJob({ id: "filler", memoryMb, onlyNodeId: world.nodeId(other) });
      await clock.advance(5);
      nomad.registerJob(HOST_PATH);
      await clock.advance(130);
      expect(await blockersOf(id)).toEqual(["kept-volume"]);
      expect((await problemsOf("db")).problems.map(({ code }) => code)).toContain("data-may-stay");
    });

    it("if the only other node is cordoned, or its group has none at the moment", async () => {
      const pool = keptPool("db", { budget: { pool: 2, zone: 2 } });
      const { world, nomad, clock, blockersOf, id } = await deployed([], [pool]);
      const [other] = world.serving();
      nomad.writes.setEligibility(nomad.node(world.nodeId(other)), false);
      const constraints = [{ attribute: "meta.disk", operator: "!=", value: "slow" }];
      nomad.registerJob({ ...HOST_PATH, constraints });
      await clock.advance(130);
      expect(await blockersOf(id)).toEqual(["kept-volume"]);

      const empty = await deployed([HOST_PATH], [keptPool()], { minSize: 0 });
      expect(await empty.blockersOf(empty.id)).toEqual(["kept-volume"]);
    });

    it("on a node that was launched before its volume was kept", async () => {
      const { world, nomad, blockersOf, id } = await deployed();
      delete nomad.node(world.nodeId(id)).meta.drover_kept_mounts;
      expect(await blockersOf(id)).toContain("local-data");
    });
  });

  it("healing does not move a serving job away from its kept volume", async () => {
    const { world, nomad, clock, id, disks } = await deployed([]);
    const other = nomad.node(world.nodeId(world.serving()[0]));
    nomad.writes.setEligibility(other, false);
    nomad.registerJob(HOST_PATH);
    await clock.advance(130);
    nomad.writes.setEligibility(other, true);
    nomad.setDiskUsed(world.nodeId(id), 100);
    await clock.advance(2 * 3_600);
    expect(world.history().join("\n")).toContain("would not return to its kept volume");
    expect([...disks]).toEqual([keptDiskOf(world, "db")]);
  });

  it("a job whose deployment has failed on its volume blocks no replacement, also beside another kept pool", async () => {
    const other = keptPool("other", { volumes: [{ name: "other", gigabytes: 20, keep: true }] });
    const { world, nomad, clock, id, run } = await deployed(
      [DB, { ...DB, id: "dump" }],
      [keptPool(), other],
    );
    nomad.setJobFault("db", { how: "crash" });
    nomad.registerJob({ ...DB, image: "2" });
    await clock.advance(1_200);
    expect(nomad.serving("db")).toEqual([]);
    await run("Replace Nodes", { nodes: [id] });
    expect(world.serving("db")).not.toContain(id);
  });

  it("a pause gives the database its node back", async () => {
    const { world, nomad, clock, id, until } = await deployed([
      { ...DB, stopTakesSeconds: 20, killTimeoutSeconds: 30 },
    ]);
    world.ask("Replace Nodes", { nodes: [id] });
    await until(() => nomad.serving("db").length === 0);
    world.turn("pause");
    await clock.advance(120);
    expect(nomad.serving("db")).toMatchObject([{ nodeName: id }]);
  });

  it("a job that has left its kept volume is reported", async () => {
    const { world, nomad, clock, outcomes, id } = await deployed([]);
    for (const [image, instance] of [id, ...world.serving()].entries()) {
      nomad.registerJob({ ...HOST_PATH, image: `${image}`, onlyNodeId: world.nodeId(instance) });
      await clock.advance(180);
    }
    expect(outcomes.filter(({ outcome }) => outcome === "reported")).toMatchObject([
      { nodeId: id, why: expect.stringContaining("without this node's kept volume") },
    ]);
  });

  it("tasks that can't start cost no kept node without a probe", async () => {
    const { world, nomad, clock, id } = await deployed(
      [DB, { id: "a", count: 2 }, { id: "b", count: 2 }].map((job) => ({
        ...job,
        ...(job !== DB && { distinctHosts: true }),
      })),
    );
    delete nomad.node(world.nodeId(id)).meta.drover_probe;
    nomad.setFault(world.nodeId(id), { how: "setup" });
    for (const each of world.running(id)) nomad.failAllocation(each);
    await clock.advance(1_800);
    expect(world.serving("db")).toEqual([id]);
  });

  it("a damaged volume raises its alarm, and the history has the error", async () => {
    const { world, clock, id } = await deployed();
    keptDiskOf(world, "db").isDamaged = true;
    world.ask("Replace Nodes", { nodes: [id] });
    await clock.advance(1_200);
    expect([...world.counted]).toEqual(
      expect.arrayContaining([METRICS.keptVolumeFailed, METRICS.servicesDown]),
    );
    expect(world.history().join("\n")).toContain("has no readable file system");
  });

  describe("of three members in three pools, two stay up while one replacement never joins", () => {
    const POOLS = ["db", "db-b", "db-c"];
    const ownVolume = (name) => ({
      volumes: [{ name, gigabytes: 20, keep: true }],
      nodePool: name,
    });
    it.each([
      [
        "as one job",
        [{ ...DB, count: 3, distinctHosts: true }],
        POOLS.map((name) => keptPool(name, { budget: { pool: 3, zone: 3 } })),
      ],
      [
        "as three jobs in three node pools",
        POOLS.map((name) => ({ ...DB, id: name, hostVolume: name, nodePool: name })),
        POOLS.map((name) => keptPool(name, ownVolume(name))),
      ],
    ])("%s", async (_, jobs, pools) => {
      const { world, nomad, clock } = await deployed(jobs, pools);
      const first = POOLS.flatMap((pool) => world.serving(pool));
      for (const pool of POOLS) {
        world.setImage(pool, { failure: { kind: "no-nomad" } });
        const { launchTemplate, name } = world.pool(pool);
        launchTemplate.pinned = launchTemplate.addVersion(launchTemplate.imageOf());
        world.ask("Roll Group", { group: name });
      }
      const counts = new Set();
      for (let minute = 0; minute < 100; minute++) {
        await clock.advance(60);
        counts.add(jobs.flatMap(({ id }) => nomad.serving(id)).length);
      }
      expect(Math.min(...counts)).toBe(2);
      expect(
        POOLS.flatMap((pool) => world.serving(pool)).filter((id) => first.includes(id)),
      ).toHaveLength(2);
    });
  });

  describe("patching", () => {
    const NEW = "ami-0000000000000900d";
    const patching = { maxAgeDays: 7, windows: [{ days: ["thu"], from: "01:00", to: "08:00" }] };

    /** The window opens, and the new image has a flaw on the machines of one pool. */
    async function patched(flawed: string, failure: object | undefined) {
      const cluster = await deployed(
        [DB, { id: "web", check: true }],
        [keptPool("db", { patching })],
        { patching, maxSize: 2 },
      );
      const { world, aws, clock, until } = cluster;
      const old = world.pool("db").launchTemplate.imageOf();
      aws.ec2.images.set(NEW, { createdAt: clock.now() });
      const name = newestImageParameter(world.config, MACHINES);
      aws.parameters.put({ name, value: NEW, type: "String", overwrite: true });
      world.setImage(flawed, {
        failure: (_number, id) => (aws.ec2.get(id).imageId === NEW ? failure : undefined),
      });
      const tried = new Set();
      aws.ec2.onStateChange(({ id, imageId }) => {
        if (aws.autoScaling.findMember(id)?.group === "shop-db") tried.add(imageId);
      });
      await until(() => world.runs.some(({ run }) => run.startsWith("patch:shop-db:")), 8 * 3_600);
      await until(() => cluster.nomad.serving("db").length > 0, 1_800);
      const image = aws.ec2.get(cluster.nomad.serving("db")[0].nodeName).imageId;
      expect([...cluster.disks]).toEqual([keptDiskOf(world, "db")]);
      return { old, image, tried, world };
    }

    it("gives the kept node an image that another pool has passed", async () => {
      expect((await patched("db", undefined)).image).toBe(NEW);
    });

    it("spares the kept node an image that another pool rejects", async () => {
      const { old, tried } = await patched("default", { kind: "no-nomad" });
      expect([...tried]).toEqual([old]);
    });

    it("raises only its own alarm for an image on which a replacement crashes", async () => {
      const { world } = await patched("default", {
        kind: "tasks-fail",
        how: "crash",
        jobs: ["web"],
      });
      expect(world.history().join("\n")).toContain("cancelled the drain: a replacement has failed");
      expect([...world.counted]).not.toContain(METRICS.heldOff);
    });

    it.each([
      ["does not boot", { kind: "no-nomad" }],
      ["breaks the database", { kind: "tasks-fail", how: "crash", jobs: ["db"] }],
    ])("returns the kept node to its former image if the new one %s there", async (_, failure) => {
      const { old, image, tried } = await patched("db", failure);
      expect([image, tried.has(NEW)]).toEqual([old, true]);
    });
  });
});
