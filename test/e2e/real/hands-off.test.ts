import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { afterAll, expect, it } from "vitest";
import type { ServiceRow } from "../../../core/contracts/stored/services.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { runCli } from "../../helpers/cli.ts";
import { eventually, until } from "../../helpers/wait.ts";
import { REPOSITORY } from "../machinery/processes.ts";
import { poolOfInit } from "../world/hands-off.ts";
import { Pools } from "../world/pools.ts";
import { Sample } from "../world/sample.ts";
import { FILES } from "../world/shapes.ts";

const LIMIT_SECONDS = 1_200;
const WITH_LOCAL_DATA = ["lone-bind-mount.main", "lone-host-volume.main"];
const NEVER_DOWN = ["web-pair", "lone-canary"];

const init = await poolOfInit();
const pools = await Pools.start({
  patched: {
    ...init,
    nodes: 3,
    capacity: { ...init.capacity, shrinkAfterSeconds: 10, restarts: "daily" },
  },
  allowed: {
    ...init,
    nodes: 3,
    disruption: { ...init.disruption, rules: [{ job: "lone-*", leaveData: true }] },
  },
  peak: {
    ...init,
    nodes: 2,
    capacity: { ...init.capacity, shrinkAfterSeconds: 10, restarts: "daily" },
  },
  "bad-image": { ...init, nodes: 2, capacity: { ...init.capacity, shrink: "never" } },
});
afterAll(() => pools.stop());

const setMode = (group: string, detail: object) =>
  pools.ended(pools.ask("Set Mode", { group, ...detail }));

/** A test in a pool of its own, beside the others. Drover is paused while its nodes are empty. */
function inPool(pool: string, title: string, test: (sample: Sample) => Promise<void>) {
  const run = async () => {
    await setMode(pool, { mode: "pause", for: "1h" });
    await Sample.in(pools, pool, test);
  };
  it.concurrent(title, run, (LIMIT_SECONDS + 300) * 1_000);
}

/** Spreads the twelve shapes over three nodes. The last has all local data. */
async function placeShapes(sample: Sample, [first = "", second = "", third = ""]: string[]) {
  await sample.place(["lone-web", "lone-canary", "lone-moving-disk"], [first]);
  await sample.place(["lone-fixed-port", "lone-csi", "named-datacenter"], [second]);
  await sample.place(["lone-host-volume", "lone-bind-mount"], [third]);
  await sample.place(["web-pair", "many-groups"], [first, second]);
  await sample.place(["node-agent", "nightly"], [first, second, third]);
  await sample.settled();
}

function withNomad(): Record<string, string> {
  const { address: NOMAD_ADDR, managementToken: NOMAD_TOKEN } = pools.nomad;
  return { ...pools.stack.environment, NOMAD_ADDR, NOMAD_TOKEN };
}

/** Runs a command about the jobs of a pool. */
async function drover(pool: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli([...args, "--namespace", pool], withNomad());
  expect(code, stderr).toBe(0);
  return stdout;
}

async function services(pool: string, ...args: string[]) {
  const list = JSON.parse(await drover(pool, "services", ...args, "--json"));
  expect(list.source).toBe("nomad");
  return list as { services: ServiceRow[] };
}

