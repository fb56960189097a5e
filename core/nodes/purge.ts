import type { Allocation, NomadNode } from "../cluster/ports/cluster.ts";
import { isRunning } from "../cluster/services.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { compareVersions } from "../contracts/versions.ts";
import { again } from "../engine/engine.ts";
import { cordonNode } from "./cordons.ts";
import type { Pass, StepResult } from "./pass.ts";

/** Nomad's leader checks plans against a snapshot of the nodes that is up to 500 ms old. */
const PLAN_SECONDS = 1;

/**
 * Cordons a node that could get allocations during its purge, such as the replacements from another
 * dead node. Nomad would never evaluate those again, and they would stay pending.
 * @returns the wait for the plans that are under way, or undefined if the purge may follow.
 */
export async function cordonBeforePurge(
  pass: Pass,
  { id, status, eligible }: NomadNode,
): Promise<StepResult | undefined> {
  if (status !== "ready" || !eligible) return undefined;
  const done = await cordonNode(pass, id, "cordoned the dead node before its purge");
  if (done !== "done") return undefined;
  return again(PLAN_SECONDS, "Nomad may still be placing allocations on the dead node");
}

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
