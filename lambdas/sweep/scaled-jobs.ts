import { jobName } from "../../core/cluster/job-names.ts";
import { isSchedulable } from "../../core/cluster/picture.ts";
import type { ModeOf } from "../../core/cluster/ports/index.ts";
import type { Job, Replica, TaskGroup } from "../../core/cluster/ports/workloads.ts";
import { jobKey } from "../../core/cluster/services.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { FailedScaling } from "../../core/contracts/stored/sweep-item.ts";
import { TRACKED_JOB_VERSIONS } from "../../core/contracts/versions.ts";
import { firstFreeName, poolsOf, simulatePlacement } from "../../core/disruption/placement.ts";
import type { FailedDeployment, SweepPorts } from "./ports.ts";
import type { Survey } from "./survey.ts";
import { rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";

const EVERY_MINUTES = 5;
const MAX_EXAMINED = 10;
/** Each retry adds a version to the job's history, of which Nomad keeps six by default. */
const MAX_RETRIES = 3;

/**
 * Retries scalings whose deployment has failed. Nomad places nothing for such a job until it is scaled to the same count, which
 * starts a new deployment. Two kinds are retried: a drain's scaling back after a surge (a temporary second replica), and an
 * owner's scaling that only lacked capacity.
 * @returns the scalings that still lack capacity. scale-pools adds nodes for them, so waiting for EC2 costs no job version.
 */
export async function retryFailedScalings(
  { at: now, nodes }: Survey,
  before: readonly FailedScaling[],
  sweeper: Sweeper,
  tryCall: TryCall,
): Promise<readonly FailedScaling[]> {
  if (!nodes || now.getUTCMinutes() % EVERY_MINUTES !== 0) return before;
  const all = await tryCall("Nomad's failed deployments", () =>
    sweeper.ports.nomad.failedDeployments(),
  );
  if (!all) return before;
  const examined = rotatingSlice(all, MAX_EXAMINED, now, EVERY_MINUTES);
  const waiting = all.map(async (failed) => {
    const source = `the failed deployment of ${jobName(failed)}`;
    const found =
      examined.includes(failed) && (await tryCall(source, () => examine(failed, sweeper)));
    return found || before.filter((each) => jobKey(each) === jobKey(failed));
  });
  return (await Promise.all(waiting)).flat();
}

/** The replicas that a task group lacks. `name` is that of the first. */
interface Missing {
  readonly name: string;
  readonly group: TaskGroup;
  readonly count: number;
}

async function examine(failed: FailedDeployment, sweeper: Sweeper): Promise<FailedScaling[]> {
  const { config, ports } = sweeper;
  const { nomad, control } = ports;
  const [job, [last]] = await Promise.all([nomad.job(failed), nomad.scalings(failed)]);
  if (job?.version !== failed.version) return [];
  const [replicas, modeOf] = await Promise.all([nomad.copies(failed), control.modes()]);
  const missing = job.groups.flatMap((group) => missingOf(group, replicas) ?? []);
  const groups = missing[0] ? healingGroupsOf(missing[0].group, config, modeOf) : [];
  if (groups.length === 0 || !(await nomad.mayScale())) return [];

  if (last?.drainId && last.index >= job.index) {
    // With another count the drain has yet to scale the job back, and a new deployment would block that.
    if (last.count !== 1 || failed.isFailedByOperator) return [];
    if (await nomad.scale(failed, { ...last, index: job.index }))
      await logRetry(failed, "the deployment that ended its surge has failed", ports);
    return [];
  }
  if (!(await mayRetry(failed, job, replicas, sweeper))) return [];
  const canGrow = groups.some(({ capacity }) => capacity);
  const group = await findPlaceable(missing, canGrow, ports);
  if (group) {
    const scaling = { group: group.name, count: group.count, index: job.index, drainId: undefined };
    if (await nomad.scale(failed, scaling))
      await logRetry(failed, "its deployment had failed for lack of capacity", ports);
  }
  if (group || !canGrow) return [];
  const { namespace, jobId, version } = failed;
  return missing.map(({ group, count }) => ({
    namespace,
    jobId,
    version,
    group: group.name,
    count,
  }));
}

function missingOf(group: TaskGroup, replicas: readonly Replica[]): Missing | undefined {
  const names = replicas.flatMap((each) => (each.group === group.name ? each.name : []));
  const count = group.count - names.length;
  return count > 0 ? { name: firstFreeName(group, new Set(names)), group, count } : undefined;
}

/** The Auto Scaling groups and sites of the task group's node pool in which Drover may repair now. */
function healingGroupsOf({ nodePool }: TaskGroup, { groups }: Config, modeOf: ModeOf): Group[] {
  return groups.filter(
    ({ name, join, heal }) =>
      [join.nodePool, "all"].includes(nodePool) && heal.enabled && modeOf(name) === "act",
  );
}

/** Whether a new deployment would only add replicas of a proven specification, and the job's history can spare a version. */
async function mayRetry(
  failed: FailedDeployment,
  job: Job,
  replicas: readonly Replica[],
  { ports, config }: Sweeper,
): Promise<boolean> {
  const isOptedOut = job.groups.some(({ overrides }) => overrides.retryScaling === false);
  if (isOptedOut || !failed.hasOnlyTimedOut) return false;
  const versions = await ports.nomad.versions(failed, job.version);
  const alike = versions.filter(({ differs }) => differs !== "spec");
  const isProven = alike.some(({ isStable }) => isStable);
  const isRolledOut = replicas.every((each) =>
    alike.some(({ version }) => version === each.version),
  );
  const hasRetriesLeft = versions.slice(0, MAX_RETRIES + 1).some(({ differs }) => differs);
  // Nomad drops the oldest version from a full history.
  const limit = TRACKED_JOB_VERSIONS[config.cluster ? "drover" : "default"];
  const isFull = versions.length >= limit || versions.length <= job.version;
  const previousRelease = versions.find(({ differs, isStable }) => differs === "spec" && isStable);
  const dropsRelease = isFull && previousRelease === versions.at(-1);
  return isProven && isRolledOut && hasRetriesLeft && !dropsRelease;
}

/**
 * A task group for which a new deployment would place a replica now. If the pool can't grow, all missing replicas have to fit.
 * If it can, one is enough: the pool goes on growing during the deployment.
 */
async function findPlaceable(
  missing: readonly Missing[],
  canGrow: boolean,
  { nomad }: SweepPorts,
): Promise<TaskGroup | undefined> {
  const nodes = await nomad.nodesWithAllocations(new Set(poolsOf(missing)));
  const { unplaced } = simulatePlacement(missing, nodes.filter(isSchedulable), {
    otherNodes: nodes.filter((node) => !isSchedulable(node)),
  });
  if (unplaced.length > 0 && !canGrow) return undefined;
  return missing.find(
    ({ group, count }) => !unplaced.some((left) => left.group === group && left.count === count),
  )?.group;
}

async function logRetry(
  job: FailedDeployment,
  why: string,
  { journal, jobJournal, clock }: SweepPorts,
): Promise<void> {
  const { namespace, jobId } = job;
  const [at, text] = [clock.now(), `scaled job ${jobName(job)} to the same count again: ${why}`];
  await Promise.all([
    journal.write([{ at, step: "retry scalings", kind: "did", text }]),
    jobJournal.write([{ at, namespace, jobId, outcome: "retried", why: text }]),
  ]);
}
