import { afterAll, expect, it, onTestFinished } from "vitest";
import { connectTable } from "../../cli/deployment.ts";
import { jobPage } from "../../console/server/job-page.ts";
import { nodePage } from "../../console/server/node-page.ts";
import { servicesPage } from "../../console/server/services.ts";
import { sitesOf } from "../../console/server/sites.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { SAMPLE_CONFIG } from "../../local/stack/config.ts";
import { registerSampleJobs } from "../../local/stack/sample-jobs.ts";
import { startLocalStack } from "../../local/stack/stack.ts";
import { describeNodes } from "../../views/node-states.ts";
import { watchCluster } from "../../views/sources/watch.ts";
import { cardsOf as readCards } from "../helpers/job-page.ts";
import { reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { eventually } from "../helpers/wait.ts";

// What the console shows of `drover local`. test/e2e/real/console.test.ts has a browser draw it.

const stack = await startLocalStack({ config: SAMPLE_CONFIG, sweepSeconds: 2 });
afterAll(() => stack.stop());
const { nomad } = stack.cluster;
registerSampleJobs(stack.cluster);

async function watch(more = {}) {
  const variables = { ...stack.environment, ...more };
  const config = readConfigFile(variables.DROVER_CONFIG_FILE);
  const cluster = watchCluster({ config, table: connectTable(undefined), variables });
  await Promise.all(Object.values(cluster.sources).map((source) => source.refresh()));
  return cluster;
}

const cardsOf = async (open, more = {}) => readCards(await watch(more), open);
const job = (id) => (cluster) => jobPage(cluster, `default/${id}`, "");

it("says that a service at a site does not survive its loss", () =>
  eventually(async () => {
    const { rows } = (await cardsOf(servicesPage))["Task groups"];
    const survival = (name) => rows.find(({ Job }) => Job === name)["Survives site"];
    expect([survival("kiosk"), survival("web")]).toEqual(["no", "-"]);
  }));

it("has the site with its machines, and its state also without Nomad", async () => {
  const sites = (cluster, now = new Date()) => sitesOf(cluster, describeNodes(cluster), now);
  const machine = expect.stringMatching(/^mi-/);
  expect(sites(await watch())).toMatchObject([{ name: "berlin", nodeIds: [machine, machine] }]);
  const laptop = await eventually(async () => {
    const cluster = await watch({ NOMAD_ADDR: undefined });
    expect(sites(cluster)[0].state).toBe("2 of 2 machines in service");
    return cluster;
  });
  expect(sites(laptop, new Date(Date.now() + 3_600_000))[0].state).toContain("not checked");
});

it("shows a node's load, type and age", async () => {
  const [id] = SAMPLE_CONFIG.groups[0].instances;
  const { Load, EC2 } = await cardsOf((cluster) => nodePage(cluster, id));
  const size = expect.stringMatching(/^\d+% of [\d.]+ GB$/);
  expect(Load.rows).toEqual([
    { CPU: expect.stringMatching(/^[1-9]\d*% of 2 cores$/), Memory: size, Disk: size },
  ]);
  expect(Object.fromEntries(EC2.facts)).toMatchObject({
    Type: "m7g.large",
    Launched: { at: expect.any(Number) },
  });
});

it("says that a node without a client has no load", async () => {
  const { Load } = await cardsOf((cluster) => nodePage(cluster, "i-0ffffffffffffffff"));
  expect(Load).toMatchObject({ rows: [], note: "Nomad reaches no client on this node." });
});

it("has charts that agree with the allocations, and nothing before the first version", () =>
  eventually(async () => {
    const { Charts, Allocations } = await cardsOf(job("checkout"));
    const { times, charts, marks } = Charts.charts;
    const memory = charts.find(({ title }) => title === "Memory");
    expect([memory.latest, Allocations.rows[0]["Memory, MB"]]).toEqual([
      "279 of 300 MB",
      "279 / 300",
    ]);
    const submittedAt = +nomad.state.versions.get("default/checkout").at(-1).at;
    const measured = times.filter((_, step) => memory.values[step] !== null);
    expect(marks.map(({ kind }) => kind)).toContain("restart");
    expect(Math.min(...measured, ...marks.map(({ at }) => at))).toBeGreaterThan(
      submittedAt - 1_000,
    );
  }));

it("shows a job's image and the result of its deployment", () =>
  eventually(async () => {
    const [latest] = (await cardsOf(job("web"))).Deployments.rows;
    expect(latest).toMatchObject({
      Version: "2",
      Result: "successful",
      Image: "web:1",
      Running: "4",
    });
  }));

it("takes each version's latest deployment, and the mark of a stable one that Nomad has collected", async () => {
  const version = (Version, more = {}) => {
    const Tasks = [`shop:${Version}`, "proxy:1", "proxy:1", 7].map((image) => ({
      Name: "t",
      Config: { image },
    }));
    const TaskGroups = [{ Name: "g", Count: 1, Tasks: [...Tasks, { Name: "u", Config: null }] }];
    return { Name: "shop", Version, SubmitTime: 1e18, Stop: false, TaskGroups, ...more };
  };
  const answers = {
    "/v1/job/shop/versions": {
      Versions: [version(3, { Stop: true }), version(2), version(1), version(0, { Stable: true })],
    },
    "/v1/job/shop/deployments": [
      { JobVersion: 2, CreateIndex: 5, Status: "cancelled" },
      { JobVersion: 2, CreateIndex: 9, Status: "failed", StatusDescription: "Failed due to …" },
    ],
  };
  const server = await startScriptedServer(({ url }, response) =>
    reply(response, answers[url.pathname] ? 200 : 404, answers[url.pathname] ?? ""),
  );
  onTestFinished(server.close);
  const { Deployments } = await cardsOf(job("shop"), { NOMAD_ADDR: server.address });
  expect(Deployments.rows).toMatchObject([
    { Result: "stopped" },
    { Result: "failed", Why: "Failed due to …", Image: "shop:2 proxy:1" },
    { Result: "no record" },
    { Result: "successful" },
  ]);
});
