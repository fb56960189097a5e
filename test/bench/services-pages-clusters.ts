// The clusters of `services-pages`. The job `web` has 20 allocations, and a tenth of the jobs are batch jobs.
import { join } from "node:path";
import { VirtualClock } from "../../local/clock.ts";
import { operator, startOwnCluster } from "../contract-suites/nomad/clusters.ts";
import { jobBody, type TestJob } from "../contract-suites/nomad/jobs.ts";
import { program, setup, versionOf } from "../e2e/machinery/programs.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { instanceIds } from "../helpers/console.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { until } from "../helpers/wait.ts";

const DROVER_CONFIG_FILE = join(REPOSITORY, "examples/small.yaml");

interface Cluster extends AsyncDisposable {
  readonly nomad: string;
  /** For `drover console`. */
  readonly environment: NodeJS.ProcessEnv;
}

const isBatch = (n: number): boolean => n % 10 === 1;

/** Each job has an allocation. */
export async function startModel(jobs: number): Promise<Cluster> {
  const clock = new VirtualClock(new Date());
  const world = await startCliWorld({}, clock);
  const { nomad } = world.cluster;
  world.cluster.addGroup({ name: "small-default", instances: instanceIds("pages", 20) });
  const small = { cpu: 10, memoryMb: 10, disk: { sizeMb: 10 } };
  nomad.registerJob({ ...small, id: "web", count: 20, check: true, logs: { stdout: ["ready"] } });
  for (let n = 1; n < jobs; n++)
    nomad.registerJob({ ...small, id: `job-${n}`, type: isBatch(n) ? "batch" : "service" });
  await clock.advance(60);
  return {
    nomad: "model",
    environment: { ...world.environment, DROVER_CONFIG_FILE, NOMAD_TOKEN: nomad.managementToken },
    [Symbol.asyncDispose]: () => world.stop(),
  };
}

/** The batch jobs have run, and one in 20 has failed. One machine can't run the other services, so they have no replicas. */
export async function startReal(jobs: number): Promise<Cluster> {
  await setup();
  const [world, nomad] = await Promise.all([startCliWorld(), startOwnCluster(program("nomad"))]);
  const submit = (job: TestJob, script: string) => {
    const task = { Config: { command: "/bin/sh", args: ["-c", script] } };
    return operator(nomad, "POST", "/v1/jobs", jobBody({ ...job, task }));
  };
  const statusOf = async (id: string) => (await operator(nomad, "GET", `/v1/job/${id}`)).Status;
  await submit({ id: "web", count: 20 }, "echo ready; exec sleep 3600");
  const group = { ReschedulePolicy: { Attempts: 0, Unlimited: false } };
  for (let n = 1; n < jobs; n++) {
    const [id, fails] = [`job-${n}`, n % 200 === 1];
    await submit(
      isBatch(n) ? { id, type: "batch", fails, group } : { id, count: 0 },
      `exit ${+fails}`,
    );
    if (isBatch(n)) await until(async () => (await statusOf(id)) === "dead");
  }
  return {
    nomad: versionOf("nomad"),
    environment: {
      ...world.environment,
      DROVER_CONFIG_FILE,
      NOMAD_ADDR: nomad.address,
      NOMAD_TOKEN: nomad.managementToken,
    },
    async [Symbol.asyncDispose]() {
      await Promise.all([nomad.stop(), world.stop()]);
    },
  };
}
