import { orUnread } from "../../core/cluster/failed-calls.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import { isFetchingDisk, isRunning, readServices } from "../../core/cluster/services.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { type Again, again } from "../../core/engine/engine.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { type HealPass, noteDiskWait } from "./state.ts";

const MAX_WAIT_SECONDS = 300;
const POLL_SECONDS = 10;

/**
 * Delays a restart while the node's Nomad agent sends a migrating disk. After an interrupted copy, the replacement starts without
 * its data. Restarting only Docker is no way out, since Nomad would then end its containers.
 */
export async function awaitDisksInTransit(pass: HealPass): Promise<Again | undefined> {
  const { node, healing, now } = pass;
  const since = healing.diskWaitSince ?? now;
  const left = MAX_WAIT_SECONDS - secondsBetween(since, now);
  if (node?.status !== "ready" || pass.mode !== "act" || left <= 0) return undefined;
  const jobs = await orUnread(pass, findCopyingJobs(pass, node));
  if (jobs?.length === 0) return undefined;
  noteDiskWait(pass, since);
  const why = jobs
    ? `the migrating disk of ${listed(jobs)} is being copied`
    : "Nomad does not say whether a migrating disk is being copied";
  return again(Math.min(left, POLL_SECONDS), `the restart waits: ${why}`);
}

async function findCopyingJobs(pass: HealPass, node: NomadNode): Promise<string[]> {
  const stopped = (await readAllocations(pass, node.id)).filter(
    (each) => each.outline.disk === "migrate" && each.nextId && !isRunning(each),
  );
  const copying = (await readServices(pass, stopped, () => false)).filter(({ own, replicas }) =>
    replicas.some((to) => to.nodeId !== node.id && own.some((from) => isFetchingDisk(to, from))),
  );
  const isSending = copying.length > 0 && (await pass.ports.nomad.disk(node.id)) !== undefined;
  return isSending ? copying.map(({ group }) => jobName(group)) : [];
}
