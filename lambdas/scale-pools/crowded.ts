import { rulesFor } from "../../core/cluster/job-rules.ts";
import {
  type ClusterNode,
  isSchedulable,
  type RunningAllocation,
} from "../../core/cluster/picture.ts";
import type { TaskGroup } from "../../core/cluster/ports/workloads.ts";
import { jobKey } from "../../core/cluster/services.ts";
import { disruptionOf } from "../../core/contracts/config/groups.ts";
import { isHybrid } from "../../core/contracts/ids.ts";
import type { Rebalancing } from "../../core/contracts/stored/capacity.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { hasData } from "../../core/data/task-group.ts";
import { simulatePlacement } from "../../core/disruption/placement.ts";
import { type NodeGroup, zonesOf } from "./node-group.ts";
import type { SharingSite } from "./sites.ts";
import type { Survey } from "./survey.ts";

/**
 * A candidate for rebalancing: a service with all replicas in one zone or on one node, or a service that runs in AWS
 * although its node pool has a site to which it could return.
 */
export interface Crowded {
  /** The replica to move, its node, and that node's group. */
  readonly allocation: RunningAllocation;
  readonly node: ClusterNode;
  readonly nodeGroup: NodeGroup;
  readonly count: number;
  /** Such as "in zone eu-central-1a". */
  readonly where: string;
  /** The schedulable nodes of the pool outside that failure domain. */
  readonly targets: readonly ClusterNode[];
  /** The site to which the replica returns. */
  readonly site?: SharingSite;
}

/** One pass has to be able to cordon all nodes of a move. */
export const MAX_CORDONED = 100;

/**
 * Finds the services on these groups' nodes whose replicas are all in one zone or on one node. A service on one node
 * can be listed twice: first for the zone, then for the node.
 */
export function findCrowded(nodeGroups: readonly NodeGroup[], survey: Survey): Crowded[] {
  const zones = zonesOf(survey.nodeGroups);
  const groups = groupsByNode(nodeGroups);
  const pools = Map.groupBy(survey.nodes.filter(isSchedulable), ({ nodePool }) => nodePool);
  // Many services share a failure domain.
  const targetsByDomain = new Map<string, ClusterNode[]>();
  return steadyServices(survey).flatMap((all) => {
    const [first, second] = all;
    const nodeGroup = first && groups.get(first.node);
    if (!second || !nodeGroup) return [];
    const zone = zones.get(first.node);
    const domains: [
      id: string | undefined,
      where: string,
      contains: (node: ClusterNode) => boolean,
    ][] = [
      [
        zone,
        `in zone ${zone}`,
        (node) => !isHybrid(node.name) && (zones.get(node) ?? zone) === zone,
      ],
      [first.node.id, `on node ${first.node.name}`, (node) => node === first.node],
    ];
    return domains.flatMap(([id, where, contains]) => {
      if (!all.every(({ node }) => zones.has(node) && contains(node))) return [];
      const pool = pools.get(first.node.nodePool) ?? [];
      const key = `${first.node.nodePool} ${id}`;
      const targets = targetsByDomain.getOrInsertComputed(key, () =>
        pool.filter((node) => !contains(node)),
      );
      const isMovable = targets.length > 0 && pool.length - targets.length <= MAX_CORDONED;
      return isMovable ? { ...first, nodeGroup, count: all.length, where, targets } : [];
    });
  });
}

export function groupsByNode(nodeGroups: readonly NodeGroup[]): Map<ClusterNode, NodeGroup> {
  return new Map(
    nodeGroups.flatMap((group) => [...group.nodes.values()].map((node) => [node, group] as const)),
  );
}

const BY_INDEX = new Intl.Collator("en", { numeric: true });

/**
 * The replicas of each service, sorted by index. Services with a stopping replica, or one on an unschedulable node, are left
 * out. A deployment replaces the lowest index first, so if that replica is the one to move, the others keep serving.
 */
export function steadyServices({ nodes }: Survey): Pick<Crowded, "allocation" | "node">[][] {
  const replicas = nodes.flatMap((node) =>
    node.allocations.flatMap((allocation) =>
      allocation.jobType === "service" ? { allocation, node } : [],
    ),
  );
  const services = Map.groupBy(
    replicas,
    ({ allocation }) => `${allocation.group} ${jobKey(allocation)}`,
  );
  return [...services.values()]
    .filter((all) =>
      all.every(({ allocation, node }) => !allocation.isStopping && isSchedulable(node)),
    )
    .map((all) => all.toSorted((a, b) => BY_INDEX.compare(a.allocation.name, b.allocation.name)));
}

/** Whether the replica leaves no data behind, and is sure to fit on one of the targets. */
export function canMove(crowded: Crowded, group: TaskGroup, survey: Survey): boolean {
  const { allocation, node, nodeGroup, count, targets } = crowded;
  const policy = disruptionOf(nodeGroup.config);
  const isPinned =
    group.maxParallel === 0 ||
    group.disk !== "plain" ||
    group.volumes.some(({ isExclusive }) => isExclusive) ||
    hasData(group, policy) ||
    rulesFor(group, policy).keepNode;
  // Jobs in node pool `all` are not moved: they may also run on nodes that the survey lacks.
  if (isPinned || group.count !== count || group.nodePool === "all") return false;
  const hosts = new Set([node, ...targets]);
  const otherNodes = survey.nodes.filter((each) => !hosts.has(each));
  const { unplaced, unverified } = simulatePlacement([{ name: allocation.name, group }], targets, {
    origin: node,
    otherNodes,
  });
  return unplaced.length + unverified.length === 0;
}

const MOVE_INTERVAL_SECONDS = 86_400;

/** The moves of the last 24 hours, oldest first. A service is rebalanced at most once a day. */
export function recentMoves({ before, now }: Survey): Rebalancing["moved"] {
  return (before.rebalancing?.moved ?? []).filter(
    ({ at }) => secondsBetween(at, now) < MOVE_INTERVAL_SECONDS,
  );
}
