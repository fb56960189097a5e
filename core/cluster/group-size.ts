import { ZONE_REBALANCING } from "../contracts/config/zone-rebalancing.ts";
import type { GroupName, InstanceId } from "../contracts/ids.ts";
import { isInService, isLaunching } from "../contracts/lifecycle.ts";
import type { Protection } from "../contracts/stored/capacity.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import type { GroupMember, ScalingGroup } from "./ports/aws.ts";

/** The desired capacity of Auto Scaling groups. Nothing is cached, and errors are a `PortError`. */
export interface GroupSizes {
  /** Leaves out the groups that do not exist. */
  read(names: readonly GroupName[]): Promise<SizedGroup[]>;
  /** Not for a group with weights, whose sizes `read` has converted to instances. */
  setSize(name: GroupName, desiredCapacity: number): Promise<void>;
  /** Sets or clears scale-in protection. */
  protect(name: GroupName, ids: readonly InstanceId[], isProtected: boolean): Promise<void>;
}

export interface SizedGroup extends ScalingGroup {
  readonly maxSize: number;
  /** The maximum size set by the group's latest deployment, if the group's tag records it. */
  readonly deployedMaxSize?: number | undefined;
  readonly zones: readonly string[];
  /** A digest of its launch template and instance types. */
  readonly launch: string;
  /** Auto Scaling counts the group's sizes in vCPUs or other units, so Drover does not change them. */
  readonly hasWeights: boolean;
  /** The group has a tag `nomad_autoscaler*`. The Nomad autoscaler writes such a tag at each scale-in. */
  readonly hasNomadAutoscaler?: true;
}

/** An instance whose launch had begun shows up in its group within this time. */
export const LATE_LAUNCH_SECONDS = 30;
/** How long a surplus may last: Auto Scaling may let an instance pass its launch hook before it terminates it. */
const SURPLUS_SECONDS = 3_600;

/**
 * Lowers a group's desired capacity, over several passes, to drop instances that are not in service yet. Those instances may
 * enter service at any moment, and Auto Scaling would then pick others to terminate. The in-service instances are therefore
 * protected from scale-in until the group has no surplus. Call this in each pass with the stored result of the previous
 * call:
 * 1. The first call only returns the instances to protect, so that they are stored before anything changes.
 * 2. The second call protects them and lowers the size, unless the change is no longer wanted or another unprotected
 * instance has entered service.
 * 3. A later call removes the protection. If the surplus has lasted too long, it first raises the size to keep those
 * instances.
 * @param group the group's current state.
 * @param to the desired size; undefined only finishes a change in progress.
 * @returns the state to store; it has no `protection` when nothing is left to do.
 */
export async function lowerSize(
  sizes: GroupSizes,
  group: SizedGroup,
  to: number | undefined,
  protection: Protection | undefined,
  now: Date,
): Promise<{ readonly protection?: Protection; readonly isLowered?: true }> {
  const serving = group.members.filter(isInService);
  const unprotected = instanceIdsOf(serving.filter((each) => !each.protectedFromScaleIn));
  // A group can get weights after Drover has raised its size.
  const isWanted = to !== undefined && !group.hasWeights;
  if (!protection) return isWanted ? { protection: { ids: unprotected } } : {};
  const { ids, loweredAt } = protection;
  if (!loweredAt) {
    const awaitingRelease = { protection: { ids, loweredAt: now } };
    if (!isWanted || unprotected.some((id) => !ids.includes(id))) return awaitingRelease;
    await sizes.protect(group.name, unprotected, true);
    await sizes.setSize(group.name, to);
    return { ...awaitingRelease, isLowered: true };
  }
  const seconds = secondsBetween(loweredAt, now);
  const present = group.members.filter(countsTowardsSize).length;
  const hasSurplus = present > group.desiredCapacity && !group.hasWeights;
  if (seconds < (hasSurplus ? SURPLUS_SECONDS : LATE_LAUNCH_SECONDS)) return { protection };
  if (hasSurplus) await sizes.setSize(group.name, Math.min(present, group.maxSize));
  const protectedByDrover = serving.filter((each) => ids.includes(each.instanceId));
  await sizes.protect(group.name, instanceIdsOf(protectedByDrover), false);
  return {};
}

/** Whether the instance is in service or launching. */
export function countsTowardsSize(member: GroupMember): boolean {
  return isInService(member) || isLaunching(member);
}

/**
 * The members that can be removed without unbalancing the zones. Auto Scaling would rebalance by terminating another
 * instance.
 */
export function inFullestZones<Member extends GroupMember>(members: readonly Member[]): Member[] {
  const zones = [...Map.groupBy(members, ({ zone }) => zone).values()];
  const fullest = Math.max(...zones.map(({ length }) => length));
  return zones.filter(({ length }) => length === fullest).flat();
}

/** The members whose removal makes Auto Scaling terminate no other instance. */
export function removableOf(
  { suspendedProcesses }: ScalingGroup,
  members: readonly GroupMember[],
): readonly GroupMember[] {
  return suspendedProcesses.includes(ZONE_REBALANCING) ? members : inFullestZones(members);
}

export function instanceIdsOf(members: readonly GroupMember[]): InstanceId[] {
  return members.map(({ instanceId }) => instanceId);
}
