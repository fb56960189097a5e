import { hash } from "node:crypto";
import type { SizedGroup } from "../../core/cluster/group-size.ts";
import { countsTowardsSize } from "../../core/cluster/group-size.ts";
import {
  type ClusterNode,
  isSchedulable,
  type RunningAllocation,
} from "../../core/cluster/picture.ts";
import type { Mode } from "../../core/cluster/ports/index.ts";
import { type Group, nodesOf } from "../../core/contracts/config/groups.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import type { CapacityItem, ScalingGroupState } from "../../core/contracts/stored/capacity.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { backoffSecondsLeft, scaleUpBreaker } from "../../core/health/breaker.ts";
import type { NodeRecord } from "../../core/nodes/record.ts";
import { type NodeStatus, statusOf } from "../../core/nodes/status.ts";
import { failedZoneOf } from "./failed-zone.ts";
import { templateOf } from "./node-template.ts";

/** An Auto Scaling group with its Nomad nodes. */
export interface NodeGroup extends SizedGroup {
  readonly config: Group;
  readonly mode: Mode;
  /** The nodes of the instances that count toward the group's size, by instance id. */
  readonly nodes: ReadonlyMap<string, ClusterNode>;
  /** The group's state that the record keeps between passes. A pass updates it in place. */
  readonly memory: ScalingGroupState;
  /** How many more nodes are expected to join. */
  readonly coming: number;
  /** How many instances Auto Scaling has been unable to launch. */
  readonly unlaunched: number;
  /** The remaining backoff after EC2 had no capacity for this group. Meanwhile other groups are preferred. */
  readonly backoffSeconds: number;
  /** Why the group is not expected to provide more nodes. */
  readonly stalled: string | undefined;
  /** Instances have failed to join, so the group adds only one at a time. */
  readonly addsOneAtATime: boolean;
}

export const NOT_JOINING = "its new instances do not join";

interface Context {
  readonly now: Date;
  readonly before: CapacityItem;
  readonly work: ReadonlyMap<string, NodeRecord>;
}

/** Whether only system jobs run on the node. */
export function isEmpty({ allocations }: ClusterNode): boolean {
  return allocations.every(isSystem);
}

export function isSystem({ jobType }: RunningAllocation): boolean {
  return jobType === "system";
}

export function withSystemJobsOnly(node: ClusterNode): ClusterNode {
  return { ...node, allocations: node.allocations.filter(isSystem) };
}

/**
 * The zones of the groups' nodes, according to Auto Scaling: a Nomad client without EC2's fingerprint reports no zone.
 */
export function zonesOf(nodeGroups: readonly NodeGroup[]): Map<ClusterNode, string> {
  return new Map(
    nodeGroups.flatMap(({ members, nodes }) =>
      members.flatMap(({ instanceId, zone }) => {
        const node = nodes.get(instanceId);
        return node ? [[node, zone] as const] : [];
      }),
    ),
  );
}

/**
 * An instance that is missing for this long counts as a failed launch. Auto Scaling needs only seconds if EC2 has
 * capacity.
 */
const LAUNCH_SECONDS = 120;

