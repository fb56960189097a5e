import { afterEach, describe, expect, test } from "vitest";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import { type Cluster, operator } from "./clusters.ts";
import { rowIn } from "./deployments.ts";
import { jobsIn } from "./jobs.ts";

const RestartPolicy = { Attempts: 0, Mode: "fail" };
const OFF = { Attempts: 0, Unlimited: false };
const IN_AN_HOUR = { Unlimited: true, Delay: 3_600e9, DelayFunction: "constant" };

/** Which request replaces a failed allocation. Drover's advice depends on it. */
export function repairsContract(cluster: () => Cluster): void {
  const { until, get, jobOf, tidy, closeAfterTest } = jobsIn(cluster);

  async function failed(id: string, ReschedulePolicy: object) {
    const group = { RestartPolicy, ReschedulePolicy };
    const job = jobOf({ id, runsSeconds: 8, fails: true, group });
    const allocations = () => get(`/v1/job/${id}/allocations`);
    const post = (path: string, body: object) =>
      operator(cluster(), "POST", `/v1/job/${id}/${path}`, body);
    await job.register();
    await job.deployed(0);
    await until(async () => (await allocations())[0].ClientStatus === "failed");
    return {
      ref: job.ref,
      allocations,
      command: (await rowIn(cluster(), id)).repair.command,
      force: () => post("evaluate", { JobID: id, EvalOptions: { ForceReschedule: true } }),
      scale: () => post("scale", { Count: 1, Target: { Group: "g" } }),
      changeMeta: () => job.register({ group: { ...group, Meta: { resubmitted_at: "now" } } }),
    };
  }

  async function sweepWith(kind: "retrying" | "everywhere") {
    const token = await cluster().createToken(kind);
    const client = createSweepNomadClient({ address: cluster().address, token: async () => token });
    closeAfterTest(client);
    return client;
  }

  describe("an allocation that fails after its deployment", () => {
    afterEach(tidy);

    test("is replaced before its delay ends by a forced reschedule", async () => {
      const job = await failed("contract-delayed", IN_AN_HOUR);
      expect(job.command).toContain("-force-reschedule");
      await job.force();
      await until(async () => (await job.allocations()).length === 2);
    });

    test("is listed for the sweep, which may force its reschedule only with evaluate-job", async () => {
      const { ref, allocations } = await failed("contract-retried", IN_AN_HOUR);
      const [retrying, reading] = [await sweepWith("retrying"), await sweepWith("everywhere")];
      expect(await retrying.evaluateJob()).toEqual({ lacksEvaluateJob: false });
      const [{ createdAt, failedAt, ...failure }] = await retrying.unreplacedFailures(ref);
      expect(failure).toEqual({ group: "g", isForced: false });
      expect(+failedAt - +createdAt).toBeGreaterThanOrEqual(8_000);
      expect(await reading.forceReschedule(ref)).toBe(false);

      const setEligibility = (eligible: boolean) =>
        Promise.all(cluster().nodes.map(({ id }) => retrying.setEligibility(id, eligible)));
      await setEligibility(false);
      expect(await retrying.forceReschedule(ref)).toBe(true);
      expect(await retrying.unreplacedFailures(ref)).toMatchObject([{ isForced: true }]);
      await setEligibility(true);
      await until(async () => (await allocations()).length === 2);
      expect(await retrying.unreplacedFailures(ref)).not.toContainEqual(
        expect.objectContaining({ createdAt }),
      );
    });

    test("has Nomad's default policy only without a reschedule block", async () => {
      const nomad = await sweepWith("retrying");
      const hasDefault = async (id: string, ReschedulePolicy?: object) => {
        const job = jobOf({ id, group: { ReschedulePolicy } });
        await job.register();
        return (await nomad.job(job.ref)).groups[0].hasDefaultReschedule;
      };
      expect(await hasDefault("contract-default-policy")).toBe(true);
      expect(await hasDefault("contract-own-policy", IN_AN_HOUR)).toBeUndefined();
    });

    test("may be gone with its job when the sweep forces its reschedule", async () => {
      const nomad = await sweepWith("retrying");
      expect(await nomad.forceReschedule({ namespace: "default", jobId: "contract-gone" })).toBe(
        true,
      );
    });

    test("is replaced only by a changed job if rescheduling is off", async () => {
      const job = await failed("contract-no-reschedule", OFF);
      expect(job.command).toContain(".Meta.resubmitted_at");
      await job.force();
      await job.scale();
      const end = +cluster().now() + 3_000;
      await until(async () => +cluster().now() >= end);
      expect(await job.allocations()).toHaveLength(1);
      await job.changeMeta();
      await until(async () => (await job.allocations()).length === 2);
    });
  });
}
