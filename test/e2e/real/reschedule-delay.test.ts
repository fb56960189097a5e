// On a real Nomad, the replicas of several jobs fail. Drover's clock runs ahead, so that their reschedule delays seem long.
import { exec } from "node:child_process";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { judgeSweep } from "../../../cli/doctor/deployment.ts";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { createServicesReader } from "../../../core/clients/nomad/services.ts";
import { addSeconds } from "../../../core/contracts/util/time.ts";
import { outagesOf } from "../../../core/services/outages.ts";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import { retryDelayedJobs } from "../../../lambdas/sweep/delayed-jobs.ts";
import { documentedPolicy } from "../../../local/hcl.ts";
import { operator, startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { jobBody, jobsIn } from "../../contract-suites/nomad/jobs.ts";
import { startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { REPOSITORY, testConfig } from "../../helpers/samples.ts";
import { eventually } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";
import { createDroversToken } from "../world/pools.ts";

const cluster = await startOwnCluster(program("nomad"));
const token = await createDroversToken(cluster);
const connection = { address: cluster.address, token: async () => token };
const nomad = createSweepNomadClient(connection);
const api = openApi(NOMAD, connection);
afterAll(async () => {
  nomad.close();
  api.close();
  await cluster.stop();
});
const { get, jobOf } = jobsIn(() => cluster);
const post = (path: string, body = {}) => operator(cluster, "POST", `/v1/${path}`, body);
const config = testConfig();

const NO_RESTARTS = { RestartPolicy: { Attempts: 0, Mode: "fail" } };
const GIVES_UP = {
  Attempts: 1,
  Unlimited: false,
  Interval: 3_600e9,
  Delay: 5e9,
  DelayFunction: "constant",
};
/** What each job's task group has. */
const JOBS = {
  waiting: {},
  "own-block": {
    ReschedulePolicy: {
      Unlimited: true,
      Delay: 30e9,
      DelayFunction: "fibonacci",
      MaxDelay: 3_600e9,
    },
  },
  "given-up": {},
  paused: {},
  failed: {},
  sticky: { EphemeralDisk: { SizeMB: 120, Sticky: true } },
};
const IDS = Object.keys(JOBS);

async function deploy(id: string): Promise<void> {
  const job = { id, group: { ...NO_RESTARTS, ...JOBS[id] }, update: { Canary: 1 } };
  const { Job } = jobBody(job);
  const [group] = Job.TaskGroups;
  if (id === "given-up")
    Job.TaskGroups.push({ ...group, Name: "worker", ReschedulePolicy: GIVES_UP });
  await post("jobs", { Job });
  const { register, deployed } = jobOf(job);
  await deployed(0);
  if (id !== "paused" && id !== "failed") return;
  await register({ group: { ...job.group, Meta: { release: "2" } } });
  await deployed(1, "running");
  const { ID: DeploymentID } = await get(`/v1/job/${id}/deployment`);
  if (id === "paused")
    await post(`deployment/pause/${DeploymentID}`, { DeploymentID, Pause: true });
  else await post(`deployment/fail/${DeploymentID}`);
  await deployed(1, id);
}

/** Kills what runs, until each task group has a failed allocation that Nomad has not replaced. */
async function failAll(): Promise<void> {
  for (const { ID, ClientStatus } of await get("/v1/allocations"))
    if (ClientStatus === "running")
      await post(`client/allocation/${ID}/signal`, { Signal: "SIGKILL" });
  for (const jobId of IDS) {
    const failures = await nomad.unreplacedFailures({ namespace: "default", jobId });
    const groups = [...new Set(failures.map(({ group }) => group))].sort();
    expect(groups, jobId).toEqual(jobId === "given-up" ? ["g", "worker"] : ["g"]);
  }
  const workers = (await get("/v1/job/given-up/allocations")).filter(
    ({ TaskGroup }) => TaskGroup === "worker",
  );
  expect(workers.map(({ ClientStatus }) => ClientStatus)).toEqual(["failed", "failed"]);
}

/** Runs the sweep's check as if six minutes had passed. @returns the jobs whose retry it has journaled. */
async function sweepLater(): Promise<string[]> {
  const now = new Date();
  const list = await createServicesReader()(api.http, { groups: config.groups, now });
  const outages = [...outagesOf([], list, now).clocks.values()];
  const logged: string[] = [];
  const ports = {
    nomad,
    control: { modes: async () => () => "act" },
    clock: { now: () => addSeconds(now, 360) },
    jobJournal: { write: async (entries) => logged.push(...entries.map(({ jobId }) => jobId)) },
  };
  await retryDelayedJobs(list, outages, { config, ports }, (_, call) => call());
  return logged;
}

async function forcedAllocations() {
  const all = await get("/v1/allocations");
  return all.filter(({ DesiredTransition }) => DesiredTransition?.ForceReschedule);
}

async function doctor(client: typeof nomad) {
  const report = {
    at: new Date(),
    unread: [],
    mayScale: await client.mayScale(),
    ...(await client.evaluateJob()),
  };
  return judgeSweep(config, report, new Date());
}

async function runIn({ address, managementToken }, command: string): Promise<void> {
  const drover = `drover() { "${process.execPath}" "${join(REPOSITORY, "bin/drover.ts")}" "$@"; }`;
  const env = {
    PATH: `${dirname(program("nomad"))}:${process.env.PATH}`,
    NOMAD_ADDR: address,
    NOMAD_TOKEN: managementToken,
  };
  const shell = promisify(exec)(`${drover}; ${command}`, { env });
  shell.child.stdin.end();
  await shell;
}

it("after the doctor's command, only the replica with Nomad's default policy and nothing to lose is retried", async () => {
  await Promise.all(IDS.map(deploy));
  await eventually(failAll);
  expect([await sweepLater(), await forcedAllocations()]).toEqual([[], []]);

  await runIn(cluster, (await doctor(nomad)).find(({ fix }) => fix).fix);
  expect(await nomad.evaluateJob()).toEqual({ lacksEvaluateJob: false });

  const logged = await eventually(async () => {
    await failAll();
    const jobs = await sweepLater();
    expect(jobs).not.toEqual([]);
    return jobs;
  });
  expect(logged).toEqual(["waiting"]);
  await expect
    .poll(forcedAllocations)
    .toMatchObject([{ JobID: "waiting", NextAllocation: expect.stringMatching(/./) }]);
});

it("Nomad 1.7 refuses the capability, so the doctor does not ask for it", async () => {
  const old = await startOwnCluster(program("existing-nomad"));
  const secret = await createDroversToken(old);
  const client = createSweepNomadClient({ address: old.address, token: async () => secret });
  onTestFinished(() => old.stop().finally(client.close));
  const policy = { Name: "retry", Rules: documentedPolicy("nomad-retry") };
  await expect(operator(old, "POST", "/v1/acl/policy/retry", policy)).rejects.toThrow(
    /evaluate-job/,
  );
  await expect.poll(() => client.evaluateJob()).toEqual({ lacksEvaluateJob: false });
  expect(await client.forceReschedule({ namespace: "default", jobId: "web" })).toBe(false);
});

it("a client of Nomad 1.9 refuses a token with the capability, so the doctor does not offer it, and takes it out", async () => {
  const lagging = {
    instanceId: "i-00000000000001907",
    name: "lagging",
    bin: program("lagging-nomad"),
  };
  const mixed = await startRealNomad({ bin: program("nomad"), clients: [lagging] });
  const secret = await createDroversToken(mixed);
  const client = createSweepNomadClient({ address: mixed.address, token: async () => secret });
  onTestFinished(() => mixed.stop().finally(client.close));
  await expect
    .poll(() => doctor(client))
    .toContainEqual(
      expect.objectContaining({ text: expect.stringContaining("client lagging runs Nomad 1.9.7") }),
    );
  expect((await doctor(client)).filter(({ fix }) => fix)).toEqual([]);

  const Rules = documentedPolicy("nomad-drover") + documentedPolicy("nomad-retry");
  await operator(mixed, "POST", "/v1/acl/policy/drover", { Name: "drover", Rules });
  const readDisk = () => client.disk(mixed.nodeIds[0]);
  expect(await readDisk()).toBeUndefined();
  const { text, fix } = (await doctor(client)).find(({ state }) => state === "wrong");
  expect(text).toContain("client lagging runs Nomad 1.9.7, and refuses Drover's token");
  await runIn(mixed, fix);
  await expect.poll(readDisk).toMatchObject({ usedPercent: expect.any(Number) });
  expect((await doctor(client)).filter(({ fix }) => fix)).toEqual([]);
});

it("the doctor's commands add their capabilities, and keep a team's own rules in the policy", async () => {
  const own = await startRealNomad({ bin: program("nomad"), clients: [] });
  const secret = await createDroversToken(own);
  const client = createSweepNomadClient({ address: own.address, token: async () => secret });
  onTestFinished(() => own.stop().finally(client.close));
  const ownRule = 'namespace "smoke" { capabilities = ["read-job", "submit-job"] }';
  const Rules = `${documentedPolicy("nomad-drover").replaceAll(/"scale-job",? ?/g, "")}\n${ownRule}`;
  await operator(own, "POST", "/v1/acl/policy/drover", { Name: "drover", Rules });
  const commands = async () => (await doctor(client)).flatMap(({ fix }) => fix ?? []);
  await expect.poll(commands).toHaveLength(2);
  for (const command of await commands()) await runIn(own, command);
  await expect.poll(commands).toEqual([]);
  expect((await operator(own, "GET", "/v1/acl/policy/drover")).Rules).toContain(Rules);
});
