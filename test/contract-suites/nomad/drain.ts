import { afterEach, describe, expect, test } from "vitest";
import { allocationsOf, type Cluster, type ContractNode, operator } from "./clusters.ts";
import { clientOf, runOn, type TestJob, tidyUp } from "./jobs.ts";

const request = (seconds: number, meta = {}, ignoreSystemJobs = false) => ({
  deadlineNanoseconds: seconds * 1e9,
  ignoreSystemJobs,
  meta,
});

export function drainContract(cluster: () => Cluster): void {
  describe("drains", () => {
    const jobs = new Set<string>();
    afterEach(async () => {
      await tidyUp(cluster(), [...jobs]);
      jobs.clear();
    });

    async function run(...list: TestJob[]) {
      for (const { id } of list) jobs.add(id);
      const [node] = cluster().nodes;
      await runOn(cluster(), node, list);
      const nomad = clientOf(cluster());
      const statusOf = async (id: string) =>
        (await allocationsOf(nomad, node, id)).at(-1)?.clientStatus;
      const isOver = async () => (await nomad.node(node.id))?.drain === null;
      return { node, nomad, statusOf, isOver };
    }

    test("say how long an allocation may take to stop", async () => {
      const job = { id: "contract-slow", killTimeoutSeconds: 9, shutdownDelaySeconds: 2 };
      const { nomad, node } = await run(job);
      const [allocation] = await allocationsOf(nomad, node, job.id);
      expect(allocation).toMatchObject({ jobType: "service", namespace: "default" });
      expect([allocation?.stopSeconds(), allocation?.stopSeconds(5)]).toEqual([11, 7]);
    });

    test("wait for service tasks, and are over while system tasks still stop", async () => {
      const { nomad, node, statusOf, isOver } = await run(
        { id: "contract-web", stopTakesSeconds: 2 },
        { id: "contract-agent", type: "system", stopTakesSeconds: 15, killTimeoutSeconds: 20 },
      );
      await nomad.drain(node.id, request(60, { drover: "a" }));
      expect(await nomad.node(node.id)).toMatchObject({
        eligible: false,
        drain: { deadlineNanoseconds: 60e9, ignoreSystemJobs: false },
        lastDrain: { status: "draining", meta: { drover: "a" } },
      });
      await cluster().until(isOver, 30);
      expect(await statusOf("contract-web")).toBe("complete");
      expect(await statusOf("contract-agent")).toBe("running");
      expect(await nomad.node(node.id)).toMatchObject({
        eligible: false,
        lastDrain: { status: "complete", meta: { drover: "a" } },
      });
      await cluster().until(async () => (await statusOf("contract-agent")) === "complete", 20);
    });

    test("are called complete at their deadline while tasks still run", async () => {
      const { nomad, node, statusOf, isOver } = await run({
        id: "contract-stubborn",
        type: "batch",
        stopTakesSeconds: 15,
        killTimeoutSeconds: 20,
      });
      await nomad.drain(node.id, request(2));
      await cluster().until(isOver, 15);
      expect((await nomad.node(node.id))?.lastDrain?.status).toBe("complete");
      expect(await statusOf("contract-stubborn")).toBe("running");
      await cluster().until(async () => (await statusOf("contract-stubborn")) === "complete", 20);
    });

    test("keep system tasks running with IgnoreSystemJobs, until a second drain replaces the Meta", async () => {
      const { nomad, node, statusOf, isOver } = await run({ id: "contract-kept", type: "system" });
      await nomad.drain(node.id, request(60, { drover: "k", first: "true" }, true));
      await cluster().until(isOver, 15);
      expect(await allocationsOf(nomad, node, "contract-kept")).toMatchObject([
        { clientStatus: "running", desiredStatus: "run" },
      ]);
      expect(await statusOf("contract-kept")).toBe("running");
      expect((await nomad.node(node.id))?.lastDrain?.meta).toEqual({ drover: "k", first: "true" });

      await nomad.drain(node.id, request(-1e-9, { drover: "k" }));
      await cluster().until(async () => (await statusOf("contract-kept")) === "complete", 20);
      expect((await nomad.node(node.id))?.lastDrain?.meta).toEqual({ drover: "k" });
    });

    test("below zero stop everything at once", async () => {
      const { nomad, node, statusOf, isOver } = await run({ id: "contract-forced", type: "batch" });
      await nomad.drain(node.id, request(-1e-9));
      await cluster().until(isOver, 15);
      await cluster().until(async () => (await statusOf("contract-forced")) === "complete", 15);
    });

    test("get a later deadline from a second request, and keep their start", async () => {
      const { nomad, node } = await run({ id: "contract-batch", type: "batch" });
      await nomad.drain(node.id, request(600));
      const before = (await nomad.node(node.id))?.drain;
      let looks = 0;
      await cluster().until(async () => looks++ > 3, 5);
      await nomad.drain(node.id, request(600));
      const after = (await nomad.node(node.id))?.drain;
      expect(after?.startedAt).toEqual(before?.startedAt);
      expect(after?.forceAt?.getTime()).toBeGreaterThan(before?.forceAt?.getTime() ?? 0);
    });

    test("can be cancelled, which makes the node eligible again", async () => {
      const { nomad, node } = await run({ id: "contract-ended", type: "batch" });
      await nomad.drain(node.id, request(600, { drover: "c" }));
      expect(await nomad.endDrain(node.id)).toBe("done");
      expect(await nomad.node(node.id)).toMatchObject({
        eligible: true,
        drain: null,
        lastDrain: { status: "canceled" },
      });
    });

    test("refuse eligibility while they run, and a misspelt request cancels them", async () => {
      const { nomad, node } = await run({ id: "contract-misspelt", type: "batch" });
      await nomad.drain(node.id, request(600, { drover: "b" }));
      await expect(nomad.setEligibility(node.id, true)).rejects.toMatchObject({ kind: "invalid" });
      const misspelt = { DrainSpecs: { Deadline: 600e9 } };
      await operator(cluster(), "POST", `/v1/node/${node.id}/drain`, misspelt);
      expect(await nomad.node(node.id)).toMatchObject({
        eligible: false,
        drain: null,
        lastDrain: { status: "canceled", meta: { drover: "b" } },
      });
    });

    test("are never over before their deadline by the end of a sysbatch task alone", async () => {
      const job = { id: "contract-sysbatch", type: "sysbatch" } as const;
      const { nomad, node, statusOf, isOver } = await run(job);
      await nomad.drain(node.id, request(14));
      await operator(cluster(), "DELETE", `/v1/job/${job.id}`);
      await cluster().until(async () => (await statusOf(job.id)) === "complete", 7);
      expect(await isOver()).toBe(false);
      await cluster().until(isOver, 15);
    });

    test("that hang are over once their strategy changes, and only then stop a CSI plugin", async () => {
      const job = { id: "contract-hangs", type: "sysbatch" } as const;
      const plugin = { id: "contract-plugin", isPlugin: true };
      const { nomad, node, statusOf, isOver } = await run(job, plugin);
      await nomad.drain(node.id, request(0));
      await operator(cluster(), "DELETE", `/v1/job/${job.id}`);
      await cluster().until(async () => (await statusOf(job.id)) === "complete", 30);

      await nomad.drain(node.id, request(0, { drover: "again" }));
      let looks = 0;
      await cluster().until(async () => looks++ > 12, 10);
      expect(await isOver()).toBe(false);
      expect(await allocationsOf(nomad, node, plugin.id)).toMatchObject([
        { jobType: "service", isPlugin: true, isMigrating: false, clientStatus: "running" },
      ]);

      await nomad.drain(node.id, request(3_600));
      await cluster().until(isOver, 15);
      await cluster().until(async () => (await statusOf(plugin.id)) === "complete", 30);
    });

    test("wait until a service's replacement is healthy before the next one goes", async () => {
      // Long enough to be seen on a machine that stalls.
      const group = {
        Migrate: { MaxParallel: 1, HealthCheck: "task_states", MinHealthyTime: 8e9 },
      };
      const { nomad, node } = await run({ id: "contract-paced", count: 2, group });
      const running = async () => {
        const all = await allocationsOf(nomad, node, "contract-paced");
        return all.filter(({ clientStatus }) => clientStatus === "running").length;
      };
      await cluster().until(async () => (await running()) === 2, 20);
      // The group counts only allocations whose health is known.
      let looks = 0;
      await cluster().until(async () => looks++ > 12, 10);
      await nomad.drain(node.id, request(120));
      const seen = new Set<number>();
      await cluster().until(async () => {
        seen.add(await running());
        return (await running()) === 0;
      }, 60);
      expect([...seen]).toContain(1);
    });
  });
}

