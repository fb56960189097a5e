// A drain sends all services of a node to an empty one, which downloads their images one after the other.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";
import { startOn } from "../helpers/placement.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { GROUP } from "../helpers/scenario.ts";

async function teamWithoutJobs(group = {}) {
  const world = await observedCluster({ group, edit: withHealing });
  world.nomad.stopJob("web");
  return { ...world, nodeId: (id) => world.cluster.nodeId(id) };
}

/**
 * @param secondsOf how long after a job's first placement a node that joins from now on has its image.
 * @returns a function that advances the clock, and the downloads with it.
 */
function slowDownloads({ nomad, clock }, jobs: string[], secondsOf: (id: string) => number) {
  const old = new Set(nomad.state.nodes.keys());
  const newNodes = () => [...new Set(nomad.state.nodes.keys()).difference(old)];
  async function advance(seconds: number): Promise<void> {
    for (const nodeId of newNodes()) {
      const missing = jobs.filter((id) => {
        const first = nomad.allocationsOn(nodeId).find(({ job }) => job.id === id);
        return !first || +clock.now() - +first.createdAt < 1_000 * secondsOf(id);
      });
      nomad.setFault(nodeId, { how: "download", jobs: missing });
    }
    await clock.advance(seconds);
  }
  return { advance, onNewNodes: () => newNodes().flatMap((id) => nomad.allocationsOn(id)) };
}

const JOBS = Array.from({ length: 8 }, (_, n) => `service-${n}`);
const EIGHT_MINUTES = (index: number) => 60 * (index + 1);
const ONE_HANGS = (index: number) => (index === 0 ? Infinity : 20);

/** Replaces two nodes that each run a replica of every job, or one node that runs both replicas. */
async function replaced(
  runbook: string,
  secondsOf: (index: number) => number,
  job = {},
  nodes = 2,
  everyStep = (_world) => {},
) {
  const world = await teamWithoutJobs({ instances: nodes, maxSize: 4 });
  const { aws, nomad, clock, instances } = world;
  for (const id of JOBS)
    nomad.registerJob({ id, count: 2, check: true, distinctHosts: nodes > 1, ...job });
  await clock.advance(180);
  const { advance } = slowDownloads(world, JOBS, (id) => secondsOf(JOBS.indexOf(id)));
  const group = aws.autoScaling.group("clients");
  if (runbook === "Roll Group") group.launchTemplate.latest += 1;
  else {
    aws.autoScaling.setDesiredCapacity("clients", nodes + 1);
    for (let seconds = 0; seconds < 180; seconds += 5) await advance(5);
  }

  const asked =
    runbook === "Roll Group" ? { group: "clients", settle: "3m" } : { nodes: [instances[0]] };
  const { pk, sk } = await world.run(runbook, asked, 1);
  const finished = () => world.table.get({ pk, sk }).finished;
  let fewest = 2;
  let seconds = 0;
  for (; seconds < 5_400 && !finished(); seconds += 2) {
    everyStep(world);
    await advance(2);
    fewest = Math.min(fewest, ...JOBS.map((id) => nomad.serving(id).length));
  }
  await clock.advance(180);
  const left = instances.filter((id) => aws.ec2.find(id)?.state === "running").length;
  const { outcome, why } = finished() ?? {};
  const mails = aws.mails.map(({ subject }) => subject);
  return { outcome, why, left, fewest, alarms: world.alarms(), mails, seconds };
}

const GOOD = [
  ["eight minutes", EIGHT_MINUTES, {}],
  ["four minutes", (index: number) => 30 * (index + 1), {}],
  // The fifth starts before Nomad's verdict, and is still warming up then.
  ["seven minutes, and a warm-up one more", (n: number) => 55 * (n + 1), { warmUpSeconds: 60 }],
  ["eight minutes, without health checks", (n: number) => 59 * (n + 1), { check: false }],
  ["eight minutes, with checks that Drover can't read", (n) => 59 * (n + 1), { check: "consul" }],
] as const;

it.each(gateRow(GOOD))("a good image passes if downloads take %s", async (_, secondsOf, job) => {
  const result = await replaced("Roll Group", secondsOf, job);
  expect(result).toMatchObject({ outcome: "done", left: 0, fewest: 1, alarms: [] });
});

it.each(gateRow([1, 2]))(
  "Replace Nodes waits for downloads of eight minutes, with each service on %i nodes",
  async (nodes) => {
    const result = await replaced("Replace Nodes", EIGHT_MINUTES, { warmUpSeconds: 20 }, nodes);
    expect(result).toMatchObject({ outcome: "done", left: nodes - 1, fewest: 1, alarms: [] });
    expect(result.why).not.toContain("healthy");
    expect(result.mails).toEqual([]);
  },
);

