import { hash } from "node:crypto";
import type { ClusterNode } from "../../core/cluster/picture.ts";
import type { Mode } from "../../core/cluster/ports/index.ts";
import type { TaskGroup } from "../../core/cluster/ports/workloads.ts";
import { isSameGroup, refOf } from "../../core/cluster/services.ts";
import { siteOf } from "../../core/cluster/sites.ts";
import { type Group, sharingSites } from "../../core/contracts/config/groups.ts";
import type { CapacityItem } from "../../core/contracts/stored/capacity.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { isAsPreferred, keepsSpread } from "../../core/disruption/placement.ts";
import { addressAt, areTasksBlocked } from "../../core/health/reach.ts";
import { isEmpty } from "./node-group.ts";
import type { Scaler } from "./ports.ts";

/** A site that shares its node pool with groups in AWS. */
export interface SharingSite {
  readonly config: Group;
  readonly mode: Mode;
  /** Its ready nodes, by the ids of their machines. */
  readonly nodes: ReadonlyMap<string, ClusterNode>;
  /** The state that the record keeps between passes: a digest of the ready nodes, and since when the site is stable. */
  readonly memory: NonNullable<CapacityItem["sites"]>[number];
  /**
   * The site has ready nodes, but is paused or has not been stable for long enough. Tasks may not last there, so Drover moves
   * no service voluntarily in the site's pool.
   */
  readonly isUnsettled: boolean;
}

interface SiteInputs {
  readonly nodes: readonly ClusterNode[];
  readonly before: CapacityItem;
  readonly now: Date;
}

/** A site is stable while the same nodes are ready, and the VPC reaches the tasks on its eligible nodes. */
export async function readSites(
  { config: { groups }, ports }: Scaler,
  { nodes: all, before, now }: SiteInputs,
): Promise<SharingSite[]> {
  const read = async (config: Group): Promise<SharingSite> => {
    const { name, site, join } = config;
    const pool = all.filter(
      ({ nodePool, status }) => nodePool === join.nodePool && status === "ready",
    );
    const nodes = pool.filter((node) => siteOf(node, groups) === config);
    const hasOverflow = pool.some((node) => !siteOf(node, groups) && !isEmpty(node));
    const addresses = hasOverflow
      ? nodes.flatMap((node) => (node.eligible && addressAt(config, [node.address])) || [])
      : [];
    const unreachable = await Promise.all(
      addresses.map((each) => areTasksBlocked(ports.probe, each)),
    );
    const digest = hash("sha1", `${nodes.map(({ id }) => id).sort()}`);
    const known = before.sites?.find((each) => each.name === name && each.nodes === digest);
    const memory =
      known && !unreachable.includes(true) ? known : { name, nodes: digest, since: now };
    const mode = (await ports.control.modes())(name);
    const isStable = now >= addSeconds(memory.since, site?.returnAfterSeconds ?? 0);
    const isUnsettled = nodes.length > 0 && (!isStable || mode === "pause");
    return {
      config,
      mode,
      nodes: new Map(nodes.map((node) => [node.name, node])),
      memory,
      isUnsettled,
    };
  };
  return Promise.all(sharingSites(groups).map(read));
}

export function sitesIn(nodePool: string, sites: readonly SharingSite[]): SharingSite[] {
  return sites.filter(({ config }) => config.join.nodePool === nodePool);
}

/**
 * Whether a replica in AWS should not move to the site: its job prefers AWS or spreads over both, or an earlier move has failed
 * since the site became stable.
 */
export function staysInAws(
  group: TaskGroup,
  origin: ClusterNode,
  { nodes, memory }: SharingSite,
  { before }: Pick<SiteInputs, "before">,
): boolean {
  const hasFailed = before.rebalancing?.moved.some(
    (move) => move.isBack && move.at >= memory.since && isSameGroup(move, refOf(group)),
  );
  const suits = (node: ClusterNode): boolean =>
    isAsPreferred(group, node, origin) && keepsSpread(group, node, origin);
  return hasFailed || ![...nodes.values()].some(suits);
}
