import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "@cdktf/hcl2json";
import { expect, test } from "vitest";
import { withTemporaryFile } from "../../../core/clients/aws/snapshots.ts";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { REPOSITORY } from "../machinery/processes.ts";
import { program } from "../machinery/programs.ts";

async function expectOfRules(series: object, firing: object): Promise<void> {
  const input_series = Object.entries(series).map(([series, values]) => ({ series, values }));
  const rule_files = [join(REPOSITORY, "jobs/prometheus/alerts.yaml")];
  const tests = [{ interval: "1m", input_series, promql_expr_test: [firing] }];
  await withTemporaryFile(async (file) => {
    writeFileSync(file, JSON.stringify({ rule_files, tests }));
    const run = spawnSync(program("promtool"), ["test", "rules", file], { encoding: "utf8" });
    expect(run.stdout + run.stderr).toContain("SUCCESS");
  });
}

function periodicRun(counts: Record<string, number>) {
  const labels =
    'namespace="shop",exported_job="report/periodic-1",parent_id="report",periodic_id="1"';
  return Object.fromEntries(
    ["starting", "running", "complete", "failed"].map((state) => [
      `nomad_nomad_job_summary_${state}{${labels}}`,
      `${counts[state] ?? 0}x60`,
    ]),
  );
}

/** Runs of a parameterized job that end at these minutes, each with its result. */
function dispatchedRuns(ends: Record<number, "complete" | "failed">) {
  const series = Object.entries(ends).flatMap(([minute, end]) => {
    const labels = `namespace="shop",exported_job="export/dispatch-${minute}",parent_id="export",dispatch_id="${minute}"`;
    return ["starting", "running", "complete", "failed"].map((state) => [
      `nomad_nomad_job_summary_${state}{${labels}}`,
      `_x${minute} ${Number(state === end)}x200`,
    ]);
  });
  return Object.fromEntries(series);
}

test.each([
  ["only failures", 1, { 5: "failed", 10: "failed", 15: "failed" }],
  [
    "failures for an hour after a success",
    1,
    { 5: "complete", 70: "failed", 75: "failed", 80: "failed" },
  ],
  ["one failure at the end of a burst", 0, { 5: "complete", 50: "failed" }],
  ["one failure", 0, { 50: "failed" }],
  ["a success among the failures", 0, { 65: "failed", 70: "failed", 75: "complete", 80: "failed" }],
  ["an old failure before an old success", 0, { 5: "failed", 10: "complete" }],
])("a parameterized job with %s has %i alerts", (_, count, ends) =>
  expectOfRules(dispatchedRuns(ends), {
    expr: 'count(ALERTS{alertstate="firing",alertname="PeriodicJobFailed",severity="routine"}) or vector(0)',
    eval_time: "100m",
    exp_samples: [{ labels: "{}", value: count }],
  }),
);

test.each([
  ["a failed nightly job", ["PeriodicJobFailed"], periodicRun({ failed: 2 })],
  ["a run that succeeds at its second attempt", [], periodicRun({ failed: 1, complete: 1 })],
  ["a second attempt that still runs", [], periodicRun({ failed: 1, running: 1 })],
  [
    "a single kill for memory",
    ["TaskOutOfMemory"],
    { 'nomad_client_allocs_oom_killed{namespace="shop",exported_job="api"}': "_x5 1 stale" },
  ],
])("%s raises %j", (_, alerts, series) =>
  expectOfRules(series, {
    expr: 'count by (alertname) (ALERTS{alertstate="firing",namespace="shop"})',
    eval_time: "30m",
    exp_samples: alerts.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  }),
);

test("VaultSealed fires for the sealed server alone, although its gauge disappears", async () => {
  const series = {
    'up{job="vault",node="sealed"}': "1x10",
    'vault_core_unsealed{node="sealed"}': "1 0 0 stale",
    'up{job="vault",node="unsealed"}': "1x10",
    'vault_core_unsealed{node="unsealed"}': "0x10",
    'vault_core_unsealed{node="unsealed",cluster="one"}': "1x10",
    'up{job="vault",node="unreachable"}': "0x10",
  };
  const firing = {
    expr: 'count by (node) (ALERTS{alertname="VaultSealed",alertstate="firing"})',
    eval_time: "9m",
    exp_samples: [{ labels: '{node="sealed"}', value: 1 }],
  };
  await expectOfRules(series, firing);
});

test("the autoscaler's example measures a node class that the production example has", () => {
  const args = ["job", "run", "-output", "examples/autoscaler.nomad.hcl"];
  const { stdout } = spawnSync(program("nomad"), args, { cwd: REPOSITORY, encoding: "utf8" });
  const { cluster } = readConfigFile(join(REPOSITORY, "examples/production.yaml"));
  const pool = cluster.pools.find(({ name }) => name === "batch");
  const [, policy] = JSON.parse(stdout).Job.TaskGroups[0].Tasks[0].Templates;
  expect(policy.EmbeddedTmpl).toMatch(new RegExp(`node_class += "${pool.nodeClass}"`));
});

test.each(["traefik", "vector", "ebs-node", "efs-node"])(
  "the system job %s, which no other node can take over, restarts within two minutes",
  async (name) => {
    const { job } = await parse(
      name,
      readFileSync(join(REPOSITORY, `jobs/${name}.nomad.hcl`), "utf8"),
    );
    const [[group]] = Object.values(job[name][0].group);
    expect(group.restart).toMatchObject([{ interval: "2m", mode: "delay" }]);
  },
);
