import type { NomadModel } from "../nomad/model.ts";
import type { ModelAllocation } from "../nomad/state.ts";

/** Matches the ids of the jobs that call the test service of a drill or of `drover verify`. The group is that service's id. */
const CALLER = /^(drover-(?:drill|verify)-.+)-(?:name|caller)$/;

/**
 * Simulates the tasks that call the test service, since the model runs no commands. Each sends a request a second to
 * the registered replicas in turn, and logs the result as the real task does.
 */
export function simulateTestRequests(nomad: NomadModel): void {
  function call(caller: ModelAllocation, service: string, log: string[]): void {
    if (caller.clientStatus !== "running" || !nomad.reaches(caller.nodeId)) return;
    const registered = nomad.state
      .ofJob(`${caller.job.namespace}/${service}`)
      .filter((each) => isRegistered(nomad, each));
    const target = registered[log.length % registered.length];
    if (!target) log.push(`${service} has no registered replica`);
    else log.push(nomad.serves(target) ? "passed" : `no answer from ${target.nodeName}`);
    nomad.state.clock.in(1, () => call(caller, service, log));
  }

  nomad.onAllocationChange((allocation) => {
    const service = CALLER.exec(allocation.job.id)?.[1];
    if (!service || allocation.clientStatus !== "running" || allocation.stdout) return;
    allocation.stdout = [];
    call(allocation, service, allocation.stdout);
  });
}

/** A dead client deregisters nothing from Consul, so its replicas stay until the servers miss the node. */
export function isRegistered(nomad: NomadModel, replica: ModelAllocation): boolean {
  const { clientStatus, desiredStatus, nodeId } = replica;
  return clientStatus === "running" && (desiredStatus === "run" || !nomad.reaches(nodeId));
}
