import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { readJobAllocations } from "../../../core/clients/nomad/job-details.ts";
import { PROBE_NAMESPACE } from "../../../core/contracts/probe.ts";
import { compareVersions } from "../../../core/contracts/versions.ts";
import { findBatches } from "../../../views/job-batches.ts";
import { allocationsOf, type Cluster, type OwnAgents, operator } from "./clusters.ts";
import { clientOf, jobBody, jobsIn, MIGRATING, runOn } from "./jobs.ts";

const QUEUED = "queued";

/** What differs between Nomad 1.11 and the pinned release, apart from drains and identities. */
export function releasesContract(
  name: string,
  version: string,
  setup: () => Promise<Cluster & OwnAgents>,
): void {
  const isAtLeast = (release: string) => compareVersions(version, release) >= 0;

  describe(`Nomad contract: ${name}, features of ${version}`, () => {
    let cluster: Cluster & OwnAgents;
    const { nomad, until, get, jobOf, tidy } = jobsIn(() => cluster);
    beforeAll(async () => {
      cluster = await setup();
    });
    afterEach(tidy);
    afterAll(() => cluster?.stop());

    const statusesOf = async (id: string) =>
      (await get(`/v1/job/${id}/allocations`)).map(({ ClientStatus }) => ClientStatus);

    /** Gives the scheduler time to act by itself. */
    function settle() {
      const end = cluster.now().getTime() + 3_000;
      return until(async () => cluster.now().getTime() >= end);
    }

    const runs = isAtLeast("2.1.0") ? 2 : 1;
    test(`a finished batch job that is submitted again has run ${runs} times`, async () => {
      const job = jobOf({ id: "contract-again", type: "batch", runsSeconds: 0.2 });
      await job.register();
      await until(async () => (await statusesOf("contract-again")).includes("complete"));
      await job.register();
      await settle();
      expect(await statusesOf("contract-again")).toHaveLength(runs);
      expect((await get("/v1/job/contract-again")).Version).toBe(runs - 1);
    });

    const end = isAtLeast("2.0.3") ? "timed out" : "complete";
    test(`a run that exceeds its max_run_duration is ${end}`, async ({ onTestFinished }) => {
      const token = await cluster.createToken("everywhere");
      const { http, close } = openApi(NOMAD, {
        address: cluster.address,
        token: async () => token,
      });
      onTestFinished(close);
      const late = jobOf({ id: "contract-late", type: "batch", runsSeconds: 8 });
      await late.register({ group: { MaxRunDuration: 4e9 } });
      const quick = jobOf({ id: "contract-quick", type: "batch", runsSeconds: 0.2 });
      await quick.register({ group: { MaxRunDuration: 60e9 } });
      const listed = async (id: string) => (await findBatches(http, id)).rows[0].result;
      for (const id of ["contract-late", "contract-quick"]) {
        await until(async () => (await statusesOf(id)).includes("complete"));
        await until(async () => (await get(`/v1/job/${id}`)).Status === "dead");
      }
      expect([await listed("contract-late"), await listed("contract-quick")]).toEqual([
        end,
        "complete",
      ]);
      expect(await readJobAllocations(http, late.ref)).toMatchObject([{ status: end }]);
    });

    const hasQueues = isAtLeast("2.1.0");
    test(`a pool's batch queue holds ${hasQueues ? "a later run, but no" : "no run,"} probe or smoke run`, async () => {
      const pool = { Name: QUEUED, BatchQueueConfig: { Fifo: {} } };
      await operator(cluster, "PUT", "/v1/node/pools", pool);
      const node = await cluster.addNodeTo(QUEUED);
      const run = { type: "batch", nodePool: QUEUED, runsSeconds: 0.2 } as const;
      const first = jobOf({ ...run, id: "contract-first", memoryMb: 9_000_000 });
      await first.register();
      await first.whyBlocked();
      await jobOf({ ...run, id: "contract-second" }).register();

      const job = { id: "contract-check", namespace: PROBE_NAMESPACE };
      const { Job } = jobBody({ ...run, id: job.id, parameterized: true });
      await operator(cluster, "PUT", "/v1/namespace", { Name: job.namespace });
      await operator(cluster, "POST", "/v1/jobs", { Job: { ...Job, Namespace: job.namespace } });
      const drover = clientOf(cluster, await cluster.createToken("drover"));
      const probe = { nodeId: node.id, at: cluster.now(), job };
      expect(await drover.startProbe(probe)).toEqual({ kind: "started" });
      await until(async () => (await drover.readProbe(probe, cluster.now())).kind === "passed");
      const smoke = await drover.smokeRun(job, node.id);
      const smokeRuns = () => allocationsOf(drover, node, smoke);
      await until(async () => (await smokeRuns())[0]?.clientStatus === "complete");
      const path = `/v1/job/${encodeURIComponent(smoke)}?namespace=${job.namespace}`;
      expect((await get(path)).NodePool).toBe(hasQueues ? "all" : QUEUED);

      expect(await statusesOf("contract-second")).toHaveLength(hasQueues ? 0 : 1);
      await operator(cluster, "DELETE", "/v1/job/contract-first");
      await until(async () => (await statusesOf("contract-second")).includes("complete"));
    });

    test("a system job's canary takes the place of its node's replica until it is promoted", async () => {
      const Update = {
        MaxParallel: 1,
        Canary: 50,
        MinHealthyTime: 1e9,
        HealthCheck: "task_states",
      };
      const job = jobOf({ id: "contract-shipper", type: "system", group: { Update } });
      const running = async () =>
        (await job.copies())
          .map(({ version, isCanary, deploymentHealth }) => [version, isCanary, deploymentHealth])
          .sort();
      const isHealthy = async (version: number, count: number) =>
        (await running()).filter((each) => each[0] === version && each[2]).length === count;
      await job.register();
      await until(() => isHealthy(0, 2));
      await job.register({ image: "new" });
      await until(() => isHealthy(1, 1));
      await settle();
      expect(await running()).toEqual([
        [0, false, true],
        [1, true, true],
      ]);
      expect(new Set((await job.copies()).map(({ nodeId }) => nodeId)).size).toBe(2);

      await cluster.promote("contract-shipper");
      await job.deployed(1);
      expect(await running()).toEqual(Array(2).fill([1, false, true]));
    });

    test("a stopped replica does not count against its own replacement", async () => {
      const [node, other] = cluster.nodes;
      const { NodeResources } = await get(`/v1/node/${node.id}`);
      const memoryMb = Math.ceil(0.6 * NodeResources.Memory.MemoryMB);
      const job = jobOf({ id: "contract-large", memoryMb, stopTakesSeconds: 1 });
      await job.runOnFirst();
      // With this neighbour the node scores higher than the other one, unless the replica counts.
      await jobOf({ id: "contract-neighbour", memoryMb: Math.ceil(memoryMb / 3) }).runOnFirst();
      const [first] = await allocationsOf(nomad(), node, "contract-large");
      await nomad().stopAllocation(first, first.id);
      await until(async () => (await job.stopped()).length === 1);
      expect(await allocationsOf(nomad(), other, "contract-large")).toEqual([]);
      expect(await job.copies()).toMatchObject([{ nodeId: node.id }]);
    });

    const afterPurge = isAtLeast("2.0.1") ? "pending" : "running";
    // It kills both clients, so it comes last.
    test(`a migrating disk's replacement is running if the old node is down, and ${afterPurge} while it is purged`, async () => {
      const ids = ["contract-purged", "contract-down"];
      for (const [index, id] of ids.entries()) {
        jobOf({ id });
        await runOn(cluster, cluster.nodes[index], [{ id, group: MIGRATING }]);
      }
      const target = await cluster.addNodeTo("default");
      const statusOf = async (id: string) =>
        (await allocationsOf(nomad(), target, id))[0]?.clientStatus;
      await Promise.all([0, 1].map(cluster.killClient));
      await nomad().setEligibility(cluster.nodes[1].id, false);
      await nomad().purge(cluster.nodes[0].id);
      await until(async () => (await statusOf("contract-down")) === "running");
      await settle();
      expect(await statusOf("contract-purged")).toBe(afterPurge);

      // The client repeats the look-up of the old node after at most a minute.
      await cluster.restartAgent(cluster.nodes[0]);
      await cluster.until(async () => (await statusOf("contract-purged")) === "running", 90);
    });
  });
}
