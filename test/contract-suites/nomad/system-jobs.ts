import { afterEach, describe, expect, test } from "vitest";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import type { Cluster } from "./clusters.ts";
import { jobsIn } from "./jobs.ts";

/** A running deployment evaluates its job by itself. */
const NO_DEPLOYMENT = { Update: { MaxParallel: 0 } };

/** What an evaluation does to a system job whose allocation has failed. */
export function systemJobsContract(cluster: () => Cluster): void {
  const { nomad, until, jobOf, tidy, closeAfterTest } = jobsIn(cluster);

  async function systemJob(id: string) {
    const token = await cluster().createToken("everywhere");
    const survey = createSweepNomadClient({ address: cluster().address, token: async () => token });
    closeAfterTest(survey);
    const list = async (status) =>
      (await survey.systemAllocations(status)).filter(({ jobId }) => jobId === id);
    return {
      register: jobOf({ id, type: "system" }).register,
      list,
      updates: async () => (await survey.systemJobs()).filter(({ jobId }) => jobId === id),
      has: (count, status) => until(async () => (await list(status)).length === count),
      evaluate: () => survey.evaluate(cluster().nodes[0].id),
    };
  }

  /** Gives the scheduler time to act by itself. */
  function settle() {
    const end = cluster().now().getTime() + 2_000;
    return until(async () => cluster().now().getTime() >= end);
  }

  describe("system jobs", () => {
    afterEach(tidy);

    test("failed allocations stay until any node is evaluated", async () => {
      const job = await systemJob("contract-system-fails");
      await job.register({ fails: true, runsSeconds: 1, group: NO_DEPLOYMENT });
      await job.has(2, "failed");
      await settle();
      expect(await job.list("failed")).toMatchObject([
        { isReplaced: false },
        { isReplaced: false },
      ]);
      await job.evaluate();
      await job.has(4, "failed");
      expect((await job.list("failed")).filter(({ isReplaced }) => isReplaced)).toHaveLength(2);
    });

    test("an update leaves the nodes that it has not reached outdated", async () => {
      const Update = { MaxParallel: 1, MinHealthyTime: 120e9, HealthCheck: "task_states" };
      const job = await systemJob("contract-system-update");
      const outdated = async () => (await job.list("live")).map((each) => each.isOutdated).sort();
      await job.register({ group: NO_DEPLOYMENT });
      await job.has(2, "live");
      expect(await outdated()).toEqual([false, false]);
      await job.register({ image: "new", group: { Update } });
      await until(async () => (await outdated()).includes(false));
      expect(await outdated()).toEqual([false, true]);
      expect(await job.updates()).toMatchObject([
        { nodePool: "default", outdated: [{ eligible: true }], current: [{}], isHalted: false },
      ]);
      // The first one has no verdict yet.
      await job.evaluate();
      await settle();
      expect(await outdated()).toEqual([false, true]);
    });

    test("an update stops the job on a cordoned node, which gets it back when it is eligible", async () => {
      const Update = { MaxParallel: 1, MinHealthyTime: 120e9, HealthCheck: "task_states" };
      const job = await systemJob("contract-system-cordon");
      const [first, second] = cluster().nodes;
      const nodes = async () => (await job.list("live")).map(({ nodeId }) => nodeId);
      await job.register({ group: NO_DEPLOYMENT });
      await job.has(2, "live");
      await nomad().setEligibility(second.id, false);
      await job.register({ image: "new", group: { Update } });
      await job.has(1, "live");
      await settle();
      expect(await nodes()).toEqual([first.id]);
      await nomad().setEligibility(second.id, true);
      await job.has(2, "live");
    });

    test.each([
      ["healthy", undefined],
      ["broken", "driver"],
    ])("an update to a %s version reaches the second node by itself", async (name, fault) => {
      const Update = { MaxParallel: 1, MinHealthyTime: 1e9, HealthCheck: "task_states" };
      const job = await systemJob(`contract-system-${name}`);
      await job.register({ group: NO_DEPLOYMENT });
      await job.has(2, "live");
      await job.register({ image: "new", fault, group: { Update } });
      await until(async () => (await job.list("live")).every((each) => !each.isOutdated));
      await job.has(fault ? 0 : 2, "live");
      expect((await job.list("failed")).length > 0).toBe(Boolean(fault));
    });
  });
}
