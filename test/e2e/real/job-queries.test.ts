import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { expect, test } from "vitest";
import { withTemporaryFile } from "../../../core/clients/aws/snapshots.ts";
import { requestQueries, resourceQueries, restartsQuery } from "../../../views/job-queries.ts";
import { REPOSITORY } from "../machinery/processes.ts";
import { program } from "../machinery/programs.ts";

// The corners of the charts' queries, in promtool. Samples are 30 s apart, and the queries run at minute 10.

const JOB = { namespace: "default", name: 'a"\\b' };
const ofTask = (metric: string, id: string) =>
  `nomad_client_allocs_${metric}{namespace="default",exported_job=${JSON.stringify(JOB.name)},alloc_id="${id}"}`;
const requests = (code: number) =>
  `traefik_service_requests_total{instance="a",service="web@consulcatalog",code="${code}"}`;
const { errorPercent, requestsPerSecond } = requestQueries(["web@consulcatalog"], 30);
const UP = 'up{instance="a"}';
const MB = 2 ** 20;

test.each([
  ["no errors are 0%", errorPercent, { [UP]: "1x20", [requests(200)]: "0+30x20" }, 0],
  [
    "a burst of errors counts although its counter appears with it",
    errorPercent,
    { [UP]: "1x20", [requests(200)]: "0+30x20", [requests(502)]: "_x18 120 120 120" },
    50,
  ],
  [
    "a Prometheus that starts empty takes no old counter for a burst",
    `${requestsPerSecond} < bool 1.01`,
    { [UP]: "_x18 1 1 1", [requests(200)]: "_x18 90000 90030 90060" },
    1,
  ],
  [
    "memory leaves out the page cache where Nomad reports the RSS",
    resourceQueries(JOB, 600).memoryMb,
    {
      [ofTask("memory_rss", "a")]: `${10 * MB}x20`,
      [ofTask("memory_usage", "a")]: `${500 * MB}x20`,
      [ofTask("memory_rss", "b")]: "0x20",
      [ofTask("memory_usage", "b")]: `${20 * MB}x20`,
    },
    30,
  ],
  [
    "each restart counts once, also after its counter has expired",
    restartsQuery(JOB, 600),
    { [ofTask("restart", "a")]: "_ _ 1 1 3 3 stale _ _ 1 1 stale" },
    4,
  ],
])("%s", async (_, expr, series, value) => {
  const input_series = Object.entries(series).map(([series, values]) => ({ series, values }));
  const check = { expr, eval_time: "10m", exp_samples: [{ labels: "{}", value }] };
  await withTemporaryFile(async (file) => {
    const tests = [{ interval: "30s", input_series, promql_expr_test: [check] }];
    writeFileSync(file, JSON.stringify({ tests }));
    const run = spawnSync(program("promtool"), ["test", "rules", file], { encoding: "utf8" });
    expect(run.stdout + run.stderr).toContain("SUCCESS");
  });
});

test.each([
  [[], /,0\.1,.*,0\.3,.*,1\.2,.*,5,/],
  [["--metrics.prometheus.buckets=1,2"], /=1,2$/],
])("with the extra_args %j, Traefik has one list of buckets", (extra, buckets) => {
  const variables = {
    domain: "a.test",
    pool: "a",
    network: "10.0.0.0/8",
    kill_timeout_seconds: 30,
    accept_seconds: 15,
    extra_args: JSON.stringify(extra),
  };
  const flags = Object.entries(variables).map(([name, value]) => `-var=${name}=${value}`);
  const args = ["job", "run", "-output", ...flags, "jobs/traefik.nomad.hcl"];
  const { stdout } = spawnSync(program("nomad"), args, { cwd: REPOSITORY, encoding: "utf8" });
  const all = JSON.parse(stdout).Job.TaskGroups[0].Tasks[0].Config.args;
  expect(all.filter((arg) => arg.includes("buckets"))).toEqual([expect.stringMatching(buckets)]);
});
