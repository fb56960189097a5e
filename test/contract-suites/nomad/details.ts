import { afterEach, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { listBatchJobs } from "../../../core/clients/nomad/batch-jobs.ts";
import { readHostUsage } from "../../../core/clients/nomad/host-usage.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import {
  readJobAllocations,
  readPlacementFailures,
  readReservations,
  readRunAllocations,
} from "../../../core/clients/nomad/job-details.ts";
import { readDeployedVersions } from "../../../core/clients/nomad/job-history.ts";
import { followLog } from "../../../core/clients/nomad/logs.ts";
import { type Cluster, operator } from "./clusters.ts";
import { jobsIn } from "./jobs.ts";

/** What only the pages of a node and of a job read. */
export function detailsContract(cluster: () => Cluster): void {
  const { get, jobOf, tidy, until } = jobsIn(cluster);

  async function readAs(kind, read) {
    const token =
      kind === "management" ? cluster().managementToken : await cluster().createToken(kind);
    const { http, close } = openApi(NOMAD, {
      address: cluster().address,
      token: async () => token,
    });
    return read(http).finally(close);
  }

  describe("the details of a node and a job", () => {
    afterEach(tidy);

    test("a client reports its CPU, memory and disk to a token that reads nodes", async () => {
      const [{ id }] = cluster().nodes;
      const { cpu, memory, disk } = await readAs("looking", (http) => readHostUsage(http, id));
      for (const { usedPercent } of [cpu, memory, disk]) {
        expect(usedPercent).toBeGreaterThanOrEqual(0);
        expect(usedPercent).toBeLessThanOrEqual(100);
      }
      expect(Math.min(memory.size, disk.size)).toBeGreaterThan(2 ** 28);
    });

    test("a job lists its deployments with their versions, to a token with read-job", async () => {
      const job = jobOf({ id: "contract-history" });
      expect(await get("/v1/job/contract-history/deployments")).toEqual([]);
      await job.register();
      await job.deployed(0);
      await job.register({ memoryMb: 900_000, image: "2" });
      await job.deployed(1, "running");
      expect(
        await readAs("everywhere", (http) => readDeployedVersions(http, job.ref)),
      ).toMatchObject([
        { version: 1, deployment: { status: "running", description: "Deployment is running" } },
        { version: 0, deployment: { status: "successful" } },
      ]);
      await expect(
        readAs("nowhere", (http) => readDeployedVersions(http, job.ref)),
      ).rejects.toMatchObject({
        kind: "denied",
      });
    });

    test("an automatic revert has the time of its deployment, and an allocation its own reservation", async () => {
      const job = jobOf({ id: "contract-revert", update: { AutoRevert: true, Canary: 1 } });
      const versions = () => readAs("everywhere", (http) => readDeployedVersions(http, job.ref));
      await job.register();
      await job.deployed(0);
      await job.register({ memoryMb: 900_000, image: "2" });
      await job.deployed(1, "running");
      const reserved = await readAs("everywhere", async (http) => {
        const ids = (await readJobAllocations(http, job.ref)).map(({ id }) => id);
        return readReservations(http, job.ref, ids);
      });
      expect([...reserved.values()]).toEqual([{ cpu: 20, memory: 20 }]);
      const counts = { desired: 1, placed: 0, healthy: 0, unhealthy: 0 };
      expect((await versions())[0].deployment.counts).toEqual(counts);

      const { ID } = await get("/v1/job/contract-revert/deployment");
      const failedAt = cluster().now();
      await operator(cluster(), "POST", `/v1/deployment/fail/${ID}`, { DeploymentID: ID });
      await job.deployed(2);
      const [copy, , original] = (await get("/v1/job/contract-revert/versions")).Versions;
      expect(copy.SubmitTime).toBe(original.SubmitTime);
      expect(+(await versions())[0].createdAt).toBeGreaterThanOrEqual(+failedAt - 1);
    });

    test("a parameterized job lists its runs, the latest first, and has no allocations itself", async () => {
      const job = jobOf({
        id: "contract-runs",
        type: "batch",
        parameterized: true,
        runsSeconds: 0,
      });
      const dispatch = async () =>
        (await operator(cluster(), "POST", "/v1/job/contract-runs/dispatch", {})).DispatchedJobID;
      const list = async (maxRuns) => {
        const query = { namespace: "*", ids: ["contract-runs"], maxRuns, maxFailed: 0 };
        const { jobs, hasMore } = await readAs("everywhere", (http) => listBatchJobs(http, query));
        const { parents, runs = [] } = Object.groupBy(jobs, (it) =>
          it.parentId ? "runs" : "parents",
        );
        return { parents, runs, hasMore };
      };
      const ended = () =>
        until(async () =>
          (await list(9)).runs.every(
            ({ status, hasAllocations }) => status === "dead" && hasAllocations,
          ),
        );
      await job.register();
      expect((await list(9)).parents).toMatchObject([{ launchesRuns: true, runCount: 0 }]);
      await dispatch();
      await ended();
      const jobId = await dispatch();
      await ended();
      expect(await list(1)).toMatchObject({
        parents: [{ runCount: 2, hasAllocations: false }],
        runs: [{ jobId, parentId: "contract-runs", failures: [], launchesRuns: false }],
        hasMore: true,
      });
      expect(await readAs("everywhere", (http) => readRunAllocations(http, job.ref))).toHaveLength(
        2,
      );
      const launches = async (id) =>
        (
          await readAs("everywhere", (http) =>
            readDeployedVersions(http, { ...job.ref, jobId: id }),
          )
        )[0].launchesRuns;
      expect([await launches("contract-runs"), await launches(jobId)]).toEqual([true, false]);
    });

    test("a batch job has its unreplaced failure with the version, and a blocked one its reason", async () => {
      const group = { ReschedulePolicy: { Attempts: 0, Unlimited: false } };
      const job = jobOf({
        id: "contract-failing",
        type: "batch",
        runsSeconds: 0.2,
        fails: true,
        group,
      });
      const query = { namespace: "*", ids: [job.ref.jobId], maxRuns: 9, maxFailed: 9 };
      const listed = async () =>
        (await readAs("everywhere", (http) => listBatchJobs(http, query))).jobs[0];
      const blocked = () => readAs("everywhere", (http) => readPlacementFailures(http, job.ref));
      await job.register();
      await until(
        async () => (await listed()).status === "dead" && (await listed()).hasAllocations,
      );
      const { failures, submittedAt } = await listed();
      expect(failures).toMatchObject([{ version: 0, hasTimedOut: false }]);
      expect(+failures[0].changedAt).toBeGreaterThanOrEqual(+submittedAt);
      expect(await get("/v1/job/contract-failing")).toMatchObject({ Status: "dead", ParentID: "" });
      expect(await blocked()).toEqual([]);

      await job.register({ memoryMb: 9_000_000 });
      await until(async () => (await blocked()).length > 0);
      expect(await blocked()).toEqual([["g", "memory exhausted"]]);
      expect(await listed()).toMatchObject({ version: 1, status: "pending" });
    });

    test("a followed log stays open after its task has ended, and has heartbeats", async () => {
      const job = jobOf({ id: "contract-follow", type: "batch", runsSeconds: 0 });
      await job.register();
      const list = () => get("/v1/job/contract-follow/allocations");
      await until(async () => (await list())[0]?.ClientStatus === "complete");
      const log = {
        namespace: "default",
        allocation: (await list())[0].ID,
        task: "t",
        stream: "stdout",
      };
      const stop = new AbortController();
      let frames = 0;
      const options = {
        bytes: 100,
        signal: stop.signal,
        onLine() {},
        onFrame: () => ++frames === 3 && stop.abort(),
      };
      await readAs("management", (http) => followLog(http, log, options));
      expect(stop.signal.aborted).toBe(true);
    });
  });
}
