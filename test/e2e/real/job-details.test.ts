// A job's page, `drover services JOB` and `drover logs --follow` on a real Nomad.
import { join } from "node:path";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { connectTable } from "../../../cli/deployment.ts";
import { jobPage } from "../../../console/server/job-page.ts";
import { servicesPage } from "../../../console/server/services.ts";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { serveFace } from "../../../local/server-model.ts";
import { watchCluster } from "../../../views/sources/watch.ts";
import { operator, startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { runCli, startCliWorld } from "../../helpers/cli.ts";
import { cardsOf, follow, startRelay } from "../../helpers/job-page.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { eventually, until } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";

const FILE = join(REPOSITORY, "examples/minimal.yaml");
const IDLE = "while :; do sleep 1; done";

let nomad: Awaited<ReturnType<typeof startOwnCluster>>;
let world: Awaited<ReturnType<typeof startCliWorld>>;
let environment: Record<string, string | undefined>;

beforeAll(async () => {
  const aws = {
    AWS_REGION: "eu-central-1",
    AWS_ACCESS_KEY_ID: "local",
    AWS_SECRET_ACCESS_KEY: "local",
  };
  for (const [name, value] of Object.entries(aws)) vi.stubEnv(name, value);
  world = await startCliWorld();
  nomad = await startOwnCluster(program("nomad"));
  environment = {
    ...world.environment,
    DROVER_CONFIG_FILE: FILE,
    NOMAD_ADDR: nomad.address,
    NOMAD_TOKEN: nomad.managementToken,
  };
});
afterAll(() => Promise.all([nomad?.stop(), world?.stop()]));

function look(open) {
  for (const [name, value] of Object.entries(world.environment)) vi.stubEnv(name, value);
  const deployment = { config: readConfigFile(FILE), table: connectTable(undefined) };
  return cardsOf(watchCluster({ ...deployment, variables: environment }), open);
}
const pageOf = (id) => look((cluster) => jobPage(cluster, id, ""));

/** Registers a job whose task runs a script, and stops it after the test. */
async function submit(script: string, { task, ...job }, whole = {}) {
  const Config = { command: "/bin/sh", args: ["-c", script] };
  const { Job } = jobBody({ ...job, task: { Config, ...task } });
  onTestFinished(async () => void (await operator(nomad, "DELETE", `/v1/job/${job.id}`)));
  await operator(nomad, "POST", "/v1/jobs", { Job: { ...Job, ...whole } });
}

const NO_RETRY = {
  RestartPolicy: { Attempts: 0, Mode: "fail" },
  ReschedulePolicy: { Attempts: 0, Unlimited: false },
};

it("has the stderr of the one replica that crashes among ten", async () => {
  const crash = 'if [ $NOMAD_ALLOC_INDEX = 0 ]; then echo "FATAL: no database" >&2; exit 3; fi';
  await submit(`${crash}; echo ready; ${IDLE}`, { id: "workers", count: 10, group: NO_RETRY });
  await eventually(async () => {
    const cards = await pageOf("workers");
    expect(cards.Allocations.rows.map(({ Status }) => Status)).toEqual([
      "failed",
      ...Array(9).fill("running"),
    ]);
    expect(cards["Last log lines"].logs[0].text).toBe("FATAL: no database");
    expect(cards["Failed allocations"].logs).toMatchObject([
      { about: expect.stringContaining("Exit Code: 3"), text: "FATAL: no database" },
    ]);
  });
  expect((await runCli(["services", "workers"], environment)).stdout).toMatch(
    /Exit Code: 3.*\| FATAL: no database/s,
  );
});

it("shows each allocation's own reservation, and the time of an automatic revert", async () => {
  const job = { id: "web", update: { Canary: 1, AutoRevert: true } };
  await submit(IDLE, { ...job, task: { Resources: { CPU: 200, MemoryMB: 128 } } });
  const resultOf = async () => (await pageOf("web")).Deployments.rows[0].Result;
  await expect.poll(resultOf).toBe("successful");
  await submit(IDLE, { ...job, task: { Resources: { CPU: 500, MemoryMB: 512 } } });
  await expect
    .poll(async () => (await pageOf("web")).Allocations.rows)
    .toMatchObject([
      { Version: "1 (canary)", "CPU, MHz": matching(/ 500$/), "Memory, MB": matching(/ 512$/) },
      { Version: "0", "CPU, MHz": matching(/ 200$/), "Memory, MB": matching(/ 128$/) },
    ]);

  const { ID } = await operator(nomad, "GET", "/v1/job/web/deployment");
  const failedAt = Date.now();
  await operator(nomad, "POST", `/v1/deployment/fail/${ID}`, { DeploymentID: ID });
  await eventually(async () => {
    const [revert] = (await pageOf("web")).Deployments.rows;
    expect(revert.Version).toBe("2");
    expect(revert.Submitted.at).toBeGreaterThanOrEqual(failedAt);
  });
});

const matching = (pattern: RegExp) => expect.stringMatching(pattern);

it("finds a periodic job, and shows its failed run with the log", async () => {
  const Periodic = { Enabled: true, SpecType: "cron", Spec: "0 0 1 1 *" };
  const job = { id: "nightly", type: "batch", group: NO_RETRY };
  await submit("echo ERROR: no invoices; exit 1", job, { Periodic });
  await operator(nomad, "POST", "/v1/job/nightly/periodic/force", {});
  await eventually(async () => {
    const run = { Job: matching(/^default\/nightly\/periodic-/), Result: "failed" };
    expect((await look(servicesPage))["Batch jobs"].rows).toMatchObject([
      run,
      { Job: "nightly", Result: "1 run, latest failed" },
    ]);
    const cards = await pageOf("nightly");
    expect(cards["Latest runs"].rows).toMatchObject([run]);
    expect(cards["Failed allocations"].logs).toMatchObject([{ text: "ERROR: no invoices" }]);
  });
});

it("shows a stack trace that is longer than the tail, on stdout, beside a notice on stderr", async () => {
  const trace = `printf '{"error":"%036000d ConnectException"}\\n' 0`;
  const script = `echo Picked up JAVA_TOOL_OPTIONS >&2; ${trace}; echo shutting down; exit 1`;
  await submit(script, { id: "traced", type: "batch", group: NO_RETRY });
  await eventually(async () => {
    const cards = await pageOf("traced");
    const cut = matching(/^\[earlier text is cut off\] 0+ ConnectException"}\nshutting down$/);
    for (const title of ["Failed allocations", "Last log lines"])
      expect(cards[title].logs).toMatchObject([{ text: matching(/^Picked up/) }, { text: cut }]);
    expect(cards["Failed allocations"].logs[0].about).toContain("Exit Code: 1");
  });
  expect((await runCli(["services", "traced"], environment)).stdout).toMatch(
    /Picked up.*cut off\] 0+ … \(\d+ more characters.*shutting down/s,
  );
});

it("says when and why a check fails, also after Nomad has blamed the task", async () => {
  const server = await serveFace(
    (_request, response) => void response.writeHead(503).end("no database"),
    0,
  );
  onTestFinished(server.close);
  const check = { Name: "alive", Type: "http", Path: "/", Interval: 1e9, Timeout: 1e9 };
  const group = {
    Networks: [{ ReservedPorts: [{ Label: "web", Value: Number(new URL(server.address).port) }] }],
    Services: [{ Name: "checked", Provider: "nomad", PortLabel: "web", Checks: [check] }],
  };
  const update = { HealthCheck: "checks", HealthyDeadline: 8e9 };
  await submit(IDLE, { id: "checked", group, update });
  const allocation = async () => (await operator(nomad, "GET", "/v1/job/checked/allocations"))[0];
  await expect.poll(allocation).toMatchObject({ DeploymentStatus: { Healthy: false } });
  const judgedAt = (await allocation()).ModifyTime / 1e6;
  await eventually(async () => {
    const { stdout } = await runCli(["services", "checked", "--json"], environment);
    const { failures, services } = JSON.parse(stdout);
    expect(failures).toMatchObject([{ why: "Check alive fails: HTTP 503 no database" }]);
    expect(Date.parse(failures[0].at)).toBeGreaterThan(judgedAt + 2_000);
    expect(services[0].problems[0].text).toContain("its health checks fail");
  });
});

it("says that a client has deleted an allocation's logs", async () => {
  await submit("echo ERROR; exit 1", { id: "collected", type: "batch", group: NO_RETRY });
  const logs = async () => (await pageOf("collected"))["Failed allocations"]?.logs;
  await expect.poll(logs).toMatchObject([{ text: "ERROR" }]);
  const [{ ID }] = await operator(nomad, "GET", "/v1/job/collected/allocations");
  await eventually(() => operator(nomad, "GET", `/v1/client/allocation/${ID}/gc`));
  await expect.poll(logs).toMatchObject([{ text: matching(/^Nomad has deleted its logs/) }]);
});

it("lets the search find a service by its name", async () => {
  await submit(IDLE, { id: "svc-17" }, { Name: "checkout" });
  await eventually(async () => {
    const { cells } = (await look(servicesPage))["Task groups"];
    expect(cells.find(({ Job }) => Job.text === "svc-17").Job.alias).toContain("checkout");
  });
});

it("follows 40 logs through a deployment, and through a pause behind a load balancer", async () => {
  const relay = await startRelay(nomad.address, 4);
  onTestFinished(relay.close);
  const [sidecar] = jobBody({ id: "any" }).Job.TaskGroups[0].Tasks;
  const job = {
    ...{ id: "wide", count: 10, update: { MaxParallel: 10 } },
    moreTasks: [{ ...sidecar, Name: "sidecar", Config: { command: "sleep", args: ["3600"] } }],
  };
  await submit(`echo old version; ${IDLE}`, job);
  const printed = follow("wide", { ...environment, NOMAD_ADDR: relay.address });
  onTestFinished(printed.stop);
  const count = (text) => () => printed.stdout.split(text).length - 1;
  await expect.poll(count("old version")).toBe(10);
  await submit(`echo new version; sleep 20; echo after a pause >&2; ${IDLE}`, job);
  await expect.poll(count("new version")).toBe(10);
  await expect.poll(count("after a pause")).toBe(10);
  expect(printed.stderr).not.toMatch(/drover:|connected again/);
});

// Last, since it takes the nodes away.
it("blames neither NOMAD_ADDR nor the task for the logs of a node that hangs", async () => {
  await submit(`echo ready; ${IDLE}`, { id: "hanging", group: NO_RETRY });
  const card = async () => (await pageOf("hanging"))["Last log lines"];
  await expect.poll(card).toMatchObject({ logs: [{ text: "ready" }] });
  for (const index of nomad.nodes.keys()) onTestFinished(nomad.freezeClient(index));
  const said = [];
  await until(async () => {
    const { logs = [], note } = await card();
    said.push(logs[0]?.text ?? note);
    return said.at(-1).includes("node is down");
  });
  for (const text of said) expect(text).toMatch(/^its node (does not answer|is down)/);
});
