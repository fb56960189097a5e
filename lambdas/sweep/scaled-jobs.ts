import { jobName } from "../../core/cluster/job-names.ts";
import type { ModeOf } from "../../core/cluster/ports/index.ts";
import type { TaskGroup } from "../../core/cluster/ports/workloads.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { FailedDeployment, SweepPorts } from "./ports.ts";
import { rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";

/** Runs only this often, since each attempt adds a version to the job's history. */
const EVERY_MINUTES = 5;
const MAX_EXAMINED = 5;

/**
 * Redeploys a job if the deployment has failed that scaled it back after a surge (a temporary second replica during a
 * drain). Nomad replaces no allocation of a failed deployment, so the job would stay down until its owner resubmits it.
 * Scaling to the same count starts a new deployment.
 */
export async function redeployScaledJobs(
  { ports, config }: Sweeper,
  tryCall: TryCall,
): Promise<void> {
  const now = ports.clock.now();
  if (now.getUTCMinutes() % EVERY_MINUTES !== 0) return;
  await tryCall("Nomad's failed deployments", async () => {
    const failed = rotatingSlice(await ports.nomad.failedDeployments(), MAX_EXAMINED, now);
    await Promise.all(failed.map((each) => redeploy(each, ports, config)));
  });
}

async function redeploy(
  failed: FailedDeployment,
  { nomad, control, log }: SweepPorts,
  config: Config,
): Promise<void> {
  const [job, [last]] = await Promise.all([nomad.job(failed), nomad.scalings(failed)]);
  if (job?.version !== failed.version || !last?.drainId || last.index < job.index) return;
  // The drain has not scaled the job back yet, and a new deployment would block that.
  if (last.count !== 1) return;
  const [replicas, modeOf] = await Promise.all([nomad.copies(failed), control.modes()]);
  const short = job.groups.find(
    ({ name, count }) => replicas.filter(({ group }) => group === name).length < count,
  );
  if (!short || !isHealingActive(short, config, modeOf) || !(await nomad.mayScale())) return;
  if (await nomad.scale(failed, { ...last, index: job.index }))
    log.info(
      "started a new deployment of a job, since the one that Drover's scaling for a drain caused has failed",
      {
        job: jobName(failed),
      },
    );
}

function isHealingActive({ nodePool }: TaskGroup, { groups }: Config, modeOf: ModeOf): boolean {
  return groups.some(
    ({ name, join, heal }) =>
      [join.nodePool, "all"].includes(nodePool) && heal.enabled && modeOf(name) === "act",
  );
}
