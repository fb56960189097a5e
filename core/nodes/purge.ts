import type { Allocation } from "../cluster/ports/cluster.ts";
import { isRunning } from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { compareVersions } from "../contracts/versions.ts";
import type { Pass } from "./pass.ts";

/** From this release on, Nomad's servers deny a client the look-up of an unknown node. */
const FIRST_DENYING_VERSION = "2.0.1";

/**
 * Whether a replacement may still look the node up to copy a migrating disk, which rules out a purge. The client repeats
 * a denied look-up without end, and the replacement stays pending.
 * @throws {PortError}
 */
export async function isNeededForDiskCopy(pass: Pass, id: NomadNodeId): Promise<boolean> {
  for (const allocation of await pass.ports.nomad.allocations(id)) {
    if (allocation.outline.disk === "migrate" && (await hasReplacementToStart(pass, allocation)))
      return mayDenyLookUp(pass);
  }
  return false;
}

/** A server of unknown version may deny it. */
async function mayDenyLookUp({ ports }: Pass): Promise<boolean> {
  const servers = await ports.nomad.recentServers();
  return servers.some(({ version = "" }) => compareVersions(version, FIRST_DENYING_VERSION) >= 0);
}

/** A replacement that Nomad places only after the allocation is complete or lost has no predecessor, and copies nothing. */
async function hasReplacementToStart({ ports }: Pass, allocation: Allocation): Promise<boolean> {
  const { nextId, group, clientStatus } = allocation;
  if (!nextId && clientStatus !== "failed") return isRunning(allocation);
  const replicas = await ports.nomad.copies(allocation);
  if (nextId) return replicas.some(({ id, isPending }) => id === nextId && isPending);
  // A failed allocation is replaced after its reschedule delay, when there is capacity, or when its stopped job runs again.
  const job = await ports.nomad.job(allocation);
  if (!job) return true;
  const placed = replicas.filter((each) => each.group === group && !each.isCanary);
  return placed.length < (job.groups.find(({ name }) => name === group)?.count ?? 0);
}
