import { expect, it } from "vitest";
import { operator } from "../../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../../contract-suites/nomad/jobs.ts";
import { gcLimits } from "../../../contract-suites/nomad/real-nomad.ts";
import { outsideGate } from "../../../helpers/gate.ts";
import { eventually, until } from "../../../helpers/wait.ts";
import { Workload } from "../../world/workload.ts";
import { declarePools, pools } from "./cluster.ts";

/** For work that no drain can move. */
const SHORT_DRAIN = { drain: { timeoutSeconds: 60 } };

const POOLS = {
  batch: { nodes: 2, ...SHORT_DRAIN },
  volumes: { nodes: 3 },
  canary: { nodes: 2 },
  full: { nodes: 3 },
  single: { nodes: 3 },
  packed: { nodes: 2 },
  disk: { nodes: 2 },
  resubmitted: { nodes: 3 },
  reverted: { nodes: 3 },
  spot: { nodes: 2, spot: true },
  builds: { nodes: 2, spot: true },
  warned: { nodes: 3, spot: true },
  balanced: { nodes: 2 },
  collected: { nodes: 2, ...SHORT_DRAIN },
};

declarePools(POOLS);

type Run = (file: string, variables?: string) => Promise<Workload>;

/** A test in a pool of its own, beside the others. */
function inPool(
  pool: keyof typeof POOLS,
  title: string,
  test: (run: Run, instances: string[]) => Promise<void>,
  client: object = {},
) {
  const run: Run = (file, variables) => Workload.run(pools.nomad, pool, file, variables);
  const use = (instances: string[]) => test(run, instances);
  it.concurrent(`availability: ${title}`, () => pools.use(pool, use, () => client));
}

inPool(
  "batch",
  "a long batch job outlives a drain and a pause, and a scale-in says that it stopped it",
  async (run) => {
    const job = await run("long-batch");
    const [host = ""] = await job.hosts();
    const isDraining = async () => (await pools.node(host)).DrainStrategy !== null;
    const setMode = (detail: object) =>
      pools.ended(pools.ask("Set Mode", { group: "batch", ...detail }));
    const drain = pools.ask("Drain Nodes", { nodes: [host] });
    await until(isDraining);
    await setMode({ mode: "pause", for: "1h" });
    await until(async () => !(await isDraining()));
    await setMode({ mode: "act" });
    // The drain's timeout has passed by then.
    await pools.awaitLine(drain, /letting batch jobs finish first: .*long-batch/);
    const release = pools.ask("Release Nodes", { nodes: [host] });
    expect(await pools.ended(release)).toMatchObject({ outcome: "done" });
    expect(await pools.ended(drain)).toMatchObject({ outcome: "incomplete" });
    await pools.expectSchedulable(host);
    expect(await job.hosts()).toEqual([host]);

    await pools.scaleIn(host);
    expect(await pools.finished(host, "cut-short")).toMatch(/long-batch/);
  },
);

outsideGate(() =>
  inPool(
    "builds",
    "a build completes elsewhere after a Spot warning, exactly once more",
    async (_run, [first = "", second = ""]) => {
      // It outlasts the warning only on the first node.
      const script = `[ \${node.unique.name} = ${second} ] || exec sleep 3600`;
      const task = { Config: { command: "/bin/sh", args: ["-c", script] } };
      const { Job } = jobBody({ id: "build", type: "batch", task });
      const job = await pools.without(second, async () => {
        const submitted = await Workload.submitParsed(pools.nomad, "builds", Job);
        await submitted.settled();
        return submitted;
      });
      pools.stack.cluster.aws.ec2.interruptSpot(first);
      expect(await pools.finished(first, "drained")).not.toContain("batch job");
      const runs = (await job.allocations()).sort((a, b) => a.CreateIndex - b.CreateIndex);
      expect(runs).toMatchObject([
        { NodeName: first, DesiredStatus: "stop" },
        { NodeName: second, DesiredStatus: "run", ClientStatus: "complete" },
      ]);
    },
  ),
);

