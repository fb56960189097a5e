import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { readChecks, type ServicePorts } from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { PortError } from "../engine/ports/index.ts";
import { blame, type Suspect } from "./blame.ts";

// Nomad never revises its verdict on a replica that has missed `healthy_deadline`, so only the checks show that it serves.

/** Judges a node as `blame` does. The checks cost requests, so they are read only for a suspect. */
export async function findSuspect(
  ports: ServicePorts,
  nodeId: NomadNodeId,
  all: readonly TaskOutcome[],
  since: Date,
  now: Date,
): Promise<Suspect | undefined> {
  if (!blame(nodeId, all, since, now)) return undefined;
  const own = all.filter((each) => each.nodeId === nodeId);
  return blame(nodeId, [...all, ...(await lateStarts(ports, own))], since, now);
}

/** The unhealthy replicas that pass their checks now, each as a start that works. Such a start refutes the failure. */
export async function lateStarts(
  ports: ServicePorts,
  outcomes: readonly TaskOutcome[],
): Promise<TaskOutcome[]> {
  const unhealthy = outcomes.filter(
    ({ state, failure }) => state === "live" && failure?.kind === "check",
  );
  const passing = await Promise.all(unhealthy.map((each) => passesChecks(ports, each)));
  return unhealthy
    .filter((_, index) => passing[index])
    .map((each) => ({ ...each, healthy: true, failure: undefined }));
}

/** Without an answer, Nomad's verdict stands. */
async function passesChecks(ports: ServicePorts, outcome: TaskOutcome): Promise<boolean> {
  try {
    const { nomad } = ports;
    const [job, replicas] = await Promise.all([nomad.job(outcome), nomad.copies(outcome)]);
    const group = job?.groups.find(({ name }) => name === outcome.group);
    const replica = replicas.find(({ id }) => id === outcome.id);
    if (!group?.checkedBy || !replica) return false;
    return (await readChecks(ports, group, replica)) === "passing";
  } catch (error) {
    if (error instanceof PortError) return false;
    throw error;
  }
}
