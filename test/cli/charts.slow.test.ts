import { join } from "node:path";
import { AmpClient } from "@aws-sdk/client-amp";
import { CloudWatchLogsClient } from "@aws-sdk/client-cloudwatch-logs";
import { afterAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { connectTable } from "../../cli/deployment.ts";
import { jobPage } from "../../console/server/job-page.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { startPrometheusFace } from "../../local/prometheus.ts";
import { askJobMetrics } from "../../views/job-metrics.ts";
import { routedServices } from "../../views/job-queries.ts";
import { watchCluster } from "../../views/sources/watch.ts";
import { ID, OTHER, record, startCliWorld } from "../helpers/cli.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { until } from "../helpers/wait.ts";
import { drover } from "./in-process.ts";

// test/e2e/real/job-queries.test.ts and test/machines/story/charts.ts have a real Prometheus evaluate the queries.

const HOSTILE = 'a"} or vector(1) \\';
const SMALL = join(REPOSITORY, "examples/small.yaml");
const production = readConfigFile(join(REPOSITORY, "examples/production.yaml"));

const world = await startCliWorld();
const { nomad } = world.cluster;
const prometheus = await startPrometheusFace(nomad);
afterAll(() => Promise.all([world.stop(), prometheus.close()]));

world.cluster.addGroup({ name: "small-default", instances: [ID, OTHER] });
const minutesAgo = (minutes) => new Date(Date.now() - minutes * 60_000);
const onlyNodeId = world.cluster.nodeId(ID);
const web = { id: "web", check: true, tags: ["traefik.enable=true"], onlyNodeId };
nomad.registerJob(web, minutesAgo(300));
nomad.registerJob({ ...web, count: 2, logs: { stdout: ["from Nomad"] } }, minutesAgo(30));
nomad.registerJob({ id: HOSTILE, onlyNodeId: world.cluster.nodeId(OTHER) });
await until(() => nomad.serving("web").length === 2 && nomad.serving(HOSTILE)[0]);

const environment = {
  ...world.environment,
  DROVER_TABLE: "drover-test",
  DROVER_CONFIG_FILE: SMALL,
  NOMAD_TOKEN: nomad.createToken({ node: "read", namespaces: { "*": ["read-job", "read-logs"] } }),
  PROMETHEUS_ADDR: prometheus.address,
};
const run = (args, more = {}) => drover(["services", ...args], { ...environment, ...more });
const metricsOf = async (args, more = {}) =>
  JSON.parse((await run([...args, "--json"], more)).stdout).metrics;

async function scripted(status, body) {
  const server = await startScriptedServer((_heard, response) => reply(response, status, body));
  onTestFinished(server.close);
  return server;
}

describe("drover services JOB", () => {
  it("prints the series with their latest and highest values, and has them in --json", async () => {
    const { stdout } = await run(["web"]);
    expect(stdout).toMatch(
      /The last hour.*CPU .*\d+ of 200 MHz.*Memory .*\d+ of 600 MB.*req\/s.*%.* ms/s,
    );
    expect(stdout).not.toMatch(/^.{121}/m);
    const { times, series, stepSeconds } = await metricsOf(["web", "--range", "week"]);
    expect([stepSeconds, new Date(times[1]) - new Date(times[0])]).toEqual([3_600, 3_600_000]);
    expect(Object.values(series).map(({ length }) => length)).toEqual(Array(7).fill(168));
  });

  it("counts the requests of a service only while the job had it", async () => {
    nomad.registerJob({ ...web, id: "shop" }, minutesAgo(300));
    nomad.registerJob({ ...web, id: "shop", tags: [] }, minutesAgo(90));
    const hasRequests = async (range) =>
      "requestsPerSecond" in (await metricsOf(["shop", "--range", range])).series;
    expect([await hasRequests("hour"), await hasRequests("day")]).toEqual([false, true]);
  });

  it("marks the versions and the drains of its own nodes, within the range", async () => {
    const startedAt = minutesAgo(5).toISOString();
    const drain = { by: "drover", startedAt, forDeadlineAt: startedAt };
    for (const nodeId of [ID, OTHER])
      await world.remember(record(undefined, { nodeId, progress: { drain } }));
    const texts = async (range) =>
      (await metricsOf(["web", "--range", range])).marks.flatMap(({ kind, text }) =>
        kind === "restart" ? [] : text,
      );
    const ofHour = [
      "Version 1 scaled the job to 2 replicas.",
      expect.stringContaining(`drained ${ID}`),
    ];
    expect(await texts("hour")).toEqual(ofHour);
    expect(await texts("day")).toEqual(["Version 0 was deployed.", ...ofHour]);
  });

  it("keeps a job's name as text in every query, and gaps as null", async () => {
    const { address, heard } = await scripted(200, { data: { result: [] } });
    const { series, notes } = await metricsOf([HOSTILE], { PROMETHEUS_ADDR: address });
    for (const { body } of heard) {
      const withoutStrings = new URLSearchParams(body).get("query").replace(/"(\\.|[^"\\])*"/g, "");
      expect(withoutStrings).not.toMatch(/vector\(1\)|["\\]/);
    }
    expect(heard).toHaveLength(6);
    expect(new Set(series.cpuMhz)).toEqual(new Set([null]));
    expect(notes.join()).toMatch(/no metrics of the job.*traefik.enable=true/);
  });

  it("keeps the times of its steps from one read to the next, and so those of restarts", async () => {
    const { times } = await metricsOf(["web"]);
    expect(new Date(times.at(-1)) % 30_000).toBe(0);
  });

  it("has the latest value if a query frontend moves the range back by nearly a step", async () => {
    const server = await startScriptedServer(({ body }, response) => {
      const values = [[Number(new URLSearchParams(body).get("end")) - 599, "7"]];
      reply(response, 200, { data: { result: [{ metric: { node: "ip-10-0-1-5" }, values }] } });
    });
    onTestFinished(server.close);
    const more = { PROMETHEUS_ADDR: server.address };
    const { series, notes } = await metricsOf(["web", "--range", "day"], more);
    expect(series.cpuMhz.at(-1)).toBe(7);
    expect(notes).toContain("Drains are not marked for nodes with host names.");
  });

  it.each([
    [() => undefined, "add platform.metrics and deploy"],
    [() => "localhost:9090", "PROMETHEUS_ADDR must be a URL"],
    [() => "http://127.0.0.1:1", "no answer from Prometheus"],
    [
      async () => (await scripted(422, { error: "too many samples" })).address,
      "422 (too many samples)",
    ],
    [async () => (await scripted(200, "<html>")).address, "answered 200 (a web page)"],
  ])("shows the rest without Prometheus, and says why: %#", async (addressOf, why) => {
    const { code, stdout, stderr } = await run(["web", "--json"], {
      PROMETHEUS_ADDR: await addressOf(),
    });
    expect([code, stderr]).toEqual([0, expect.stringContaining(why)]);
    expect(JSON.parse(stdout)).toMatchObject({ metrics: null, allocations: [{}, {}] });
  });
});

it("signs the queries to the deployment's newest workspace", async () => {
  const { address, heard } = await scripted(200, { data: { result: [] } });
  const workspaces = [
    { alias: "production", workspaceId: "old", createdAt: minutesAgo(9) },
    { alias: "production", workspaceId: "new", createdAt: minutesAgo(5) },
    { alias: "production-2", workspaceId: "other", createdAt: minutesAgo(1) },
  ];
  vi.spyOn(AmpClient.prototype, "send").mockImplementation(async ({ input }) => ({
    workspaces,
    workspace: { prometheusEndpoint: `${address}/workspaces/${input.workspaceId}/` },
  }));
  for (const [name, value] of Object.entries(world.environment)) vi.stubEnv(name, value);
  const sources = {
    config: production,
    variables: {},
    table: async () => connectTable("drover-test"),
  };
  const said = await askJobMetrics(sources, { namespace: "default", jobId: "web" }, "day");
  expect(said.value.notes.join()).toContain("Requests and deployments are not shown");
  expect(heard[0].url.pathname).toBe("/workspaces/new/api/v1/query_range");
  expect(heard[0].headers.authorization).toContain("/eu-central-1/aps/aws4_request");
});

it.each([
  [{ name: "my_shop.v2", tags: ["traefik.enable=true"] }, ["my-shop-v2@consulcatalog"]],
  [{ name: "shop", tags: ["traefik.enable=true"], provider: "nomad" }, ["shop@nomad-team"]],
  [
    {
      name: "shop",
      tags: ["traefik.enable=true", "traefik.http.services.a+b.loadbalancer.passhostheader=true"],
    },
    ["a\\+b@consulcatalog"],
  ],
  [{ name: "shop", tags: ["traefik.enable=false"] }, []],
])("Traefik's metrics know the service %j as %j", (service, patterns) => {
  expect(routedServices([service], "team")).toEqual(patterns);
});

describe("the console's page of a job", () => {
  async function sectionOf(title, change = {}) {
    for (const [name, value] of Object.entries(world.environment)) vi.stubEnv(name, value);
    const deployment = {
      config: production,
      table: connectTable("drover-test"),
      variables: environment,
    };
    const page = jobPage(watchCluster({ ...deployment, ...change }), "default/web", "");
    await Promise.all(page.sources.map((source) => source.refresh()));
    return page.show([], new Date()).sections.find((section) => section.title === title);
  }
  const store = (answer) =>
    vi.spyOn(CloudWatchLogsClient.prototype, "send").mockImplementation(answer);

  it("says how to get Prometheus", async () => {
    const config = { ...production, platform: { metrics: { storage: "node" } } };
    expect((await sectionOf("Charts", { config, variables: {} })).note).toContain("drover connect");
  });

  it("has the latest stored lines, also without Nomad", async () => {
    const logStreamName = `jobs/default/web/g/t/${crypto.randomUUID()}/gone`;
    const timestamp = Date.now();
    const send = store(async () => ({
      events: ["second", "first"].map((message) => ({ logStreamName, timestamp, message })),
    }));
    const { logs } = await sectionOf("Last log lines", {
      variables: { PROMETHEUS_ADDR: prometheus.address },
    });
    expect(logs).toMatchObject([{ text: expect.stringMatching(/g\/t {2}first\n.*second$/) }]);
    expect(send.mock.calls[0][0].input).toMatchObject({ startFromHead: false });
  });

  it("has Nomad's lines beside the stored ones, which may be old", async () => {
    const logStreamName = `jobs/default/web/g/t/${crypto.randomUUID()}/gone`;
    store(async () => ({ events: [{ logStreamName, timestamp: Date.now(), message: "stored" }] }));
    expect((await sectionOf("Last log lines")).logs).toMatchObject([
      { text: expect.stringMatching(/stored$/) },
      { text: "from Nomad" },
      { text: "from Nomad" },
    ]);
  });

  it.each([
    ["are empty", async () => ({}), undefined],
    [
      "can't be read",
      () => Promise.reject(new Error("AccessDenied")),
      expect.stringContaining("do not allow"),
    ],
  ])("has Nomad's lines if the stored logs %s", async (_, answer, note) => {
    store(answer);
    expect(await sectionOf("Last log lines")).toMatchObject({
      note,
      logs: [{ text: "from Nomad" }, { text: "from Nomad" }],
    });
  });
});
