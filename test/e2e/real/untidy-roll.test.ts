import { mkdtempSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it } from "vitest";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { until } from "../../helpers/wait.ts";
import { poolOfInit } from "../world/hands-off.ts";
import { Pools } from "../world/pools.ts";

const LIMIT_MS = 900_000;
const { patching: _patching, ...init } = await poolOfInit();
const POOL = { ...init, nodes: 1, capacity: { ...init.capacity, shrink: "never" } };
const pools = await Pools.start({ good: POOL, bad: POOL, full: { ...POOL, nodes: 3 } });
const folder = mkdtempSync(join(tmpdir(), "drover-untidy-"));
afterAll(async () => {
  await pools.stop();
  rmSync(folder, { recursive: true });
});

const allocationsOf = (id: string) => operator(pools.nomad, "GET", `/v1/job/${id}/allocations`);

/** Runs a script as a single replica that Nomad restarts for ever. Its `$0` is the node's name. */
async function run(nodePool: string, id: string, script: string) {
  const args = ["-c", `cd ${folder}; ${script}`, `\${node.unique.name}`];
  const RestartPolicy = { Attempts: 100, Delay: 5e9, Interval: 3_600e9 };
  const task = { Config: { command: "/bin/sh", args } };
  // Nomad's defaults apply to the drain.
  const group = { RestartPolicy, Migrate: undefined, Update: undefined };
  await operator(pools.nomad, "POST", "/v1/jobs", jobBody({ id, nodePool, task, group }));
  await until(async () => (await allocationsOf(id))[0]?.DeploymentStatus?.Healthy === true);
}

function roll(group: string) {
  return pools.ended(pools.ask("Roll Group", { group, instances: "all", settle: "1m" }));
}

/** Waits until a worker touches its node's file again. */
async function servesOn(node: string) {
  const since = Date.now();
  await until(async () => statSync(join(folder, node)).mtimeMs > since);
}

it.concurrent(
  "a roll is done although a worker exits while its queue moves",
  () =>
    pools.use("good", async ([old]) => {
      await run(
        "good",
        "queue",
        "trap 'rm queue; exit' TERM INT; sleep 8; touch queue; while :; do sleep 1; done",
      );
      await run("good", "worker", "while sleep 2; [ -e queue ]; do touch $0; done; exit 1");
      const { outcome, why, journal } = await roll("good");
      expect(outcome, why).toBe("done");
      expect(JSON.stringify(journal)).toContain("a task has failed on a new node");
      const moved = (await allocationsOf("worker")).find(({ NodeName }) => NodeName !== old);
      expect(moved.TaskStates.t.Restarts).toBeGreaterThan(0);
      await servesOn(moved.NodeName);
    }),
  LIMIT_MS,
);

it.concurrent(
  "a roll to a node on which a worker keeps crashing stops, and the worker serves again",
  () =>
    pools.use("bad", async ([old]) => {
      await run(
        "bad",
        "fragile",
        `while [ $0 = ${old} ]; do touch $0; sleep 1; done; sleep 15; exit 1`,
      );
      expect(await roll("bad")).toMatchObject({
        outcome: "stopped",
        why: expect.stringContaining("fragile has crashed"),
      });
      await servesOn(old);
    }),
  LIMIT_MS,
);

it.concurrent(
  "a pool at its maximum loses a single node to an image on which a worker crashes",
  () =>
    pools.use("full", async (old) => {
      const { autoScaling } = pools.stack.cluster.aws;
      autoScaling.updateGroup("full", { min: 3, max: 3 });
      const isOld = `echo ${old.join(" ")} | grep -q $0`;
      await run("full", "mailer", `while ${isOld}; do touch $0; sleep 1; done; sleep 15; exit 1`);
      expect(await roll("full")).toMatchObject({
        outcome: "stopped",
        why: expect.stringContaining("mailer has crashed"),
      });
      const left = old.filter((id) => autoScaling.findMember(id)?.lifecycleState === "InService");
      expect(left).toHaveLength(2);
      const running = async () =>
        (await allocationsOf("mailer")).find(
          ({ ClientStatus, NodeName }) => ClientStatus === "running" && left.includes(NodeName),
        );
      await servesOn((await until(running)).NodeName);
    }),
  LIMIT_MS,
);
