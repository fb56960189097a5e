import { afterEach, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { createServicesReader } from "../../../core/clients/nomad/services.ts";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import { type Cluster, operator } from "./clusters.ts";
import { jobsIn, runOn } from "./jobs.ts";

const SHORT_DEADLINE = { HealthyDeadline: 4e9, ProgressDeadline: 6e9 };
/** A healthy version can meet these on a busy machine. */
const BUSY_DEADLINE = { HealthyDeadline: 20e9, ProgressDeadline: 22e9 };
const DISTINCT_HOSTS = { Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] };
const NO_RESTARTS = { RestartPolicy: { Attempts: 0, Mode: "fail" } };
const NO_RETRIES = { ...NO_RESTARTS, ReschedulePolicy: { Attempts: 0, Unlimited: false } };

/** What Nomad does at a progress deadline, and after a deployment has failed. The last test ends the first client. */
export function deploymentsContract(cluster: () => Cluster): void {
  const { nomad, until, get, jobOf, tidy } = jobsIn(cluster);
  const queued = async (id: string) => (await get(`/v1/job/${id}/summary`)).Summary.g.Queued;

  async function pass(seconds: number): Promise<void> {
    const end = +cluster().now() + seconds * 1_000;
    await until(async () => +cluster().now() >= end);
  }

  describe("deployments that do not succeed", () => {
    afterEach(tidy);

    test("without any allocation there is no progress deadline, and the evaluation stays blocked", async () => {
      const id = "contract-never-placed";
      const job = jobOf({ id, memoryMb: 900_000, update: SHORT_DEADLINE });
      await job.register();
      expect(await job.whyBlocked()).toBe("memory exhausted");
      await pass(9);
      await job.deployed(0, "running");
      expect(await nomad().latestDeployment(job.ref)).toEqual({ version: 0, status: "running" });
      expect([await job.whyBlocked(), await queued(id)]).toEqual(["memory exhausted", 1]);
    });

    test("a job that is partly placed loses its blocked evaluation at the deadline, and capacity then changes nothing", async () => {
      const id = "contract-partly-placed";
      const job = jobOf({ id, count: 2, update: BUSY_DEADLINE, group: DISTINCT_HOSTS });
      const [, second] = cluster().nodes;
      await nomad().setEligibility(second.id, false);
      await job.register();
      expect(await job.whyBlocked()).toBe("distinct_hosts");
      // Nomad creates the blocked evaluation before it updates the job's summary.
      await until(async () => (await queued(id)) === 1);
      await job.deployed(0, "failed");
      await until(async () => (await nomad().blockedGroups(job.ref)).size === 0);
      // The summary can lag behind here, too.
      await until(async () => (await queued(id)) === 0);
      expect((await rowIn(cluster(), id)).problems).toContainEqual({
        code: "unplaced",
        text: expect.stringMatching(
          /^Nomad could not place it \(node \S+ is ineligible; elsewhere: distinct_hosts\), and has stopped trying$/,
        ),
      });

      await nomad().setEligibility(second.id, true);
      await pass(3);
      expect(await job.copies()).toHaveLength(1);
      expect(await rowIn(cluster(), id)).toMatchObject({
        problems: expect.arrayContaining([
          {
            code: "unplaced",
            text: "it fits now, but Nomad has stopped trying to place it",
          },
        ]),
        repair: {
          advice: expect.not.stringContaining("a node can take it"),
          command: `nomad job scale -namespace=default ${id} g 2`,
        },
      });
      await operator(cluster(), "POST", `/v1/job/${id}/scale`, {
        Count: 2,
        Target: { Group: "g" },
      });
      await job.deployed(1);
      expect(await nomad().latestDeployment(job.ref)).toEqual({ version: 1, status: "successful" });
    });

    test("a failed scaling says why it failed, and its version stays stable", async ({
      onTestFinished,
    }) => {
      const id = "contract-failed-scaling";
      const token = await cluster().createToken("drover");
      const drover = createSweepNomadClient({
        address: cluster().address,
        token: async () => token,
      });
      onTestFinished(drover.close);
      const job = jobOf({ id, update: BUSY_DEADLINE, group: DISTINCT_HOSTS });
      const scale = async () => {
        const { index } = await drover.job(job.ref);
        await drover.scale(job.ref, { group: "g", count: 3, index, drainId: undefined });
      };
      const failure = async (version: number) => {
        await job.deployed(version, "failed");
        return (await drover.failedDeployments()).find(({ jobId }) => jobId === id);
      };
      await job.runOnFirst();
      await scale();
      expect(await failure(1)).toMatchObject({ hasOnlyTimedOut: true, isFailedByOperator: false });

      await scale();
      await job.deployed(2, "running");
      const { ID } = await get(`/v1/job/${id}/deployment`);
      await operator(cluster(), "POST", `/v1/deployment/fail/${ID}`, {});
      expect(await failure(2)).toMatchObject({ hasOnlyTimedOut: false, isFailedByOperator: true });
      expect(await drover.versions(job.ref, 2)).toEqual([
        { version: 2, isStable: true, differs: undefined },
        { version: 1, isStable: true, differs: undefined },
        { version: 0, isStable: true, differs: "counts" },
      ]);
    });

    test("a job that is down stays in the list after its allocations and its deployment are collected", async () => {
      const id = "contract-collected";
      const job = jobOf({ id, fault: "driver", update: SHORT_DEADLINE, group: NO_RETRIES });
      await job.register();
      await job.deployed(0, "failed");
      await until(async () => {
        await operator(cluster(), "PUT", "/v1/system/gc");
        const [allocations, deployment] = [`/v1/job/${id}/allocations`, `/v1/job/${id}/deployment`];
        return (await get(allocations)).length === 0 && !(await get(deployment));
      });
      expect(await rowIn(cluster(), id)).toMatchObject({
        healthy: 0,
        problems: [{ code: "down" }],
      });
      expect(await nomad().latestDeployment(job.ref)).toBeUndefined();
    });

    test("a failed deployment is collected while the version before runs, and an evaluation then deploys it again", async () => {
      const id = "contract-collected-release";
      const job = jobOf({ id, count: 2, update: {}, group: NO_RESTARTS });
      await job.register();
      await job.deployed(0);
      await job.register({
        image: "2",
        fault: "driver",
        group: NO_RETRIES,
        update: SHORT_DEADLINE,
      });
      await job.deployed(1, "failed");
      await until(async () => {
        await operator(cluster(), "PUT", "/v1/system/gc");
        return (await nomad().latestDeployment(job.ref))?.version !== 1;
      });
      expect(await nomad().latestDeployment(job.ref)).toEqual({ version: 0, status: "successful" });
      expect(await nomad().job(job.ref)).toMatchObject({ version: 1, isStable: false });
      expect(await job.copies()).toMatchObject([{ version: 0 }]);
      expect((await rowIn(cluster(), id)).repair.command).toBe(
        `nomad job revert -namespace=default ${id} 0`,
      );

      const forced = { JobID: id, EvalOptions: { ForceReschedule: true } };
      await operator(cluster(), "POST", `/v1/job/${id}/evaluate`, forced);
      await until(async () => (await nomad().latestDeployment(job.ref))?.version === 1);
    });

    test("an uncordon evaluates its node's jobs, and so deploys a collected failure again", async () => {
      const id = "contract-uncordoned-release";
      const job = jobOf({ id, update: { Canary: 1 } });
      const version = async () => (await nomad().latestDeployment(job.ref))?.version;
      await job.register();
      await job.deployed(0);
      const [{ nodeId }] = await job.copies();
      await job.register({ image: "2" });
      await until(async () => (await job.copies()).length === 2);
      const { ID } = await get(`/v1/job/${id}/deployment`);
      await operator(cluster(), "POST", `/v1/deployment/fail/${ID}`, {});
      await until(async () => {
        await operator(cluster(), "PUT", "/v1/system/gc");
        return (await version()) !== 1;
      });
      await nomad().setEligibility(nodeId, false);
      await pass(2);
      expect(await version()).toBe(0);
      await nomad().setEligibility(nodeId, true);
      await until(async () => (await version()) === 1);
    });

    test("a version stays stable after its successful deployment is collected, and its replacements get no deployment", async () => {
      const id = "contract-collected-success";
      const job = jobOf({ id, update: {} });
      await job.register();
      await job.deployed(0);
      const replace = async () => {
        const [{ id: stopped }] = await job.copies();
        await nomad().stopAllocation(job.ref, stopped);
        await until(async () => (await job.copies()).some((each) => each.id !== stopped));
      };
      await replace();
      await until(async () => {
        await operator(cluster(), "PUT", "/v1/system/gc");
        return (await nomad().latestDeployment(job.ref)) === undefined;
      });
      await replace();
      expect(await nomad().latestDeployment(job.ref)).toBeUndefined();
      expect(await nomad().job(job.ref)).toMatchObject({ version: 0, isStable: true });
    });

    test("after a failed deployment, a lost replica is replaced only if there is capacity at that moment", async (context) => {
      const { killClient, nodes } = cluster();
      if (!killClient) return context.skip("the clients of this Nomad are not the suite's to kill");
      const usual = { count: 3, group: NO_RESTARTS };
      const inputs = [
        { ...usual, id: "contract-failed-canary", update: { Canary: 1 } },
        { ...usual, id: "contract-failed-rolling", update: {} },
        { ...usual, id: "contract-not-updated", update: {} },
      ];
      const [canary, rolling, unchanged] = inputs.map(jobOf);
      await runOn(cluster(), nodes[0], inputs);
      for (const job of [canary, rolling, unchanged]) await job.deployed(0);
      await nomad().setEligibility(nodes[1].id, false);
      // If a failed allocation awaits rescheduling when its node dies, Nomad at times fails to mark the others as lost.
      const broken = { image: "2", fault: "driver", group: NO_RETRIES } as const;
      await canary.register({ ...broken, update: { ...SHORT_DEADLINE, Canary: 1 } });
      await rolling.register({ ...broken, update: SHORT_DEADLINE });
      for (const job of [canary, rolling]) await job.deployed(1, "failed");
      const counts = () =>
        Promise.all([canary, rolling, unchanged].map(async (job) => (await job.copies()).length));
      await until(async () => `${await counts()}` === "3,2,3");

      await killClient(0);
      await until(async () => `${await counts()}` === "0,0,0");
      await nomad().setEligibility(nodes[1].id, true);
      await until(async () => (await unchanged.copies()).length === 3);
      await pass(3);
      expect(await counts()).toEqual([0, 0, 3]);
      for (const { ref } of [canary, rolling]) {
        const { jobId } = ref;
        expect([(await nomad().blockedGroups(ref)).size, await queued(jobId)]).toEqual([0, 0]);
        expect((await rowIn(cluster(), jobId))?.repair?.command).toBe(
          `nomad job revert -namespace=default ${jobId} 0`,
        );
        await operator(cluster(), "POST", `/v1/job/${jobId}/revert`, {
          JobID: jobId,
          JobVersion: 0,
        });
      }
      await until(async () => `${await counts()}` === "3,3,3");
    });
  });
}

/** A cluster keeps its reader, as scale-pools does. So the rows rely on Nomad raising an allocation's index with each change. */
const readers = new WeakMap<Cluster, ReturnType<typeof createServicesReader>>();

/** The job's row in the list of services, read with Drover's token. */
export async function rowIn(cluster: Cluster, id: string) {
  const token = await cluster.createToken("drover");
  const { http, close } = openApi(NOMAD, {
    address: cluster.address,
    token: async () => token,
  });
  const query = { groups: [], now: cluster.now() };
  if (!readers.has(cluster)) readers.set(cluster, createServicesReader());
  const { services } = await readers.get(cluster)(http, query).finally(close);
  return services.find(({ jobId }) => jobId === id);
}