const STOPPING = "contract-stopping";
const JOB = "contract-lost";
const NOT_TESTED = "\n*** NOT TESTED: killing a client of a Nomad that was not started here\n";
const ONE_MINUTE_DRAIN = { deadlineNanoseconds: 60e9, ignoreSystemJobs: false, meta: {} };

/** The last of the suite: the clients do not come back. */
export function lossContract(cluster: () => Cluster): void {
  describe("lost nodes", () => {
    const jobs = new Set<string>();
    afterEach(async () => {
      await tidyUp(cluster(), [...jobs]);
      jobs.clear();
    });

    const statusesOf = async (node: ContractNode, id: string) =>
      (await allocationsOf(clientOf(cluster()), node, id)).map(
        ({ clientStatus, desiredStatus }) => `${desiredStatus} ${clientStatus}`,
      );
    const isDown = async (node: ContractNode) =>
      (await clientOf(cluster()).node(node.id))?.status === "down";
    const isDrained = async (node: ContractNode) =>
      (await clientOf(cluster()).node(node.id))?.lastDrain?.status === "complete";

    test("a purged node whose client lives registers again, without its drain", async () => {
      const nomad = clientOf(cluster());
      const [node] = cluster().nodes;
      const before = (await nomad.node(node.id))?.createIndex ?? 0;
      expect(await nomad.purge(node.id)).toBe("done");
      // It can be back before the next call: the purge itself shows in the higher index only.
      await cluster().until(async () => {
        const again = await nomad.node(node.id);
        return again?.status === "ready" && again.createIndex > before;
      }, 40);
      // Whether it is eligible goes by what the client heard at its last heartbeat.
      expect(await nomad.node(node.id)).toMatchObject({ drain: null, lastDrain: null });
    });

    test("a client killed while its task stops: lost, and only then replaced elsewhere", async () => {
      const { killClient } = cluster();
      if (!killClient) return console.warn(NOT_TESTED);
      const nomad = clientOf(cluster());
      const [other, node] = cluster().nodes;
      await nomad.setEligibility(other.id, true);
      jobs.add(STOPPING);
      const job = { id: STOPPING, stopTakesSeconds: 29, killTimeoutSeconds: 30 };
      await runOn(cluster(), node, [job]);
      await nomad.drain(node.id, ONE_MINUTE_DRAIN);
      await cluster().until(async () => (await statusesOf(other, STOPPING)).length > 0, 10);
      await killClient(1);
      // Its stats show this long before its heartbeats do.
      expect(await nomad.disk(node.id)).toBeUndefined();
      expect(await statusesOf(node, STOPPING)).toEqual(["stop running"]);
      expect(await statusesOf(other, STOPPING)).toEqual(["run pending"]);
      await cluster().until(async () => {
        // It waits for the end of the one before.
        const [waiting] = await statusesOf(other, STOPPING);
        if (!(await isDown(node))) expect(waiting).toBe("run pending");
        return await isDown(node);
      }, 60);
      await cluster().until(async () => (await statusesOf(node, STOPPING))[0] === "stop lost", 10);
      await cluster().until(
        async () => (await statusesOf(other, STOPPING))[0] === "run running",
        10,
      );
      await cluster().until(() => isDrained(node), 10);
      expect(await nomad.purge(node.id)).toBe("done");
    });

    test("a killed client: disconnected while a job allows that, and no drain moves it; then down, drained at once, purged", async () => {
      const { killClient } = cluster();
      if (!killClient) return console.warn(NOT_TESTED);
      const nomad = clientOf(cluster());
      const [node] = cluster().nodes;
      await nomad.setEligibility(node.id, true);
      jobs.add(JOB);
      await runOn(cluster(), node, [{ id: JOB, lostAfterSeconds: 40 }]);
      await killClient(0);
      const status = async () => (await nomad.node(node.id))?.status;
      await cluster().until(async () => (await status()) === "disconnected", 60);
      await nomad.drain(node.id, { ...ONE_MINUTE_DRAIN, deadlineNanoseconds: -1 });
      await cluster().until(() => isDrained(node), 10);
      expect(await statusesOf(node, JOB)).toEqual(["run unknown"]);
      expect(await status()).toBe("disconnected");
      await cluster().until(() => isDown(node), 90);
      const down = await nomad.node(node.id);
      await cluster().until(async () => (await statusesOf(node, JOB))[0] === "stop lost", 10);
      // Nobody registers it again, so its time is that of its going down.
      expect((await nomad.node(node.id))?.statusSince).toEqual(down?.statusSince);
      await nomad.drain(node.id, ONE_MINUTE_DRAIN);
      await cluster().until(() => isDrained(node), 2);
      expect(await nomad.purge(node.id)).toBe("done");
      expect(await nomad.node(node.id)).toBeUndefined();
      expect(await statusesOf(node, JOB)).toEqual(["stop lost"]);
    });
  });
}
