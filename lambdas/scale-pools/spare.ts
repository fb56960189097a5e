import type { ClusterNode } from "../../core/cluster/picture.ts";
import type { CapacityPolicy } from "../../core/contracts/config/capacity.ts";
import { free } from "../../core/disruption/placement.ts";
import { isSystem, type NodeGroup, withSystemJobsOnly, zonesOf } from "./node-group.ts";
import type { Survey } from "./survey.ts";

export const DIMENSIONS = ["cpu", "memory"] as const;
type Dimension = (typeof DIMENSIONS)[number];

/** A node's capacity, minus what its system jobs reserve. */
export function allocatable(node: ClusterNode, dimension: Dimension): number {
  return free(withSystemJobsOnly(node), dimension);
}

/** The calculation of `capacity.spare`. Growing and shrinking share it, so that neither undoes the other. */
export class SpareCapacity {
  readonly #zones: ReadonlyMap<ClusterNode, string>;
  readonly #byZone = new Map<string | undefined, Record<Dimension, number>>();
  readonly #used = { cpu: 0, memory: 0 };

  /**
   * A group's cordoned nodes count as capacity: cordons are temporary, and a drained node is replaced unless shrinking
   * found it unneeded.
   */
  constructor({ nodes, nodeGroups }: Survey, nodePool: string) {
    this.#zones = zonesOf(nodeGroups);
    for (const node of nodes.filter(
      (each) => each.nodePool === nodePool && each.status === "ready",
    )) {
      if (this.#zones.has(node) || node.eligible) this.count(node, 1);
      for (const { resources } of node.allocations.filter(
        (each) => !isSystem(each) && !each.isStopping,
      ))
        for (const dimension of DIMENSIONS) this.#used[dimension] += resources[dimension];
    }
  }

  /** Adds or subtracts a node's capacity. */
  count(node: ClusterNode, sign: 1 | -1): void {
    const zone = this.#zones.get(node);
    const total = this.#byZone.getOrInsert(zone, { cpu: 0, memory: 0 });
    for (const dimension of DIMENSIONS) total[dimension] += sign * allocatable(node, dimension);
  }

  /**
   * How much capacity is missing. Zero or less if there is enough.
   * @param headroomPercent is required in addition. Shrinking passes it, so that a small job does not make the pool grow again.
   */
  shortfall(
    spare: NonNullable<CapacityPolicy["spare"]>,
    dimension: Dimension,
    headroomPercent = 0,
  ): number {
    const used = (this.#used[dimension] * 100) / (100 - headroomPercent);
    const zones = [...this.#byZone.values()].map((each) => each[dimension]);
    const total = zones.reduce((sum, each) => sum + each, 0);
    if (spare === "zone") return used - (total - Math.max(0, ...zones));
    return (used * 100) / (100 - Number.parseInt(spare, 10)) - total;
  }
}

/**
 * The group's `capacity.spare`. The value `zone` is ignored for a group in a single zone, which can't make up for its
 * loss.
 */
export function spareOf({ config, zones }: NodeGroup): CapacityPolicy["spare"] {
  const { spare } = config.capacity ?? {};
  return spare === "zone" && zones.length < 2 ? undefined : spare;
}

/** The minimum number of nodes that a group has to add for `capacity.spare`. Once they have joined, a pass counts again. */
export function missingNodes(nodeGroup: NodeGroup, survey: Survey): number {
  const { config, memory, members, nodes, zones } = nodeGroup;
  const spare = spareOf(nodeGroup);
  const { template } = memory;
  if (!spare || !template) return 0;
  // If one zone is well ahead of the others, new nodes probably come up only there. No number of them covers that
  // zone's loss.
  const ready = members.filter(({ instanceId }) => nodes.get(instanceId)?.status === "ready");
  const sizes = zones.map((zone) => ready.filter((each) => each.zone === zone).length);
  const [largest = 0, second = 0] = sizes.sort((a, b) => b - a);
  if (spare === "zone" && largest > second + 1) return 0;
  const capacity = new SpareCapacity(survey, config.join.nodePool);
  const counts = DIMENSIONS.map((dimension) =>
    template.capacity[dimension] > 0
      ? Math.ceil(capacity.shortfall(spare, dimension) / template.capacity[dimension])
      : 0,
  );
  return Math.max(0, ...counts);
}
