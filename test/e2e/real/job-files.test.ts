import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "@cdktf/hcl2json";
import { expect, test } from "vitest";
import { withTemporaryFile } from "../../../core/clients/aws/snapshots.ts";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { REPOSITORY } from "../machinery/processes.ts";
import { program } from "../machinery/programs.ts";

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
  const input_series = Object.entries(series).map(([series, values]) => ({ series, values }));
  const rule_files = [join(REPOSITORY, "jobs/prometheus/alerts.yaml")];
  const tests = [{ interval: "1m", input_series, promql_expr_test: [firing] }];
  await withTemporaryFile(async (file) => {
    writeFileSync(file, JSON.stringify({ rule_files, tests }));
    const run = spawnSync(program("promtool"), ["test", "rules", file], { encoding: "utf8" });
    expect(run.stdout + run.stderr).toContain("SUCCESS");
  });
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
