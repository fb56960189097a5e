import { type JobRef, type Replica, STICKY_DISK } from "../cluster/ports/workloads.ts";
import type { Service } from "../cluster/services.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import type { LocalData } from "../contracts/stored/local-data.ts";
import { localDataOf } from "./task-group.ts";

/** The data that would be lost with a node. All code that terminates, purges or snapshots a node checks this first. */
export type LocalDataLoss =
  | { readonly kind: "none" | "data"; readonly items: readonly LocalData[] }
  /** The node may hold more than `items`. */
  | { readonly kind: "unreadable"; readonly items: readonly LocalData[]; readonly why: string };

/** The data that does not count as a loss. With no field set, all data counts. */
export interface Exemptions {
  /** The policy's rules and the jobs' `meta` can accept the loss of local data. */
  readonly policy?: DisruptionPolicy;
  /** A request accepts the loss of this job's data. */
  readonly isAccepted?: (job: JobRef) => boolean;
  /** A drain copies the migrating disks first, or has done so. */
  readonly isDrained?: boolean;
}

/**
 * @param entries the data on the node's instance.
 * @param hidden the namespaces that the Nomad token can't read, whose data is missing from `entries`.
 */
export function localDataLossOf(
  entries: readonly LocalData[],
  exemptions: Exemptions,
  hidden?: string,
): LocalDataLoss {
  const { policy, isAccepted = () => false, isDrained = false } = exemptions;
  const items = entries
    .map((each) => ({ ...each, localData: localDataOf({ ...each, overrides: each }, policy) }))
    .filter((each) => each.localData.length > 0 || (each.hasMigratingDisk && !isDrained))
    .filter((each) => !isAccepted(each));
  if (!hidden) return { kind: items.length > 0 ? "data" : "none", items };
  const why = `the Nomad token lacks read-job in ${hidden}: Drover may not see all services on the node`;
  return { kind: "unreadable", items, why };
}

/** The data that would be deleted with a drained node's instance, and whose loss the policy does not accept. */
export function localDataLostAfterDrain(
  entries: readonly LocalData[],
  policy: DisruptionPolicy,
): readonly LocalData[] {
  return localDataLossOf(entries, { policy, isDrained: true }).items;
}

/** Leaves out sticky and migrating disks, and the entries that have nothing else. */
export function withoutEphemeralDisks(entries: readonly LocalData[]): LocalData[] {
  return entries
    .map((each) => ({ ...each, localData: each.localData.filter((it) => it !== STICKY_DISK) }))
    .filter(({ localData }) => localData.length > 0);
}

/**
 * Whether a failing node may end with the ephemeral disks of its replicas, for which Nomad promises nothing: another replica serves,
 * and the job's `meta` does not object. A replacement of the node's own replicas is no other replica.
 */
export function mayLoseEphemeralDisks({ group, healthy, own }: Service): boolean {
  const isOther = ({ name }: Replica): boolean => !own.some((each) => each.name === name);
  return group.overrides.leaveData !== false && healthy.some(isOther);
}