/** A busy Nomad may miss a command's timeout. The global `expect.poll` fails once a test beside this one has ended. */
/** Each fault is worse than the one before, so each comes first among the jobs of the pool. */
async function showFaults(pool: string) {
  const submit = async (id: string, count: number, task: object, job: object = {}) => {
    const Config = { command: "/bin/sleep", args: ["600"] };
    const Tasks = [{ Name: "t", Driver: "raw_exec", Config, Resources: { MemoryMB: 32 }, ...task }];
    const RestartPolicy = { Attempts: 100, Delay: 2e9, Interval: 3_600e9 };
    const TaskGroups = [{ Name: "g", Count: count, RestartPolicy, Tasks }];
    const Job = { ID: id, Namespace: pool, NodePool: pool, TaskGroups, ...job };
    await operator(pools.nomad, "POST", "/v1/jobs", { Job });
  };
  const isFirst = (jobId: string, code: string) =>
    eventually(async () =>
      expect((await services(pool)).services[0]).toMatchObject({
        jobId,
        problems: expect.arrayContaining([expect.objectContaining({ code })]),
      }),
    );

  const [RTarget] = pools.instancesOf(pool).filter((id) => !pools.poweredOff.has(id));
  const onOne = { LTarget: `\${node.unique.name}`, Operand: "=", RTarget };
  await submit("a-pair", 2, {}, { Constraints: [onOne] });
  await isFirst("a-pair", "one-node");
  await submit("too-big", 1, { Resources: { MemoryMB: 100_000 } });
  await isFirst("too-big", "unplaced");
  const args = ["-c", "echo '<b>out</b>'; echo err >&2; exit 3"];
  await submit("vanishing", 1, { Config: { command: "/bin/sh", args } });
  await isFirst("vanishing", "crash-loop");

  expect(await services(pool, "vanishing")).toMatchObject({
    services: [
      {
        problems: expect.arrayContaining([
          { code: "crash-loop", text: expect.stringContaining("code 3") },
        ]),
      },
    ],
    events: expect.arrayContaining([expect.objectContaining({ message: "Exit Code: 3" })]),
  });
  // A busy client may miss the two seconds that it has for its checks.
  await eventually(async () =>
    expect(await services(pool, "web-pair")).toMatchObject({
      services: [{ healthy: 2, checks: "read", survivesNodeLoss: true }],
      allocations: expect.arrayContaining([
        expect.objectContaining({
          checks: [
            {
              name: expect.stringContaining("web-pair"),
              status: "success",
              at: expect.any(String),
              output: expect.stringMatching(/nomad: \w+ ok$/),
            },
          ],
          used: { cpu: expect.any(Number), memory: expect.any(Number) },
          reserved: { cpu: 20, memory: 128 },
        }),
      ]),
    }),
  );
  const logs = await drover(pool, "logs", "vanishing");
  expect(logs).toMatch(/g\/t stdout {2}<b>out<\/b>$/m);
  expect(logs).toMatch(/g\/t stderr {2}err$/m);
  const follow = [join(REPOSITORY, "bin/drover.ts"), "logs", "vanishing", "-n", pool, "--follow"];
  const child = spawn(process.execPath, follow, { env: { ...process.env, ...withNomad() } });
  const arrivals: number[] = [];
  createInterface(child.stdout).on(
    "line",
    (line) => line.endsWith("  err") && arrivals.push(Date.now()),
  );
  // The lines that were there come at once. A later one is from a restart.
  await until(async () => (arrivals.at(-1) ?? 0) - (arrivals[0] ?? 0) > 1_500).finally(() =>
    child.kill(),
  );
  await operator(pools.nomad, "DELETE", `/v1/job/vanishing?namespace=${pool}`);
}

