import { afterEach, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { createServiceAllocations } from "../../../core/clients/nomad/allocations.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { createServicesReader } from "../../../core/clients/nomad/services.ts";
import type { Replica } from "../../../core/cluster/ports/workloads.ts";
import { type Cluster, operator } from "./clusters.ts";
import { clientOf, jobBody, jobsIn, MIGRATING, NO_DEADLINE } from "./jobs.ts";

const STATIC_PORT = { Networks: [{ ReservedPorts: [{ Label: "http", Value: 19_999 }] }] };
/** Nothing listens on its port. */
const CHECKED = {
  Networks: [{ DynamicPorts: [{ Label: "http" }] }],
  Services: [
    {
      Name: "checked",
      Provider: "nomad",
      PortLabel: "http",
      Checks: [{ Type: "tcp", Interval: 1e9, Timeout: 1e9 }],
    },
  ],
};

/** Only for a version that has to fail: on a busy machine, a healthy task can miss these deadlines. */
const FAILING_CANARY = { Canary: 1, HealthyDeadline: 3e9, ProgressDeadline: 6e9 };
const NO_RETRIES = {
  RestartPolicy: { Attempts: 0, Mode: "fail" },
  ReschedulePolicy: { Attempts: 0, Unlimited: false },
};

async function versionsOf(job: { copies(): Promise<Replica[]> }): Promise<string[]> {
  return (await job.copies())
    .map((each) => `${each.version}${each.isCanary ? " canary" : ""}`)
    .sort();
}

/** Where work is placed, when it counts as healthy, and what a drain makes of both. */
export function schedulingContract(cluster: () => Cluster): void {
  const { nomad, until, get, jobOf, tidy } = jobsIn(cluster);

  async function shareOfMemory(share: number): Promise<number> {
    const [host] = await nomad().hosts([cluster().nodes[0].id]);
    return Math.floor((host?.capacity.memory ?? Number.NaN) * share);
  }

  describe("scheduling", () => {
    afterEach(tidy);

    test("a job says what it needs, and a node what is taken of it", async () => {
      const group = {
        ...MIGRATING,
        ...STATIC_PORT,
        Meta: { drover_surge: "true" },
        Scaling: { Max: 3, Enabled: true, Policy: { cooldown: "1m" } },
        Disconnect: { LostAfter: 60e9 },
      };
      const job = jobOf({ id: "contract-needs", memoryMb: 64, group });
      await job.runOnFirst();
      const resources = { cpu: 20, memory: 64, disk: 120 };
      expect((await nomad().job(job.ref))?.groups).toMatchObject([
        {
          count: 1,
          maxCount: 3,
          isAutoscaled: true,
          hasDisconnect: true,
          maxParallel: 1,
          healthyDeadlineSeconds: 30,
          disk: "migrate",
          localData: [],
          overrides: { singleReplica: "surge" },
          resources,
          staticPorts: [19_999],
        },
      ]);
      expect(await nomad().hosts(cluster().nodes.map(({ id }) => id))).toMatchObject([
        { allocations: [{ ...job.ref, resources, ports: [19_999] }] },
        { allocations: [] },
      ]);
      const token = await cluster().createToken("everywhere");
      const { http, close } = openApi(
        NOMAD,
        { address: cluster().address, token: async () => token },
        {},
      );
      const { byNode } = await createServiceAllocations(http)().finally(close);
      const own = byNode.get(cluster().nodes[0].id).filter(({ jobId }) => jobId === job.ref.jobId);
      expect(own).toMatchObject([{ outline: { disk: "migrate" } }]);
    });

    test("a stopped allocation is replaced on an eligible node, which takes alloc-lifecycle", async () => {
      const job = jobOf({ id: "contract-stop" });
      await job.runOnFirst();
      const [[{ id }], [first, second]] = [await job.copies(), cluster().nodes];
      const reader = clientOf(cluster(), await cluster().createToken("everywhere"));
      await expect(reader.stopAllocation(job.ref, id)).rejects.toThrow("alloc-lifecycle");
      const drover = clientOf(cluster(), await cluster().createToken("drover"));
      await drover.setEligibility(first.id, false);
      expect(await drover.stopAllocation(job.ref, id)).toBe("done");
      await until(async () =>
        (await job.copies()).some((each) => each.nodeId === second.id && each.deploymentHealth),
      );
      const { version, groups } = await nomad().job(job.ref);
      expect([version, groups[0].hasDisconnect]).toEqual([0, undefined]);
    });

    test("jobs that are read together are the same as alone, and are read again only after a change", async () => {
      const jobs = ["contract-a.b", "contract-a+b", "contract-c"].map((id) => jobOf({ id }));
      const drover = clientOf(cluster(), await cluster().createToken("everywhere"));
      const together = () => Promise.all(jobs.map(({ ref }) => drover.job(ref)));
      for (const job of jobs) await job.register();
      await together();
      for (const job of jobs) await job.deployed(0);
      const before = await together();
      expect(before).toMatchObject(Array(3).fill({ version: 0, isStable: true }));
      const replicas = await Promise.all(jobs.map(({ ref }) => drover.copies(ref)));
      expect(replicas.flat()).toHaveLength(3);
      for (const [n, job] of jobs.entries()) expect(replicas[n]).toEqual(await job.copies());

      await jobs[1].register({ count: 2 });
      await operator(cluster(), "DELETE", "/v1/job/contract-c");
      const [same, changed, stopped] = await together();
      expect(same).toBe(before[0]);
      expect([changed?.groups[0]?.count, stopped]).toEqual([2, undefined]);
    });

    test("read-job is enough to list a system job that no node takes", async () => {
      const job = { id: "contract-elsewhere", type: "system" };
      const { ref } = jobOf(job);
      await operator(cluster(), "POST", "/v1/jobs", {
        Job: { ...jobBody(job).Job, Datacenters: ["edge"] },
      });
      const token = await cluster().createToken("everywhere");
      const { http, close } = openApi(NOMAD, {
        address: cluster().address,
        token: async () => token,
      });
      const { services } = await createServicesReader()(http, {
        groups: [],
        now: new Date(),
      }).finally(close);
      expect(services.find(({ jobId }) => jobId === ref.jobId)?.problems).toEqual([
        {
          code: "unplaced",
          text: expect.stringContaining("datacenter edge, and the nodes have dc1"),
        },
      ]);
    });

    test("a job says which data stays on its node", async () => {
      const group = {
        EphemeralDisk: { SizeMB: 120, Sticky: true },
        Volumes: { db: { Type: "host", Source: "db" } },
      };
      const job = jobOf({ id: "contract-local-data", group });
      await job.register();
      expect((await nomad().job(job.ref))?.groups).toMatchObject([
        { localData: ["a sticky disk without migrate", "host volume db"] },
      ]);
    });

    test.each([
      ["distinct_hosts", { Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] }],
      ["network: reserved port collision http=19999 exhausted", STATIC_PORT],
      [
        `\${meta.rack} = 7`,
        { Constraints: [{ LTarget: `\${meta.rack}`, Operand: "=", RTarget: "7" }] },
      ],
      ["missing compatible host volumes", { Volumes: { data: { Type: "host", Source: "data" } } }],
    ])("what fits nowhere is blocked: %s", async (why, group) => {
      // A node has a static port once for each of its two loopback addresses.
      const job = jobOf({ id: `contract-${why.replaceAll(/\W/g, "")}`, count: 5, group });
      await job.register();
      expect(await job.whyBlocked()).toContain(why);
      expect((await job.copies()).length).toBeLessThan(5);
      expect(await get("/v1/evaluations?namespace=*&status=blocked")).toContainEqual(
        expect.objectContaining({
          Namespace: "default",
          JobID: job.ref.jobId,
          Type: "service",
          CreateTime: expect.any(Number),
        }),
      );
      await until(async () => {
        const { Summary } = (await get(`/v1/job/${job.ref.jobId}/summary`)) as {
          Summary: Record<string, { Queued: number }>;
        };
        return Summary.g?.Queued === 5 - (await job.copies()).length;
      });
    });

    test("a drain stops one replica although no node has capacity, and the late replacement inherits no disk", async () => {
      const job = jobOf({
        id: "contract-full",
        count: 2,
        memoryMb: await shareOfMemory(0.4),
        group: MIGRATING,
      });
      await job.runOnFirst();
      const filler = jobOf({
        id: "contract-filler",
        memoryMb: await shareOfMemory(0.7),
        stopTakesSeconds: 2,
      });
      await filler.register();
      await filler.deployed(0);
      await nomad().drain(cluster().nodes[0].id, NO_DEADLINE);
      expect(await job.whyBlocked()).toBe("memory exhausted");
      await until(async () => (await job.stopped())[0]?.ClientStatus === "complete");
      const stopped = await job.stopped();
      expect(stopped).toMatchObject([
        { DesiredTransition: { Migrate: true }, TaskStates: { t: { State: "dead" } } },
      ]);

      await operator(cluster(), "DELETE", "/v1/job/contract-filler");
      await until(async () => (await job.copies()).length === 2);
      // Its room is free only when its task has ended.
      expect(await filler.stopped()).toMatchObject([{ ClientStatus: "complete" }]);
      expect(await job.stopped()).toContainEqual(
        expect.objectContaining({ ID: stopped[0]?.ID, NextAllocation: "" }),
      );
      await until(async () => (await nomad().blockedGroups(job.ref)).size === 0);
    });

    test("the replacement of an allocation with a migrating disk is linked, and pending until the old allocation has stopped", async () => {
      const job = jobOf({ id: "contract-disk", stopTakesSeconds: 3, group: MIGRATING });
      await job.runOnFirst();
      const [from, to] = cluster().nodes;
      await nomad().drain(from.id, NO_DEADLINE);
      await until(async () =>
        (await job.copies()).some((each) => each.nodeId === to.id && !each.isPending),
      );
      const [successor] = await job.copies();
      expect(await job.stopped()).toMatchObject([
        { ClientStatus: "complete", NextAllocation: successor?.id },
      ]);
      await until(async () => (await job.copies())[0]?.deploymentHealth === true);
      expect(await nomad().stoppedBeforeHealthWasSet(job.ref)).toEqual([]);
    });

    test("a drain moves on to the next replica even if the replacement is marked unhealthy", async () => {
      const job = jobOf({ id: "contract-unhealthy", count: 2, neverHealthy: true, group: CHECKED });
      await job.runOnFirst();
      await until(async () =>
        (await job.copies()).every((each) => each.deploymentHealth === false),
      );
      const [copy] = await job.copies();
      expect(await nomad().checkResult(job.ref, copy?.id ?? "")).toBe("failing");
      await nomad().drain(cluster().nodes[0].id, NO_DEADLINE);
      await until(async () => (await job.stopped()).length === 2);
      expect((await job.copies()).filter((each) => each.deploymentHealth)).toEqual([]);
    });

    test("a canary runs beside the old replica, and a drain still migrates the old replica", async () => {
      const job = jobOf({ id: "contract-canary", update: { Canary: 1 } });
      await job.runOnFirst();
      const [old] = await job.copies();
      const [from, to] = cluster().nodes;
      await nomad().setEligibility(from.id, false);
      await job.register({ image: "2" });
      await until(async () =>
        (await job.copies()).some((each) => each.isCanary && each.deploymentHealth),
      );
      expect(await job.copies()).toContainEqual(old);
      const named = (number: number) =>
        nomad().replicasNamed("default", [`contract-canary.g[${number}]`]);
      expect([(await named(0)).length, await named(1)]).toEqual([2, []]);
      await nomad().drain(from.id, NO_DEADLINE);
      await until(async () => (await job.copies()).every(({ nodeId }) => nodeId === to.id));
      expect(await versionsOf(job)).toEqual(["0", "1 canary"]);
      await job.deployed(1, "running");
    });

    test.each([
      ["awaits its promotion", {}, "running"],
      ["has failed", { fault: "driver", group: NO_RETRIES, update: FAILING_CANARY }, "failed"],
    ] as const)(
      "once its own deployment is collected, a moved replica gets the version of a canary that %s",
      async (_name, changes, status) => {
        const id = `contract-canary-${status}`;
        const job = jobOf({ id, update: { Canary: 1 } });
        await job.runOnFirst();
        const [first, second] = cluster().nodes;
        await nomad().drain(first.id, NO_DEADLINE);
        await until(async () => !(await nomad().node(first.id))?.drain);
        await until(async () => (await job.copies()).some((each) => each.deploymentHealth));
        await nomad().setEligibility(first.id, true);
        await nomad().setEligibility(second.id, false);
        await operator(cluster(), "PUT", "/v1/system/gc");
        await job.register({ image: "2", ...changes });
        await job.deployed(1, status);
        await nomad().drain(second.id, NO_DEADLINE);
        const moved = async () =>
          (await get(`/v1/job/${id}/allocations`)).filter(
            (each) => each.NodeID === first.id && each.JobVersion === 1,
          );
        await until(async () => (await moved()).length === 2);
        expect(await versionsOf(job)).not.toContain("0");
      },
    );

    test("a canary that never gets healthy ends with its deployment, and scaling starts another", async () => {
      const job = jobOf({ id: "contract-bad-canary" });
      await job.runOnFirst();
      const before = await job.copies();
      await job.register({ image: "2", neverHealthy: true, update: FAILING_CANARY });
      await job.deployed(1, "failed");
      await until(async () => (await job.stopped()).length > 0);
      expect(await job.copies()).toEqual(before);

      const { index = 0 } = (await nomad().job(job.ref)) ?? {};
      await nomad().scale(job.ref, { group: "g", count: 2, index, drainId: "a" });
      await until(async () => (await job.stopped()).length > 1);
      expect(await job.copies()).toEqual(before);
    });

    test("scaling starts a deployment: replicas stay, their health status is reset, and further scaling is refused meanwhile", async () => {
      const job = jobOf({ id: "contract-scaled", update: { MinHealthyTime: 8e9 } });
      await job.runOnFirst();
      const [original] = await job.copies();
      const drover = clientOf(cluster(), await cluster().createToken("drover"));
      const index = async () => (await drover.job(job.ref))?.index ?? 0;
      const scale = (count: number, index: number) =>
        drover.scale(job.ref, { group: "g", count, index, drainId: "a", nodeId: "n" });
      const first = await index();
      expect(await scale(2, first)).toBe("done");
      await job.deployed(1, "running");
      expect(await job.copies()).toContainEqual({
        ...original,
        version: 1,
        deploymentHealth: undefined,
      });
      expect(await scale(1, await index())).toBeUndefined();

      await job.deployed(1);
      expect(await scale(1, first)).toBeUndefined();
      expect(await scale(1, await index())).toBe("done");
      await until(async () => (await job.copies()).length === 1);
      expect(await job.copies()).toMatchObject([{ id: original?.id }]);
      const scalings = await drover.scalings(job.ref);
      expect(scalings).toMatchObject([
        { count: 1, drainId: "a", nodeId: "n" },
        { count: 2, drainId: "a", nodeId: "n" },
      ]);
      expect(scalings[0]?.index).toBeGreaterThan(await index());
    });

    test("reading a job needs read-job, and scaling it scale-job or submit-job", async () => {
      const as = async (kind: Parameters<Cluster["createToken"]>[0]) =>
        clientOf(cluster(), await cluster().createToken(kind));
      expect(await (await as("drover")).mayScale("default")).toBe(true);
      expect(await (await as("submitting")).mayScale("default")).toBe(true);
      expect(await (await as("everywhere")).mayScale("default")).toBe(false);
      const blind = await as("nowhere");
      for (const read of [blind.job, blind.copies, blind.blockedGroups, blind.scalings]) {
        await expect(read({ namespace: "default", jobId: "any" })).rejects.toMatchObject({
          kind: "denied",
        });
      }
    });
  });
}
