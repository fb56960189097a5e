import { afterEach, describe, expect, test } from "vitest";
import { readJobAllocations } from "../../../core/clients/nomad/job-details.ts";
import { taskPhaseOf } from "../../../core/clients/nomad/task-phase.ts";
import { WithTasks } from "../../../core/clients/nomad/task-states.ts";
import { type Cluster, operator } from "./clusters.ts";
import { jobsIn, type TestJob } from "./jobs.ts";

const helper = (Name: string, Lifecycle: object, seconds: number) => ({
  ...{ Name, Lifecycle, Driver: "raw_exec" },
  Config: { command: "/bin/sleep", args: [`${seconds}`] },
  Resources: { CPU: 20, MemoryMB: 20 },
  LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1 },
});
const SIDECAR = helper("sidecar", { Hook: "prestart", Sidecar: true }, 600);
const POSTSTOP = helper("poststop", { Hook: "poststop" }, 0);

const DEADLINE = { MaxParallel: 1, MinHealthyTime: 1e9, HealthyDeadline: 6e9 };

/** What an allocation's status, task states and events show, and when they don't. */
export function taskStatesContract(cluster: () => Cluster): void {
  const { nomad, until, get, jobOf, tidy } = jobsIn(cluster);

  async function run(job: TestJob) {
    const { ref, register } = jobOf(job);
    await register();
    const list = async () =>
      (await get("/v1/allocations?resources=true")).filter(({ JobID }) => JobID === job.id);
    return {
      ref,
      stop: () => operator(cluster(), "DELETE", `/v1/job/${job.id}`),
      outcome: async () => (await nomad().outcomesOf([ref]))[0],
      /** Waits until an allocation of the job is as described. @returns it as Nomad lists it. */
      async once(holds) {
        let body: ReturnType<typeof JSON.parse>;
        await until(async () => {
          body = (await list()).find(holds);
          return body !== undefined;
        });
        return body;
      },
    };
  }

  const isHealthy = ({ DeploymentStatus }) => DeploymentStatus?.Healthy === true;
  const isUnhealthy = ({ DeploymentStatus }) => DeploymentStatus?.Healthy === false;
  const eventsOf = ({ TaskStates }) => TaskStates.t.Events.map(({ Type }) => Type);
  const phaseOf = (body) => taskPhaseOf(WithTasks.parse(body));

  describe("the states of tasks", () => {
    afterEach(tidy);

    test("ten signals push a task's start out of its events, but not out of its state", async () => {
      const job = await run({ id: "contract-signals" });
      const { ID } = await job.once(isHealthy);
      const { startedAt } = await job.outcome();
      const path = `/v1/client/allocation/${ID}/signal`;
      for (let count = 0; count < 10; count++)
        await operator(cluster(), "POST", path, { Signal: "SIGCONT" });
      await job.once((body) => !eventsOf(body).includes("Started"));
      expect(startedAt).toBeInstanceOf(Date);
      expect(await job.outcome()).toMatchObject({ startedAt });
      const http = { read: async ({ path }, schema) => ({ value: schema.parse(await get(path)) }) };
      expect(await readJobAllocations(http, job.ref)).toMatchObject([{ tasks: ["t"] }]);
    });

    test("an allocation is running beside its sidecar while the main task awaits its restart", async () => {
      const RestartPolicy = { Attempts: 1, Delay: 120e9, Interval: 600e9, Mode: "fail" };
      const group = { RestartPolicy };
      const job = await run({
        id: "contract-sidecar",
        fault: "crash",
        group,
        moreTasks: [SIDECAR],
      });
      const body = await job.once(
        (each) => each.TaskStates?.t && eventsOf(each).includes("Restarting"),
      );
      expect([body.ClientStatus, phaseOf(body)]).toEqual(["running", "waiting"]);
    });

    test("an allocation is running while only its prestart task runs", async () => {
      const job = await run({ id: "contract-prestart", neverHealthy: true });
      expect(phaseOf(await job.once(({ ClientStatus }) => ClientStatus === "running"))).toBe(
        "waiting",
      );
    });

    test("a poststop task is pending while the main task runs", async () => {
      const job = await run({ id: "contract-poststop", moreTasks: [POSTSTOP] });
      const body = await job.once(isHealthy);
      expect(body.TaskStates).toMatchObject({
        t: { State: "running" },
        poststop: { State: "pending" },
      });
      expect(phaseOf(body)).toBeUndefined();
    });

    test("a missed healthy deadline has a time, but an event only during a deployment", async () => {
      const settings = { update: DEADLINE, group: { Migrate: DEADLINE } };
      const job = await run({ id: "contract-deadline", fault: "template", ...settings });
      const first = await job.once(
        (each) => isUnhealthy(each) && eventsOf(each).includes("Alloc Unhealthy"),
      );

      const { ID } = await get("/v1/job/contract-deadline/deployment");
      await operator(cluster(), "POST", `/v1/deployment/fail/${ID}`, { DeploymentID: ID });
      await nomad().stopAllocation(job.ref, first.ID);
      const moved = await job.once((each) => each.ID !== first.ID && isUnhealthy(each));
      expect(eventsOf(moved)).not.toContain("Alloc Unhealthy");
      const judgedAt = Date.parse(moved.DeploymentStatus.Timestamp) * 1e6;
      expect(judgedAt).toBeGreaterThan(moved.CreateTime + 5e9);
      expect((await job.outcome()).startedAt).toBeUndefined();
    });

    test.each([
      ["a task's own", { task: { ShutdownDelay: 15e9 } }, "pending"],
      ["a group's", { shutdownDelaySeconds: 15 }, "running"],
    ])(
      "during %s shutdown_delay the tasks run, whatever Nomad calls that",
      async (_, delay, status) => {
        const job = await run({ id: `contract-stopping-${status}`, ...delay });
        const { ID, NodeID } = await job.once(isHealthy);
        await job.stop();
        await job.once((each) => each.DesiredStatus === "stop" && each.ClientStatus === status);
        const [outcome, onNode] = await Promise.all([job.outcome(), nomad().allocations(NodeID)]);
        expect(outcome).not.toHaveProperty("isStopPending");
        expect(onNode.find(({ id }) => id === ID)).toMatchObject({ clientStatus: "running" });
      },
    );
  });
}