inPool(
  "spot",
  "a pair serves through a Spot warning, and through Replace Nodes",
  async (run, [first = "", second = ""]) => {
    const job = await pools.without(second, () => run("packed-pair"));
    const { ec2 } = pools.stack.cluster.aws;
    const seconds = await job.secondsDownWhile(async () => {
      ec2.interruptSpot(first);
      await until(async () => (await job.hosts()).join() === [second, second].join());
      await job.settled();
      // EC2 would take it after two minutes.
      ec2.terminate(first);
      await pools.finished(first, "drained");

      const replace = pools.ask("Replace Nodes", { nodes: [second] });
      expect(await pools.ended(replace)).toMatchObject({ outcome: "done" });
    });
    expect(seconds).toBe(0);
    for (const id of [first, second]) expect(pools.poweredOff.get(id)?.killed).toEqual([]);
  },
);

outsideGate(() =>
  inPool(
    "warned",
    "a Spot warning costs a single replica with a canary no request",
    async (run) => {
      const job = await run("web", "canary = 1");
      const [host = ""] = await job.hosts();
      const seconds = await job.secondsDownWhile(async () => {
        pools.stack.cluster.aws.ec2.interruptSpot(host);
        await pools.finished(host, "drained");
        await job.settled();
      });
      expect(seconds).toBe(0);
      expect(pools.poweredOff.get(host)?.killed).toEqual([]);
    },
  ),
);

inPool(
  "volumes",
  "a roll leaves replicas on a host volume that new instances lack",
  async (run, instances) => {
    const job = await run("host-volume-replicas");
    const roll = { group: "volumes", instances: "all" };
    expect(await pools.dryRun("Roll Group", roll)).toMatch(/host-volume-replicas.*volume data/);
    const { outcome, journal } = await pools.ended(pools.ask("Roll Group", roll));
    expect(outcome).not.toBe("done");
    expect(journal).toContain("host-volume-replicas");
    expect(await job.hosts()).toEqual(instances);
  },
);

inPool("canary", "a failing canary does not stand in for the only copy", async (run) => {
  const job = await run("failing-canary", "warm_up = 1");
  const [host = ""] = await job.hosts();
  await pools.without(host, async () => {
    await Workload.submit(pools.nomad, "canary", "failing-canary", "warm_up = 9999");
    await until(async () => (await job.running()).length === 2);
  });
  const drain = () => pools.expectBlocked(host, /failing-canary.* could get version 1/);
  expect(await job.secondsDownWhile(drain)).toBe(0);
});

inPool("full", "a node of a full pool keeps its work", async (run, [first = ""]) => {
  const job = await run("no-room");
  const blocker = /no-room.* has no capacity on other nodes for 2 allocations/;
  expect(await pools.dryRun("Drain Nodes", { nodes: [first] })).toMatch(blocker);
  await pools.expectBlocked(first, blocker);
  expect(await job.allocations()).toMatchObject(Array(6).fill({ ClientStatus: "running" }));
});

inPool(
  "single",
  "a single replica moves without downtime in a scale-in, and its count is restored",
  async (run) => {
    const job = await run("web");
    const [host = ""] = await job.hosts();
    const seconds = await job.secondsDownWhile(async () => {
      await pools.scaleIn(host);
      await job.settled();
    });
    expect(seconds).toBe(0);
    expect(pools.poweredOff.get(host)?.killed).toEqual([]);
    await pools.finished(host, "drained");
  },
);

inPool(
  "packed",
  "two replicas on one node move one after the other",
  async (run, [first = "", second = ""]) => {
    const job = await pools.without(second, () => run("packed-pair"));
    const seconds = await job.secondsDownWhile(async () => {
      const drain = pools.ask("Drain Nodes", { nodes: [first] });
      expect(await pools.ended(drain)).toMatchObject({ outcome: "done" });
    });
    expect(seconds).toBe(0);
    expect(await job.hosts()).toEqual([second, second]);
  },
);

inPool("disk", "a migrating disk arrives with all its files in a scale-in", async (run) => {
  const job = await run("migrating-disk");
  const [host = ""] = await job.hosts();
  await pools.scaleIn(host);
  await job.settled();
  expect(await job.filesLost()).toBe(0);
});