/** Has Drover patch the pool, while the periodic job runs and the services get requests. */
async function patch(sample: Sample, pool: string) {
  const before = pools.instancesOf(pool);
  await placeShapes(sample, before);
  let forecast: ServiceRow[] = [];
  await eventually(async () => {
    forecast = (await services(pool)).services.filter(({ type }) => type === "service");
    expect(forecast.filter(({ healthy, desired }) => healthy !== desired)).toEqual([]);
  });
  await sample.startBatch();
  await setMode(pool, { mode: "act" });
  const patching = pools.patch(pool, LIMIT_SECONDS);
  expect(await sample.failedRequests(NEVER_DOWN, () => patching)).toEqual([]);
  await sample.settled();
  expect(sample.logged("done")).toEqual([expect.stringMatching(/^nightly\//)]);
  expect(sample.logged("locked")).toEqual([]);
  expect(await sample.moves()).toEqual(
    Object.fromEntries(forecast.map(({ jobId, group, drain }) => [`${jobId}.${group}`, drain])),
  );
  const stayed = before.filter((id) => !pools.poweredOff.has(id));
  const run = await patching;
  const restarts = run.nodes.flatMap((node) => node.restarts ?? []);
  const happened = Object.entries(sample.gaps()).flatMap(([group, gaps]) => gaps.map(() => group));
  expect(restarts.map(({ job, group }) => `${job}.${group}`).sort()).toEqual(
    happened.map((group) => `${pool}/${group}`).sort(),
  );
  // The outcome names the first five, and the table of the run has all.
  for (const { job } of restarts.slice(0, 5)) expect(run.why).toContain(job);
  const { stdout: table } = await runCli(["runs", run.id], withNomad());
  for (const { job } of restarts) expect(table).toContain(job);
  for (const { gapSeconds } of restarts) expect(gapSeconds).toBeGreaterThanOrEqual(0);
  expect(before.filter((id) => run.why.includes(id))).toEqual(stayed);
  return { ...run, before, stayed };
}

/** The ids of the services' allocations that run on an instance. */
async function allocationsOn(instanceId: string): Promise<string[]> {
  const all = await operator(
    pools.nomad,
    "GET",
    `/v1/node/${pools.nodeId(instanceId)}/allocations`,
  );
  return all
    .filter(({ Job, DesiredStatus }) => Job.Type === "service" && DesiredStatus === "run")
    .map(({ ID }) => ID)
    .sort();
}

inPool("patched", "patching replaces every node without local data, for good", async (sample) => {
  const { autoScaling } = pools.stack.cluster.aws;
  const group = autoScaling.group("patched");
  // As a new image would. The minimum keeps the pool from shrinking before the roll begins.
  group.launchTemplate.latest += 1;
  autoScaling.updateGroup("patched", { min: 3 });
  const run = await patch(sample, "patched");
  expect(run).toMatchObject({ outcome: "incomplete", stayed: [run.before[2]] });
  expect(run.why).toMatch(/lone-host-volume.*leaveData/);

  // Every service would fit on the outdated node.
  const [outdated] = run.stayed;
  const [gaps, onOutdated] = [sample.gaps(), await allocationsOn(outdated)];
  autoScaling.updateGroup("patched", { min: 1 });
  autoScaling.setDesiredCapacity("patched", 4);
  await until(async () => group.desiredCapacity < 4, { withinSeconds: LIMIT_SECONDS });
  const shrunkAt = new Date();
  await until(() => pools.isDoneShrinking("patched", shrunkAt), { withinSeconds: LIMIT_SECONDS });
  expect(await allocationsOn(outdated)).toEqual(onOutdated);
  expect(sample.gaps()).toEqual(gaps);
  expect(sample.filesLost()).toEqual({});
});

inPool("allowed", "with one rule for the local data, patching replaces all", async (sample) => {
  const run = await patch(sample, "allowed");
  expect(run).toMatchObject({ outcome: "done", stayed: [] });
  expect(sample.filesLost()).toEqual(Object.fromEntries(WITH_LOCAL_DATA.map((it) => [it, FILES])));
});

inPool(
  "peak",
  "the pool shrinks after a peak, and faulty services are listed first",
  async (sample) => {
    const { Job } = jobBody({ id: "peak", count: 3, memoryMb: 2_100 }) as { Job: object };
    await operator(pools.nomad, "POST", "/v1/jobs", { Job: { ...Job, NodePool: "peak" } });
    await setMode("peak", { mode: "act" });
    await until(async () => {
      const { Summary } = await operator(pools.nomad, "GET", "/v1/job/peak/summary");
      return Summary.g.Running === 3;
    });
    const atPeak = pools.instancesOf("peak");
    await placeShapes(sample, atPeak);

    const failed = await sample.failedRequests(NEVER_DOWN, async () => {
      await operator(pools.nomad, "DELETE", "/v1/job/peak");
      await until(async () => atPeak.some((id) => pools.poweredOff.has(id)), {
        withinSeconds: LIMIT_SECONDS,
      });
      await sample.settled();
    });
    expect(failed).toEqual([]);
    expect(sample.filesLost()).toEqual({});
    expect(pools.poweredOff.has(atPeak[2])).toBe(false);
    expect(pools.stack.cluster.aws.autoScaling.group("peak").desiredCapacity).toBe(2);
    await setMode("peak", { mode: "pause", for: "1h" });
    await showFaults("peak");
  },
);

inPool(
  "bad-image",
  "a roll to nodes on which a system job fails stops, and the job answers",
  async () => {
    const pool = "bad-image";
    const old = pools.instancesOf(pool);
    const server = `if (!${JSON.stringify(old)}.includes(process.argv[1])) process.exit(1);
    http.createServer((_, answer) => answer.end("ok")).listen(process.env.NOMAD_PORT_http, process.env.NOMAD_IP_http);`;
    const Config = { command: process.execPath, args: ["-e", server, `\${node.unique.name}`] };
    const TaskGroups = [
      {
        Name: "g",
        Networks: [{ DynamicPorts: [{ Label: "http" }] }],
        Tasks: [{ Name: "t", Driver: "raw_exec", Config }],
      },
    ];
    const Job = { ID: "ingress", Type: "system", Namespace: pool, NodePool: pool, TaskGroups };
    await operator(pools.nomad, "POST", "/v1/jobs", { Job });
    const answering = async () => {
      const all = await operator(
        pools.nomad,
        "GET",
        `/v1/allocations?namespace=${pool}&resources=true`,
      );
      const answers = all.map(async ({ NodeName, AllocatedResources }) => {
        const [{ HostIP, Value }] = AllocatedResources.Shared.Ports;
        return (await fetch(`http://${HostIP}:${Value}`).catch(() => undefined))?.ok
          ? NodeName
          : [];
      });
      return (await Promise.all(answers)).flat().sort();
    };
    await until(async () => (await answering()).length === 2);

    await setMode(pool, { mode: "act" });
    const run = await pools.ended(pools.ask("Roll Group", { group: pool, instances: "all" }));
    expect(run).toMatchObject({
      outcome: "stopped",
      why: expect.stringContaining("bad-image/ingress has crashed"),
    });
    expect(await answering()).toEqual(old);
    expect(old.filter((id) => pools.poweredOff.has(id))).toEqual([]);
  },
);
