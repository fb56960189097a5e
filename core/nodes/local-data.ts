import { isDownOrDisconnected } from "../cluster/identity.ts";
import { acceptsDataLoss } from "../cluster/job-names.ts";
import { type JobRef, STICKY_DISK } from "../cluster/ports/workloads.ts";
import { isSameGroup, readService } from "../cluster/services.ts";
import type { LocalData } from "../contracts/stored/local-data.ts";
import type { BlockingLocalData } from "../data/advice.ts";
import { localDataOnInstance } from "../data/inventory.ts";
import { type Exemptions, isRedundant, type LocalDataLoss, localDataLossOf } from "../data/loss.ts";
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
 * The data for which healing keeps a down node, which may only be cut off. docs/reference/data-rules.md has the rule.
 * @throws {PortError} if that can't be told.
 */
export async function readLocalDataOfDownNode(pass: Pass): Promise<BlockingLocalData[]> {
  const { reboot, keptForDataAt, blockReportedAt } = pass.record.progress.heal ?? {};
  const wasBlocked = Boolean(reboot ?? keptForDataAt ?? blockReportedAt);
  const isDown = !pass.node || isDownOrDisconnected(pass.node);
  if (!isDown && !wasBlocked) return [];
  // The services of a kept volume are down until the node is replaced.
  if (pass.policies.disruption.keptMounts?.length) return [];
  const entries = (await readLocalDataLossAfterDrain(pass)).items
    .map((each) => ({ ...each, localData: each.localData.filter((it) => it !== STICKY_DISK) }))
    .filter(({ localData }) => localData.length > 0);
  const members = isDown ? await readNeededMembers(pass) : [];
  if (entries.length + members.length === 0) return [];
  // By default Auto Scaling ignores the check of EBS volumes, and those can recover.
  const { system, instance } = (await pass.ports.compute.status(pass.instanceId)) ?? {};
  const isImpaired = system === "impaired" || instance === "impaired";
  // Auto Scaling replaces an impaired host anyway. A host that healing has spared is left to that decision: a check can fail during a reboot,
  // Drover's or the owner's, and still fail when the node is ready again.
  const isBlocking = isImpaired ? wasBlocked : isDown;
  if (!isBlocking) return [];
  const sole = await readSoleCopies(pass, entries);
  return [...sole, ...members.filter((each) => !sole.some((it) => isSameGroup(it, each)))];
}

/**
 * The data on a down node whose task groups have no majority without it. The tasks outlive their agent, so the replicas may still
 * serve, as long as some source hears the host.
 */
export async function readNeededMembers(pass: Pass): Promise<BlockingLocalData[]> {
  const { items } = await readLocalDataLoss(pass, { isDrained: true });
  const judged = items
    .filter((data) => data.state === "in-use" && !isAccepted(pass, data))
    .map(async (data): Promise<BlockingLocalData[]> => {
      const service = await readService(pass, data).catch(ifDenied);
      if (!service || service === "denied") return [];
      const isNeeded = lacksMajorityWithout([pass.node?.id], service, pass.policies.disruption);
      return isNeeded ? [{ ...data, isNeededForMajority: true }] : [];
    });
  const members = (await Promise.all(judged)).flat();
  return members.length > 0 && (await isHostHeard(pass)) ? members : [];
}

/** The data on a ready node whose service now runs elsewhere without it. */
export async function readMovedData(pass: Pass): Promise<LocalData[]> {
  const { items } = await readLocalDataLossAfterDrain(pass);
  const unused = items.filter(({ state }) => state !== "in-use");
  return (await readSoleCopies(pass, unused)).filter(({ state }) => state === "moved");
}

/**
 * Leaves out the data that another replica has too, and what a stopped job had left earlier. Marks data as `moved` if all
 * replicas of its task group run elsewhere.
 */
async function readSoleCopies(pass: Pass, entries: readonly LocalData[]): Promise<LocalData[]> {
  const judged = entries.map(async (data): Promise<LocalData[]> => {
    const unlessLeft: LocalData[] = data.state === "left" ? [] : [{ ...data, state: "left" }];
    const service = await readService(pass, data).catch(ifDenied);
    // A namespace that the token can't read would otherwise keep its down nodes for ever.
    if (service === "denied") return data.leaveData === false ? unlessLeft : [];
    // An owner who stops the job has not given its data up.
    if (!service) return unlessLeft;
    const elsewhere = service.responding.filter(({ nodeId }) => nodeId !== pass.node?.id).length;
    if (isRedundant(data, elsewhere > 0)) return [];
    const hasMoved = elsewhere > 0 && elsewhere >= service.group.count;
    return [{ ...data, state: hasMoved ? "moved" : "left" }];
  });
  return (await Promise.all(judged)).flat();
}

function ifDenied(error: unknown): "denied" {
  if (error instanceof PortError && error.kind === "denied") return "denied";
  throw error;
}
