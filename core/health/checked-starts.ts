import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { readChecks, type ServicePorts } from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { PortError } from "../engine/ports/index.ts";
import { blame, type Suspect } from "./blame.ts";

// Nomad's verdict does not tell what a replica's checks say. It calls one without checks healthy, and never revises its
// verdict on one that has missed `healthy_deadline`.

/** Judges a node as `blame` does. The checks cost requests, so they are read only if they could matter. */
export async function findSuspect(
  ports: ServicePorts,
  nodeId: NomadNodeId,
  all: readonly TaskOutcome[],
  since: Date,
  now: Date,
): Promise<Suspect | undefined> {
  const own = all.filter((each) => each.nodeId === nodeId);
  const others = all.filter((each) => each.nodeId !== nodeId);
  const atWorst = own.map((each) => ({ ...each, isUnchecked: true }));
  if (!blame(nodeId, [...others, ...atWorst], since, now)) return undefined;
  return blame(nodeId, [...others, ...(await withChecks(ports, own))], since, now);
}

/**
 * Adds what the checks say to the outcomes of a node with unhealthy replicas. Starts without checks are marked, and an
 * unhealthy replica that passes its checks now counts as a start that works.
 */
export async function withChecks(
  ports: ServicePorts,
  own: readonly TaskOutcome[],
): Promise<readonly TaskOutcome[]> {
  const unhealthy = own.filter(({ failure }) => failure?.kind === "check");
  const mayRefute = ({ failure, startedAt }: TaskOutcome): boolean =>
    !failure && unhealthy.some(({ createdAt }) => startedAt && startedAt >= createdAt);
  const revise = async (each: TaskOutcome): Promise<TaskOutcome[]> => {
    if (mayRefute(each)) return [{ ...each, isUnchecked: await lacksChecks(ports, each) }];
    const isLate =
      each.state === "live" && unhealthy.includes(each) && (await passesChecks(ports, each));
    return isLate ? [each, { ...each, healthy: true, failure: undefined }] : [each];
  };
  // Without an answer, Nomad's verdict stands.
  const unrevised = (each: TaskOutcome) => (error: unknown) => {
    if (error instanceof PortError) return [each];
    throw error;
  };
  return (await Promise.all(own.map((each) => revise(each).catch(unrevised(each))))).flat();
}

async function lacksChecks({ nomad }: ServicePorts, outcome: TaskOutcome): Promise<boolean> {
  if (outcome.jobType.endsWith("batch")) return true;
  const group = (await nomad.job(outcome))?.groups.find(({ name }) => name === outcome.group);
  return group !== undefined && !group.checkedBy;
}

async function passesChecks(ports: ServicePorts, outcome: TaskOutcome): Promise<boolean> {
  const { nomad } = ports;
  const [job, replicas] = await Promise.all([nomad.job(outcome), nomad.copies(outcome)]);
  const group = job?.groups.find(({ name }) => name === outcome.group);
  const replica = replicas.find(({ id }) => id === outcome.id);
  if (!group?.checkedBy || !replica) return false;
  return (await readChecks(ports, group, replica)) === "passing";
}