outsideGate(() => {
  it("a good image passes if the drained node has both replicas of each service", async () => {
    const result = await replaced("Roll Group", EIGHT_MINUTES, {}, 1);
    expect(result).toMatchObject({ outcome: "done", left: 0, fewest: 1, alarms: [] });
  });

  it("a suspended drain keeps its cordon although Nomad fails for a moment", async () => {
    const seen = { hasFailed: false, wasUncordoned: false };
    const result = await replaced("Replace Nodes", EIGHT_MINUTES, {}, 1, (world) => {
      const { nomad, instances, history, nodeId } = world;
      const node = nomad.node(nodeId(instances[0]));
      seen.wasUncordoned ||= seen.hasFailed && Boolean(node?.eligible);
      if (seen.hasFailed || node?.drain || !history(instances[0]).join().includes("suspended"))
        return;
      seen.hasFailed = true;
      nomad.faults.set("away");
      world.clock.in(15, () => nomad.faults.clear());
    });
    expect([result.outcome, seen]).toEqual(["done", { hasFailed: true, wasUncordoned: false }]);
  });

  it("Replace Nodes waits for downloads although Nomad is too slow to say whether they advance", async () => {
    const world = new RealLimits({ nodes: 1 });
    const { clock, first, cluster } = world;
    const { aws, nomad } = cluster;
    for (const id of JOBS) nomad.registerJob({ id, count: 2, check: true });
    await clock.advance(180);
    const { advance } = slowDownloads({ nomad, clock }, JOBS, (id) =>
      EIGHT_MINUTES(JOBS.indexOf(id)),
    );
    aws.autoScaling.setDesiredCapacity(GROUP, 2);
    for (let seconds = 0; seconds < 180; seconds += 5) await advance(5);

    const old = nomad.node(cluster.nodeId(first));
    world.latencyOf = (_server, _count, path) =>
      old.drain && /^\/v1\/allocations\?.*NodeID/.test(path) ? 4_000 : undefined;
    world.ask("Replace Nodes", { nodes: [first] });
    let fewest = 2;
    for (let seconds = 0; seconds < 1_800 && !world.run?.finished; seconds += 2) {
      await advance(2);
      fewest = Math.min(fewest, ...JOBS.map((id) => nomad.serving(id).length));
    }
    expect(world.unanswered).toBeGreaterThan(0);
    expect([world.run.finished?.outcome, fewest], await world.history()).toEqual(["done", 1]);
  });

  it("an image on which one download hangs is stopped within ten minutes", async () => {
    const result = await replaced("Roll Group", ONE_HANGS);
    expect(result).toMatchObject({ outcome: "stopped", left: 2, fewest: 1 });
    expect(result.alarms).toContain("launches-failing");
    expect(result.seconds).toBeLessThan(600);
  });

  it.each([1, 2])(
    "Replace Nodes keeps the node if the last download hangs, with each service on %i nodes",
    async (nodes) => {
      const secondsOf = (index: number) => (index === 7 ? Infinity : EIGHT_MINUTES(index));
      const result = await replaced("Replace Nodes", secondsOf, {}, nodes);
      expect(result).toMatchObject({ left: nodes, fewest: 1, alarms: ["work-held-off"] });
      expect(result.seconds).toBeLessThan(660);
    },
  );
});

outsideGate(() =>
  it("a job on a kept volume that a download has delayed beyond its deadline is not called unhealthy", async () => {
    const cluster = await KeptCluster.started({ job: { warmUpSeconds: 150 } });
    const { world, first } = cluster;
    const { advance } = slowDownloads(world, ["db"], () => 200);
    cluster.replace();
    for (let seconds = 0; seconds < 1_200; seconds += 2) await advance(2);
    expect(world.nomad.serving("db")).toMatchObject([{ health: false }]);
    expect(world.record(first).progress.harm).toBeUndefined();
  }),
);

/** Rolls three nodes with single replicas. @returns for how long one of those was down. */
async function downtimeOf(
  downloads: Record<string, number>,
  everyStep: (world, onNewNodes, seconds: number) => void = () => {},
) {
  const world = await teamWithoutJobs();
  const { aws, nomad, clock, instances } = world;
  const jobs = instances.flatMap((_, n) => Object.keys(downloads).map((name) => `${name}-${n}`));
  for (const id of jobs) await startOn(world, instances[id.split("-")[1]], { id, check: true });
  await clock.advance(180);
  const { advance, onNewNodes } = slowDownloads(world, jobs, (id) => downloads[id.split("-")[0]]);
  aws.autoScaling.group("clients").launchTemplate.latest += 1;
  const { pk, sk } = await world.run("Roll Group", { group: "clients" }, 1);
  let down = 0;
  for (let seconds = 0; seconds < 1_300; seconds += 5) {
    everyStep(world, onNewNodes(), seconds);
    await advance(5);
    if (jobs.some((id) => nomad.serving(id).length === 0)) down += 5;
  }
  expect(world.table.get({ pk, sk }).finished?.outcome).toBe("stopped");
  expect(down).toBeGreaterThan(0);
  return down;
}

it("a single replica whose download hangs is back within eleven minutes, although others keep starting", async () => {
  const downloads = { hung: Infinity, a: 200, b: 400, c: 560 };
  expect(await downtimeOf(downloads)).toBeLessThan(660);
});

outsideGate(() => {
  it("a single replica whose download hangs beside batch runs is back within seven minutes", async () => {
    const cron = { type: "batch", runsSeconds: 100, count: 4, distinctHosts: true };
    const down = await downtimeOf({ hung: Infinity }, ({ nomad }, _, seconds) => {
      if (seconds % 120 === 0) nomad.registerJob({ id: `cron${seconds}`, ...cron });
    });
    expect(down).toBeLessThan(420);
  });

  it.each([360, 420])(
    "a single replica that starts after %i s and fails its check is back within eleven minutes",
    async (large) => {
      const down = await downtimeOf({ small: 200, large }, ({ nomad }, onNewNodes) => {
        for (const each of onNewNodes) if (each.job.id.startsWith("large")) nomad.setFailing(each);
      });
      expect(down).toBeLessThan(660);
    },
  );
});
