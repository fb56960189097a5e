import { isDownOrDisconnected } from "../cluster/identity.ts";
import { acceptsDataLoss } from "../cluster/job-names.ts";
import type { JobRef } from "../cluster/ports/workloads.ts";
import { type GroupRef, isRunning, isSameGroup, readService } from "../cluster/services.ts";
import type { LocalData } from "../contracts/stored/local-data.ts";
import type { BlockingGroup } from "../data/advice.ts";
import { groupKey, localDataOnInstance } from "../data/inventory.ts";
import {
  type Exemptions,
  type LocalDataLoss,
  localDataLossOf,
  withoutEphemeralDisks,
} from "../data/loss.ts";
import { lacksMajorityWithout } from "../data/quorum.ts";
import { withoutKeptData } from "../data/task-group.ts";
import { PortError } from "../engine/ports/index.ts";
import { isHostHeard } from "./diagnosis.ts";
import { isAccepted } from "./harm.ts";
import { readAllocations } from "./node.ts";
import type { Pass } from "./pass.ts";
import type { NodeRecord } from "./record.ts";

/**
 * The data that would be lost with the node. Reads both the inventory and the allocations, since the inventory can be a
 * minute old and Nomad garbage-collects terminal allocations.
 * @param exemptions which data may be lost; by default, what the group's policy and the request accept. See `localDataOnInstance` for
 *   `withEnded`.
 * @throws {PortError}
 */
export async function readLocalDataLoss(
  pass: Pass,
  exemptions: Exemptions & { readonly withEnded?: boolean } = exemptionsOf(pass),
): Promise<LocalDataLoss> {
  const { ports, record, policies } = pass;
  const [entries, hidden] = await Promise.all([
    readLocalData(pass, exemptions.withEnded),
    record.progress.neverJoined ? undefined : ports.nomad.hiddenNamespaces(),
  ]);
  const unkept = entries.map((each) => ({
    ...each,
    localData: withoutKeptData(each.localData, policies.disruption),
  }));
  return localDataLossOf(unkept, exemptions, hidden);
}

/** All data on the node's instance, including its kept volumes. */
export async function readLocalData(pass: Pass, withEnded = false): Promise<LocalData[]> {
  const { node, ports, instanceId } = pass;
  const [inventory, allocations] = await Promise.all([
    ports.inventory.read(),
    node ? readAllocations(pass, node.id) : [],
  ]);
  return localDataOnInstance(
    inventory.get(instanceId) ?? [],
    allocations,
    !node || isDownOrDisconnected(node),
    withEnded,
  );
}

/** Like `readLocalDataLoss`, but assumes that a drain has copied the migrating disks. */
export function readLocalDataLossAfterDrain(pass: Pass): Promise<LocalDataLoss> {
  return readLocalDataLoss(pass, { ...exemptionsOf(pass), isDrained: true });
}

/** The losses that the group's policy and the request accept. */
export function exemptionsOf(pass: Pass): Exemptions {
  return { policy: pass.policies.disruption, isAccepted: (job) => isLossAccepted(pass, job) };
}

/** Whether the job may lose its data in this operation. */
export function isLossAccepted({ record }: { readonly record: NodeRecord }, job: JobRef): boolean {
  return acceptsDataLoss(record.intents, job);
}

/**
 * The task groups for which healing keeps a down node, which may only be cut off. docs/reference/data-rules.md has the rule.
 * @throws {PortError} if that can't be told.
 */
export async function readBlockersOfDownNode(pass: Pass): Promise<BlockingGroup[]> {
  const { reboot, keptForDataAt, blockReportedAt } = pass.record.progress.heal ?? {};
  const wasBlocked = Boolean(reboot ?? keptForDataAt ?? blockReportedAt);
  const isDown = !pass.node || isDownOrDisconnected(pass.node);
  if (!isDown && !wasBlocked) return [];
  // The services of a kept volume are down until the node is replaced.
  if (pass.policies.disruption.keptMounts?.length) return [];
  const { items } = await readLocalDataLossAfterDrain(pass);
  const entries = withoutEphemeralDisks(items);
  const members = isDown ? await readNeededMembers(pass) : [];
  if (entries.length + members.length === 0) return [];
  // By default Auto Scaling ignores the check of EBS volumes, and those can recover.
  const { system, instance } = (await pass.ports.compute.status(pass.instanceId)) ?? {};
  const isImpaired = system === "impaired" || instance === "impaired";
  // Auto Scaling replaces an impaired host anyway. A host that healing has spared is left to that decision: a check can fail
  // during a reboot, Drover's or the owner's, and still fail when the node is ready again.
  const isBlocking = isImpaired ? wasBlocked : isDown;
  if (!isBlocking) return [];
  // Sticky disks keep no node, but a request to replace it has to give them up, too.
  const sticky = items.map((each) => ({ ...each, state: "left", lacksMajority: false }) as const);
  const all = [...(await withOtherReplicas(pass, entries)), ...members, ...sticky];
  return all.filter((each, index) => all.findIndex((it) => isSameGroup(it, each)) === index);
}

/**
 * The task groups on a down node that have no majority without it. The tasks outlive their agent, so the replicas may still serve,
 * as long as some source hears the host.
 */
export async function readNeededMembers(pass: Pass): Promise<BlockingGroup[]> {
  const { node } = pass;
  const { items } = await readLocalDataLoss(pass, { isDrained: true });
  // The inventory has no CSI volumes.
  const withVolume = (node ? await readAllocations(pass, node.id) : []).filter(
    (each) =>
      each.jobType === "service" &&
      each.outline.hasExclusiveCsiVolume &&
      (isRunning(each) || each.clientStatus === "lost"),
  );
  const present = [...items.filter(({ state }) => state === "in-use"), ...withVolume];
  const groups = [...new Map(present.map((each) => [groupKey(each), each])).values()]
    .filter((each) => !isAccepted(pass, each))
    .map(({ namespace, jobId, group }) => ({ namespace, jobId, group, localData: [] }));
  const members = (await withOtherReplicas(pass, groups)).filter((each) => each.lacksMajority);
  return members.length > 0 && (await isHostHeard(pass)) ? members : [];
}

/** The data on a ready node whose service now runs elsewhere without it. */
export async function readMovedData(pass: Pass): Promise<LocalData[]> {
  const { items } = await readLocalDataLossAfterDrain(pass);
  const unused = items.filter(({ state }) => state !== "in-use");
  return (await withOtherReplicas(pass, unused)).filter(({ state }) => state === "moved");
}

/** Adds what the replicas on other nodes show: the state is `moved` if all replicas of the task group run there. */
function withOtherReplicas<Entry extends GroupRef>(
  pass: Pass,
  entries: readonly Entry[],
): Promise<(Entry & Pick<BlockingGroup, "state" | "lacksMajority">)[]> {
  const nodeId = pass.node?.id;
  const judged = entries.map(async (entry) => {
    const service = await readService(pass, entry).catch(ifDenied);
    if (!service) return { ...entry, state: "left", lacksMajority: false } as const;
    const elsewhere = service.responding.filter((each) => each.nodeId !== nodeId).length;
    const hasMoved = elsewhere > 0 && elsewhere >= service.group.count;
    const lacksMajority = lacksMajorityWithout([nodeId], service, pass.policies.disruption);
    return { ...entry, state: hasMoved ? "moved" : "left", lacksMajority } as const;
  });
  return Promise.all(judged);
}

function ifDenied(error: unknown): undefined {
  if (error instanceof PortError && error.kind === "denied") return undefined;
  throw error;
}
