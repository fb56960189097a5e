import type { Allocation } from "../cluster/ports/cluster.ts";
import { isRunning } from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import type { Pass } from "./pass.ts";

/**
 * Whether a replacement may still look the node up to copy a migrating disk, which rules out a purge. From Nomad 2.0.1 on,
 * the servers deny a client the look-up of an unknown node. The client repeats it without end, and the replacement stays pending.
 * @throws {PortError}
 */
export async function isNeededForDiskCopy(pass: Pass, id: NomadNodeId): Promise<boolean> {
  for (const allocation of await pass.ports.nomad.allocations(id)) {
    if (allocation.outline.disk === "migrate" && (await hasReplacementToStart(pass, allocation)))
      return true;
  }
  return false;
}

/** A replacement that Nomad places only after the allocation is complete or lost has no predecessor, and copies nothing. */
async function hasReplacementToStart({ ports }: Pass, allocation: Allocation): Promise<boolean> {
  const { nextId, group, clientStatus } = allocation;
  if (!nextId && clientStatus !== "failed") return isRunning(allocation);
  const replicas = await ports.nomad.copies(allocation);
  if (nextId) return replicas.some(({ id, isPending }) => id === nextId && isPending);
  // A failed allocation is replaced after its reschedule delay, or when there is capacity.
  const wanted = (await ports.nomad.job(allocation))?.groups.find(({ name }) => name === group);
  return replicas.filter((each) => each.group === group).length < (wanted?.count ?? 0);
}