/** Matches a group with its nodes, and works out how many more are to be expected. */
export function nodeGroupOf(
  group: SizedGroup & Pick<NodeGroup, "config" | "mode">,
  byInstance: ReadonlyMap<string, readonly ClusterNode[]>,
  { now, before, work }: Context,
): NodeGroup {
  const { name, launch, desiredCapacity, config } = group;
  const staying = group.members.filter(countsTowardsSize);
  const statusOn = (id: InstanceId): NodeStatus | undefined => {
    const record = work.get(id);
    return record && statusOf(record);
  };
  const nodes = new Map<string, ClusterNode>();
  const joined = new Map<InstanceId, ClusterNode>();
  for (const member of staying) {
    const all = byInstance.get(member.instanceId) ?? [];
    const node =
      all.findLast(isSchedulable) ?? all.findLast(({ status }) => status === "ready") ?? all[0];
    if (!node) continue;
    nodes.set(member.instanceId, node);
    const isJoining =
      !isInService(member) ||
      node.status === "initializing" ||
      statusOn(member.instanceId)?.activity === "joining";
    if (isSchedulable(node) || !isJoining) joined.set(member.instanceId, node);
  }

  const previous = before.groups.find((each) => each.name === name);
  const newestIndex = Math.max(0, ...[...joined.values()].map(({ index }) => index));
  const inServiceUnjoined = staying.flatMap((each) =>
    isInService(each) && !joined.has(each.instanceId) ? each.instanceId : [],
  );
  const failedJoins = inServiceUnjoined.filter((id) => statusOn(id)?.isFailedJoin);
  const failed = inServiceUnjoined.filter(
    (id) => failedJoins.includes(id) || previous?.unjoined?.ids.includes(id),
  );
  const pending = staying.filter(({ instanceId }) => !joined.has(instanceId));
  const waitedSeconds = previous?.lacks?.count ? secondsBetween(previous.lacks.since, now) : 0;
  const late = pending.filter(
    ({ instanceId }) => waitedSeconds >= config.join.timeoutSeconds || failed.includes(instanceId),
  );
  // Once the group has all its nodes, forget the failed zone: it may work again by the next launch.
  const suspect = joined.size < desiredCapacity ? previous?.failedZone : undefined;
  const failedZone = failedZoneOf(staying, joined, late, suspect);
  const inFailedZone = pending.flatMap(({ instanceId, zone }) =>
    zone === failedZone ? instanceId : [],
  );
  const failedElsewhere = failed.filter((id) => !inFailedZone.includes(id)).length;
  const notExpected = inFailedZone.length + failedElsewhere;
  const count = group.hasWeights ? 0 : Math.max(0, desiredCapacity - joined.size - notExpected);
  const lacks = previous?.lacks?.count === count ? previous.lacks : { count, since: now };
  const seconds = count > 0 ? secondsBetween(lacks.since, now) : 0;
  const missing = group.hasWeights ? 0 : desiredCapacity - staying.length;
  const launching = missing > 0 ? launchingOf(group, previous, now) : undefined;
  const unlaunched = secondsBetween(launching?.since ?? now, now) >= LAUNCH_SECONDS ? missing : 0;
  const noCapacityAt = unlaunched > 0 ? now : previous?.noCapacityAt;
  const isOverdue = seconds >= config.join.timeoutSeconds;
  const unjoined = unjoinedOf(
    isOverdue ? inServiceUnjoined : failed,
    previous?.unjoined,
    newestIndex,
    now,
  );
  // If a node has joined since the failures, the fault is over and they stop counting, unless there are still
  // `failedJoins`: those instances are about to be replaced.
  const hasJoinedSince = unjoined && newestIndex > unjoined.index && failedJoins.length === 0;
  const failures = (hasJoinedSince ? 0 : failedElsewhere) + (isOverdue ? count : 0);
  const limit = nodesOf(config.heal.breaker.unhealthy, desiredCapacity);
  const breaker = scaleUpBreaker({ failures, limit, awaited: count, since: unjoined?.since }, now);
  const addsOneAtATime = breaker !== "closed";
  let stalled = breaker === "open" ? NOT_JOINING : undefined;
  if (unlaunched > 0) stalled = "Auto Scaling can't launch the group's instances";
  if (group.suspendedProcesses.includes("Launch")) stalled = "its Launch process is suspended";
  if (group.hasWeights) stalled = "it uses instance weights, which Drover can't scale";

  const isLaunchChanged = previous !== undefined && previous.launch !== launch;
  const outdatedIndex = isLaunchChanged
    ? [...nodes.values()].reduce((max, { index }) => Math.max(max, index), 0)
    : (previous?.outdatedIndex ?? 0);
  const current = [...nodes.values()].filter(
    (each) => isSchedulable(each) && each.index > outdatedIndex,
  );
  const template =
    templateOf(current.map(withSystemJobsOnly)) ??
    (isLaunchChanged ? undefined : previous?.template);
  const memory = {
    ...previous,
    name,
    launch,
    outdatedIndex,
    template,
    lacks,
    unjoined,
    failedZone,
    launching,
    noCapacityAt,
  };
  const coming = isOverdue ? 0 : count - unlaunched;
  const backoffSeconds = backoffSecondsLeft(noCapacityAt, now);
  return { ...group, nodes, memory, coming, unlaunched, backoffSeconds, stalled, addsOneAtATime };
}

/** Each further instance that fails to join restarts the breaker's cooldown. */
function unjoinedOf(
  ids: InstanceId[],
  previous: ScalingGroupState["unjoined"],
  index: number,
  now: Date,
): ScalingGroupState["unjoined"] {
  if (ids.length === 0) return undefined;
  return previous && ids.every((id) => previous.ids.includes(id))
    ? { ...previous, ids }
    : { ids, since: now, index };
}

/** Auto Scaling launches a large step in batches, so the wait begins anew with each new member. */
function launchingOf(
  { desiredCapacity, members }: SizedGroup,
  previous: ScalingGroupState | undefined,
  now: Date,
): ScalingGroupState["launching"] {
  const ids = members.filter(countsTowardsSize).map(({ instanceId }) => instanceId);
  const digest = hash("sha1", `${desiredCapacity} ${ids.sort()}`);
  return previous?.launching?.digest === digest ? previous.launching : { digest, since: now };
}
