import { afterEach, describe, expect, test } from "vitest";
import { createRollNomad } from "../../../lambdas/run-runbook/clients/nomad.ts";
import type { Cluster } from "./clusters.ts";
import { jobsIn, MIGRATING, NO_DEADLINE } from "./jobs.ts";

/** How Nomad rolls out a new version of a job, and what a roll's cordon does to placements. */
export function rollingContract(cluster: () => Cluster): void {
  const { nomad, until, get, jobOf, tidy } = jobsIn(cluster);
  const ids = (copies) => copies.map(({ id }) => id).sort();

  describe("updates and cordons", () => {
    afterEach(tidy);

    test("an update replaces one replica at a time, and keeps the allocation names", async () => {
      const job = jobOf({ id: "contract-rolling", count: 2 });
      await job.runOnFirst();
      const before = await job.copies();
      // Long enough to be seen on a machine that stalls.
      await job.register({ image: "2", update: { MinHealthyTime: 6e9 } });
      const seen = new Set<string>();
      await until(async () => {
        const copies = await job.copies();
        const old = copies.filter(({ id }) => ids(before).includes(id));
        const healthy = copies.filter((each) => each.deploymentHealth);
        expect(copies.filter(({ isCanary }) => isCanary)).toEqual([]);
        seen.add(`${old.length} old, ${healthy.length} healthy`);
        return old.length === 0 && healthy.length === 2;
      });
      expect([...seen]).toEqual(expect.arrayContaining(["1 old, 1 healthy", "0 old, 1 healthy"]));
      expect([...seen].filter((each) => each.endsWith("0 healthy"))).toEqual([]);
      const names = (copies) => copies.map(({ name }) => name).sort();
      expect(names(await job.copies())).toEqual(names(before));
      await job.deployed(1);
    });

    test("an update begins with the lowest index, also if that replica is the youngest", async () => {
      const job = jobOf({ id: "contract-lowest-index", count: 2 });
      await job.runOnFirst();
      const [first, second] = (await job.copies()).sort((a, b) => a.name.localeCompare(b.name));
      await nomad().stopAllocation(job.ref, first.id);
      await until(
        async () => (await job.copies()).filter(({ id }) => id !== first.id).length === 2,
      );
      await job.register({ image: "2", update: { MinHealthyTime: 6e9 } });
      await until(async () => (await job.copies()).some(({ version }) => version === 1));
      const old = (await job.copies()).filter(({ version }) => version === 0);
      expect(ids(old)).toEqual([second.id]);
    });

    test("an update whose first replica is unhealthy fails, and keeps the other old replica", async () => {
      const job = jobOf({ id: "contract-bad-update", count: 2 });
      await job.runOnFirst();
      const before = await job.copies();
      const update = { HealthyDeadline: 2e9, ProgressDeadline: 5e9 };
      await job.register({ image: "2", neverHealthy: true, update });
      await job.deployed(1, "failed");
      const healthy = (await job.copies()).filter((each) => each.deploymentHealth);
      expect(healthy).toHaveLength(1);
      expect(before).toContainEqual(healthy[0]);
    });

    test("a failed deployment replaces no allocation, until scaling to the same count begins another", async () => {
      const id = "contract-stays-down";
      const job = jobOf({
        id,
        fault: "driver",
        killTimeoutSeconds: 1,
        update: { HealthyDeadline: 2e9, ProgressDeadline: 3e9 },
        group: {
          RestartPolicy: { Attempts: 0, Mode: "fail" },
          ReschedulePolicy: { Delay: 5e9, DelayFunction: "constant", Unlimited: true },
        },
      });
      await job.register();
      await job.deployed(0, "failed");
      const failedAt = +cluster().now();
      await until(async () => cluster().now() - failedAt > 7_000);
      expect(await get(`/v1/job/${id}/allocations`)).toMatchObject([{ ClientStatus: "failed" }]);
      const failed = await get(
        `/v1/deployments?filter=${encodeURIComponent('Status == "failed"')}`,
      );
      expect(failed).toContainEqual(expect.objectContaining({ JobID: id, JobVersion: 0 }));

      const { index } = await nomad().job(job.ref);
      await nomad().scale(job.ref, { group: "g", count: 1, index, drainId: "a-drain" });
      await until(async () => (await get(`/v1/job/${id}/allocations`)).length > 1);
      const [scaled, [last]] = await Promise.all([nomad().job(job.ref), nomad().scalings(job.ref)]);
      expect([scaled.version, last.index > scaled.index]).toEqual([1, true]);
    });

    test("a promoted canary becomes an ordinary replica, and the update continues", async () => {
      const job = jobOf({ id: "contract-promoted", count: 2, update: { Canary: 1 } });
      await job.runOnFirst();
      const before = await job.copies();
      await job.register({ image: "2" });
      const healthyCanary = async () =>
        (await job.copies()).find((each) => each.isCanary && each.deploymentHealth);
      await until(async () => (await healthyCanary()) !== undefined);
      const canary = await healthyCanary();
      expect(await job.copies()).toEqual(expect.arrayContaining(before));
      expect(before.map(({ name }) => name)).toContain(canary?.name);

      await cluster().promote(job.ref.jobId);
      await job.deployed(1);
      const after = await job.copies();
      expect(after).toMatchObject(Array(2).fill({ isCanary: false, deploymentHealth: true }));
      expect(ids(after)).toContain(canary?.id);
      expect((await job.stopped()).map(({ ID }) => ID).sort()).toEqual(ids(before));
    });

    test.each([
      ["before the drain lets the disk move", true],
      ["once the successor is blocked places it without its disk", false],
    ])("a cordon keeps a node's work; lifting it %s", async (_name, isInTime) => {
      const token = await cluster().createToken("drover");
      const roll = createRollNomad({ address: cluster().address, token: async () => token });
      const job = jobOf({ id: `contract-cordon-${isInTime}`, group: MIGRATING });
      const isBlocked = async () =>
        (await roll.blocked()).some(({ jobId }) => jobId === job.ref.jobId);
      await job.runOnFirst();
      const before = await job.copies();
      const [from, to] = cluster().nodes;
      for (const { id } of cluster().nodes) await roll.setEligibility(id, false);
      expect(await roll.node(to.id)).toMatchObject({ eligible: false, drain: null });
      expect([await job.copies(), await isBlocked()]).toEqual([before, false]);

      if (isInTime) await roll.setEligibility(to.id, true);
      await nomad().drain(from.id, NO_DEADLINE);
      if (!isInTime) {
        await until(isBlocked);
        expect(await nomad().blockedJobs("default")).toContain(`default/${job.ref.jobId}`);
        expect(await nomad().blockedJobs("other")).toEqual([]);
        await roll.setEligibility(to.id, true);
      }
      await until(async () => (await job.copies())[0]?.nodeId === to.id && !(await isBlocked()));
      const [successor] = await job.copies();
      expect(await job.stopped()).toMatchObject([
        { NextAllocation: isInTime ? successor?.id : "" },
      ]);
    });
  });
}
