// Ordinary settings of jobs that decide whether a pool grows and a node drains, on a real Nomad with a real Consul.
import { afterAll, beforeAll, expect, it } from "vitest";
import { consulOperator } from "../../contract-suites/consul/cluster.ts";
import { type RealConsul, startRealConsul } from "../../contract-suites/consul/real-consul.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { until } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";
import { Pools } from "../world/pools.ts";
import { Workload } from "../world/workload.ts";

let consul: RealConsul;
let pools: Pools;

beforeAll(async () => {
  consul = await startRealConsul({ bin: program("consul") });
  const inputs = {
    signal: { nodes: 1, capacity: { shrinkAfterSeconds: 10 } },
    delay: { nodes: 2 },
    port: { nodes: 2 },
    nomad: { nodes: 3 },
    consul: { nodes: 3 },
  };
  pools = await Pools.start(inputs, undefined, consul);
});

afterAll(async () => {
  await pools?.stop();
  await consul?.stop();
});

it.concurrent("a pool that has shrunk to zero grows for a job with a kill_signal", () =>
  pools.use("signal", async () => {
    await until(async () => pools.instancesOf("signal").length === 0);
    const task = { KillSignal: "SIGTERM" };
    const { Job } = jobBody({ id: "database", count: 2, memoryMb: 3_000, task });
    const job = await Workload.submitParsed(pools.nomad, "signal", Job);
    await until(async () => (await job.running()).length === 2);
    expect(await job.hosts()).toEqual(pools.instancesOf("signal").sort());
  }));

it.concurrent("a replica with a port in its task's resources is not stopped if it fits nowhere", () =>
  pools.use("port", async (instances) => {
    const Networks = [{ ReservedPorts: [{ Label: "http", Value: 19_997 }] }];
    const task = { Resources: { CPU: 20, MemoryMB: 20, Networks } };
    const { Job } = jobBody({ id: "proxy", count: 2, task });
    const job = await Workload.submitParsed(pools.nomad, "port", Job);
    await job.settled();

    await pools.expectBlocked(instances[0], /port 19997 is taken/);

    expect((await job.allocations()).map((each) => each.DesiredStatus)).toEqual(["run", "run"]);
  }));

it.concurrent("a scale-in waits for a task that stops in 300 s after its own shutdown_delay", () =>
  pools.use(
    "delay",
    async () => {
      const slow = { stopTakesSeconds: 300, killTimeoutSeconds: 400, task: { ShutdownDelay: 5e9 } };
      const { Job } = jobBody({ id: "worker", update: { ProgressDeadline: 600e9 }, ...slow });
      const job = await Workload.submitParsed(pools.nomad, "delay", Job);
      await job.settled();
      const [{ ID, NodeName }] = await job.running();

      expect(await pools.scaleIn(NodeName)).toBeGreaterThan(305);

      const { TaskStates } = (await job.allocations()).find((each) => each.ID === ID);
      const exit = TaskStates.t.Events.find(({ Type }) => Type === "Terminated");
      expect(exit.Details.exit_code).toBe("0");
      expect(await pools.history(NodeName)).toContain("has stopped: complete");
    },
    () => ({ max_kill_timeout: "10m" }),
  ));

/** The names of the allocation's failing checks, as their provider reports them. */
const FAILING_CHECKS = {
  async nomad(id: string) {
    const path = `/v1/client/allocation/${id}/checks?namespace=nomad`;
    const all = Object.values(await operator(pools.nomad, "GET", path));
    return all.filter(({ Status }) => Status !== "success").map(({ Check }) => Check);
  },
  async consul(id: string) {
    const all = await consulOperator(consul, "GET", "/v1/health/state/critical");
    return all.filter(({ ServiceID }) => ServiceID.includes(id)).map(({ Name }) => Name);
  },
};

it.for(["nomad", "consul"] as const)(
  "with checks in %s, a leader's node is drained beside its standby",
  (provider) =>
    pools.use(provider, async () => {
      const variables = `provider = "${provider}"`;
      const job = await Workload.run(pools.nomad, provider, "leader-and-standby", variables);
      const [leader, standby] = (await job.running()).sort((a, b) => a.Name.localeCompare(b.Name));
      await expect.poll(() => FAILING_CHECKS[provider](standby.ID)).toEqual(["leads"]);

      const drain = pools.ask("Drain Nodes", { nodes: [leader.NodeName] });
      expect(await pools.ended(drain)).toMatchObject({ outcome: "done" });

      const hosts = await job.hosts();
      expect(hosts).toHaveLength(2);
      expect(hosts).not.toContain(leader.NodeName);
    }),
);