inPool(
  "collected",
  "a client above gc_max_allocs keeps its migrating disk, and a scale-in names its loss",
  async (run) => {
    const { Job } = jobBody({ id: "agent", type: "system" }) as { Job: object };
    await operator(pools.nomad, "POST", "/v1/jobs", { Job: { ...Job, NodePool: "collected" } });
    // With a few files only, the copy could be over before the client deletes them.
    const job = await run("migrating-disk");
    const [host = ""] = await job.hosts();
    await pools.expectBlocked(host, /runs 2 allocations, above its gc_max_allocs of 1/);
    expect(await job.hosts()).toEqual([host]);

    await pools.scaleIn(host);
    // The replacement counts its files when it starts, before Nomad judges its health.
    const lost = await eventually(() => job.filesLost());
    expect(lost).toBe(100);
    expect(await pools.finished(host, "cut-short")).toMatch(/collected\/disk/);
  },
  gcLimits({ gc_max_allocs: 1 }),
);

/** Drains the node of a single replica, and submits its job again as soon as that replica has been told to stop. */
async function submitDuringSurge(job: Workload, pool: string, variables: string) {
  const drain = pools.ask("Drain Nodes", { nodes: await job.hosts() });
  await until(async () => (await job.allocations()).some((each) => each.DesiredStatus === "stop"));
  await Workload.submit(pools.nomad, pool, "web", variables);
  return pools.ended(drain);
}

inPool(
  "resubmitted",
  "a job that is submitted during its surge is reported as down",
  async (run) => {
    // Drover sees downtime only in a pass, and on a busy machine passes can be eight seconds apart.
    const slow = "warm_up = 30";
    const job = await run("web", slow);
    const seconds = await job.secondsDownWhile(async () => {
      expect(await submitDuringSurge(job, "resubmitted", slow)).toMatchObject({
        outcome: "incomplete",
        why: expect.stringContaining("resubmitted/web"),
      });
      await job.settled();
    });
    expect(seconds).toBeGreaterThan(0);
  },
);

inPool("reverted", "an auto_revert to the count of a surge is reported", async (run) => {
  const job = await run("web", "reverts = true");
  const ended = await submitDuringSurge(job, "reverted", "reverts = true\nbroken = true");
  expect(ended).toMatchObject({
    outcome: "incomplete",
    why: expect.stringContaining("could not scale it back to 1"),
  });
  await until(async () => (await job.running()).length === 2);
});

inPool(
  "balanced",
  "behind a load balancer, a system job answers until the terminate hook, also through a released drain",
  async (_run, [first = ""]) => {
    const { autoScaling } = pools.stack.cluster.aws;
    // The health check type ELB, under which Drain Nodes leaves system jobs running.
    autoScaling.attachTargetGroup("balanced", {
      deregistrationDelaySeconds: 10,
      passesCheck: () => true,
    });
    const job = await Workload.submit(pools.nomad, "balanced", "ingress");
    await job.settled(2);
    const { ID: id } = (await job.running()).find(({ NodeName }) => NodeName === first);
    const member = autoScaling.findMember(first);

    const seconds = await job.secondsDownWhile(async () => {
      const nodes = [first];
      expect(await pools.ended(pools.ask("Drain Nodes", { nodes }))).toMatchObject({
        outcome: "done",
      });
      await pools.ended(pools.ask("Release Nodes", { nodes }));
      await pools.finished(first, "released");
      pools.ask("Replace Nodes", { nodes });
      await until(async () => member.target === "draining");
    }, id);
    expect(seconds).toBe(0);

    await pools.finished(first, "drained");
    expect(pools.poweredOff.get(first).killed).toEqual([]);
    const { TaskStates } = (await job.allocations()).find(({ ID }) => ID === id);
    expect(TaskStates.t.Events).toContainEqual(
      expect.objectContaining({ Type: "Terminated", ExitCode: 0 }),
    );
    expect(await pools.history(first)).toMatch(
      /keep running.*replace the instance.*stopped the system jobs.*completed hook/s,
    );
  },
);
