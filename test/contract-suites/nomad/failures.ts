import { afterEach, describe, expect, test } from "vitest";
import type { Cluster } from "./clusters.ts";
import { jobsIn, type TestJob } from "./jobs.ts";

const NO_DEPLOYMENT = { Update: { MaxParallel: 0 } };
const RestartPolicy = { Attempts: 1, Delay: 1e9, Interval: 600e9, Mode: "fail" };
const ReschedulePolicy = {
  Delay: 5e9,
  MaxDelay: 60e9,
  DelayFunction: "exponential",
  Unlimited: true,
};

/** How tasks fail, and what Nomad does about it. */
export function failuresContract(cluster: () => Cluster): void {
  const { nomad, until, jobOf, tidy } = jobsIn(cluster);

  async function run(job: TestJob) {
    const { ref, register } = jobOf(job);
    await register();
    const outcomes = async () =>
      (await nomad().outcomesOf([ref])).sort((a, b) => +a.createdAt - +b.createdAt);
    const failed = async (count: number) => {
      const read = async () =>
        (await outcomes()).filter(({ failure, state }) => failure && state === "ended");
      await until(async () => (await read()).length >= count);
      return read();
    };
    return { outcomes, failed };
  }

  describe("tasks that fail", () => {
    afterEach(tidy);

    test.each(["setup", "driver", "crash"] as const)("a failure of the kind %s", async (fault) => {
      const job = await run({
        id: `contract-${fault}`,
        fault,
        group: { ...NO_DEPLOYMENT, RestartPolicy },
      });
      const [first] = await job.failed(1);
      expect(first.failure.kind, first.failure.message).toBe(fault);
      expect(first.startedAt !== undefined).toBe(fault === "crash");
      // Nomad changes a failed allocation again when it plans the replacement.
      const changedAt = expect.toSatisfy((at) => at >= first.changedAt);
      expect(await nomad().outcomesOn([first.nodeId])).toContainEqual({ ...first, changedAt });
      for (const { id } of cluster().nodes) expect((await nomad().node(id)).status).toBe("ready");
    });

    test("a service is rescheduled to another node, with a delay that doubles", async () => {
      const group = { ...NO_DEPLOYMENT, ReschedulePolicy };
      const job = await run({ id: "contract-rescheduled", fault: "driver", group });
      const [first, second, third] = await job.failed(3);
      // Nomad reschedules up to a second early.
      expect(second.createdAt - first.failure.at).toBeGreaterThan(3_900);
      expect(third.createdAt - second.failure.at).toBeGreaterThan(8_900);
      expect(second.nodeId).not.toBe(first.nodeId);
    });

    test("a batch job is rescheduled once", async () => {
      const job = await run({ id: "contract-batch-fails", type: "batch", fault: "driver" });
      await job.failed(2);
      const end = +cluster().now() + 7_000;
      await until(async () => +cluster().now() >= end);
      expect(await job.outcomes()).toHaveLength(2);
    });

    test("a system job gets a verdict without a deployment", async () => {
      const job = await run({
        id: "contract-system-verdict",
        type: "system",
        group: NO_DEPLOYMENT,
      });
      const healthy = async () => (await job.outcomes()).filter((each) => each.healthy);
      await until(async () => (await healthy()).length === 2);
      expect(await healthy()).toMatchObject(Array(2).fill({ state: "live", failure: undefined }));
    });
  });
}
