import { isIngress, jobName } from "../../core/cluster/job-names.ts";
import type { ClusterNode } from "../../core/cluster/picture.ts";
import { isSchedulable } from "../../core/cluster/picture.ts";
import type { Host } from "../../core/cluster/ports/hosts.ts";
import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import { isSameGroup, refOf } from "../../core/cluster/services.ts";
import { datacenterOf } from "../../core/cluster/sites.ts";
import type { CapacityPolicy } from "../../core/contracts/config/capacity.ts";
import {
  type Demand,
  free,
  MAX_HOSTS,
  type Placement,
  simulatePlacement,
  whyInfeasible,
} from "../../core/disruption/placement.ts";
import { recentMoves } from "./crowded.ts";
import { demandsOn } from "./grow.ts";
import { isEmpty, isSystem, type NodeGroup, zonesOf } from "./node-group.ts";
import { type SharingSite, sitesIn, staysInAws } from "./sites.ts";
import { allocatable, DIMENSIONS, SpareCapacity, spareOf } from "./spare.ts";
import type { Drain, ShrinkSurvey } from "./survey.ts";

/** Limits the simulation, since each attempt to empty a node examines all other nodes. */
const MAX_ATTEMPTS = 30;

/** Simulates removing the nodes of a pool one after the other. */
export class Consolidation {
  readonly #survey: ShrinkSurvey;
  /** The schedulable nodes that stay, with the allocations that are planned for them. */
  readonly #hosts = new Map<ClusterNode, Host>();
  readonly #removed = new Set<ClusterNode>();
  /** Where each service runs or is planned. */
  readonly #nodesOf = new Map<string, Set<ClusterNode>>();
  /** The pool's total and used resources, excluding those of system jobs. */
  readonly #total = { cpu: 0, memory: 0 };
  readonly #used = { cpu: 0, memory: 0 };
  readonly #zones: ReadonlyMap<ClusterNode, string>;
  readonly #spare: SpareCapacity;
  readonly #sites: readonly SharingSite[];
  #attempts = 0;
  /** A job on a leaving node whose specification was not read, so that the capacity it needs is unknown. */
  #unread: JobRef | undefined;

  constructor(survey: ShrinkSurvey, nodePool: string) {
    this.#survey = survey;
    this.#zones = zonesOf(survey.nodeGroups);
    this.#spare = new SpareCapacity(survey, nodePool);
    this.#sites = sitesIn(nodePool, survey.sites);
    const nodes = survey.nodes.filter((each) => each.nodePool === nodePool && isSchedulable(each));
    for (const node of nodes) {
      this.#plan(node, node);
      for (const dimension of DIMENSIONS) {
        this.#total[dimension] += allocatable(node, dimension);
        this.#used[dimension] += allocatable(node, dimension) - free(node, dimension);
      }
    }
  }

  /**
   * Removes a node from the simulation if it is schedulable, no allocation is planned onto it, its services fit on the other
   * nodes, and the headroom stays free.
   * @returns why the node is needed; undefined if it was removed.
   */
  remove(node: ClusterNode, nodeGroup: NodeGroup): string | undefined {
    const { headroomPercent } = nodeGroup.config.capacity as CapacityPolicy;
    if (this.#isUnavailableOrPlannedOnto(node))
      return "needed for the services of another node that is being removed";
    if (this.#unread) return `Drover has not read job ${jobName(this.#unread)} yet`;
    const scarce = DIMENSIONS.find(
      (dimension) =>
        this.#used[dimension] * 100 >
        (this.#total[dimension] - allocatable(node, dimension)) * (100 - headroomPercent),
    );
    if (scarce) return `less than ${headroomPercent}% of the pool's ${scarce} would be free`;
    if (this.#isNeededForSpare(node, headroomPercent)) return "needed for capacity.spare";
    const ingress = this.#lastIngressOn(node);
    if (ingress) return `it has the last replica of ingress ${jobName(ingress)}`;
    if (!isEmpty(node)) {
      const site = this.#sites.find(({ isUnsettled }) => isUnsettled)?.config.join.datacenter;
      if (site)
        return `its services could move to ${site}, which is paused or has not been stable for long enough`;
      if (this.#attempts++ >= MAX_ATTEMPTS)
        return `Drover considers only the ${MAX_ATTEMPTS} emptiest nodes for removal`;
      const why =
        this.#checkMoveToOutdated(node, nodeGroup) ??
        this.#checkZoneSpread(node, nodeGroup) ??
        this.#evacuate(node, nodeGroup);
      if (why) return why;
    }
    this.#hosts.delete(node);
    this.#spare.count(node, -1);
    for (const dimension of DIMENSIONS) this.#total[dimension] -= allocatable(node, dimension);
    return undefined;
  }

  /** Reserves capacity for the services of these nodes, whose drains are pending or have begun. */
  reserve(leaving: readonly Pick<Drain, "node" | "nodeGroup">[]): void {
    this.#unread = leaving
      .flatMap(({ node }) => node.allocations)
      .find((each) => each.jobType === "service" && this.#survey.taskGroupOf(each) === "unread");
    for (const { node } of leaving) {
      this.#hosts.delete(node);
      if (this.#zones.has(node)) this.#spare.count(node, -1);
    }
    for (const { node, nodeGroup } of leaving.slice(0, MAX_ATTEMPTS))
      this.#evacuate(node, nodeGroup);
  }

  /** Planning an allocation onto a node replaces its `Host` object. A leaving or unschedulable node has none. */
  #isUnavailableOrPlannedOnto(node: ClusterNode): boolean {
    return this.#hosts.get(node) !== node;
  }

  #lastIngressOn(node: ClusterNode): JobRef | undefined {
    const others = this.#survey.nodes.filter(
      (each) => each !== node && (this.#hosts.has(each) || each.nodePool !== node.nodePool),
    );
    return node.allocations
      .filter((each) => isSystem(each) && isIngress(each, each.ports))
      .find(
        (replica) =>
          !others.some((each) => each.allocations.some((it) => isSameGroup(it, replica))),
      );
  }

  /**
   * Whether, without the node, some group of the pool would grow again for `capacity.spare`: now, or once jobs use the
   * headroom.
   */
  #isNeededForSpare(node: ClusterNode, headroomPercent: number): boolean {
    this.#spare.count(node, -1);
    const isNeeded = this.#survey.nodeGroups.some((each) => {
      const spare = each.config.join.nodePool === node.nodePool && spareOf(each);
      return (
        spare &&
        DIMENSIONS.some((dimension) => this.#spare.shortfall(spare, dimension, headroomPercent) > 0)
      );
    });
    this.#spare.count(node, 1);
    return isNeeded;
  }

  /**
   * Keeps the node if removing it could leave all replicas of a service in one zone: the other replicas share a zone, and
   * this node's replica does not fit outside it.
   * Nomad ignores zones and may place the replica there anyway, and rebalancing then has to move it.
   * So the node also stays if the service has used its one rebalancing move of the day.
   * @returns why the node has to stay.
   */
  #checkZoneSpread(node: ClusterNode, nodeGroup: NodeGroup): string | undefined {
    if (!nodeGroup.config.disruption.rebalance) return undefined;
    const staying = [...this.#hosts].filter(([each]) => each !== node);
    const demand = demandsOn(node, nodeGroup, this.#survey).find((each) => {
      const nodes = this.#nodesOf.get(serviceKey(each.group, each.group.name));
      const zones = new Set(
        staying.flatMap(([other]) => (nodes?.has(other) ? [this.#zones.get(other)] : [])),
      );
      if (zones.size !== 1 || zones.has(this.#zones.get(node))) return false;
      const hosts = staying.flatMap(([other, host]) =>
        zones.has(this.#zones.get(other)) ? [] : host,
      );
      const wasMoved = recentMoves(this.#survey).some((move) =>
        isSameGroup(move, refOf(each.group)),
      );
      return wasMoved || simulatePlacement([each], shortlist([each], hosts)).unplaced.length > 0;
    });
    return demand && `all replicas of job ${jobName(demand.group)} could end up in one zone`;
  }

  /**
   * Avoids moving a service to an outdated node, where the next roll would move it again. Nomad chooses the placement,
   * so an up-to-date node stays while any outdated node could take one of its services. An outdated node stays only if
   * it has a single-replica service that fits on both up-to-date and outdated nodes, since that service could be
   * restarted twice.
   * @returns why the node has to stay.
   */
  #checkMoveToOutdated(node: ClusterNode, nodeGroup: NodeGroup): string | undefined {
    const { outdated } = this.#survey;
    const { old = [], current = [] } = Object.groupBy(
      this.#survey.nodes.filter((each) => each !== node && isSchedulable(each)),
      (each) => (outdated.has(each) ? "old" : "current"),
    );
    const fits = (demand: Demand, hosts: readonly Host[]): boolean =>
      hosts.some((host) => !whyInfeasible(demand, host));
    const demand = demandsOn(node, nodeGroup, this.#survey).find(
      (each) =>
        fits(each, old) && (!outdated.has(node) || (each.group.count === 1 && fits(each, current))),
    );
    return demand && `job ${jobName(demand.group)} could move to an outdated node`;
  }

  /** Plans all of the node's services onto the other nodes, or none of them. @returns why they don't fit. */
  #evacuate(node: ClusterNode, nodeGroup: Drain["nodeGroup"]): string | undefined {
    const demands = demandsOn(node, nodeGroup, this.#survey).map((each) =>
      this.#confinedToAws(each, node),
    );
    const apart = this.#spreadApart(demands, node);
    const staying = [...this.#hosts].filter(([each]) => each !== node);
    const chosen = new Set(
      shortlist(
        apart,
        staying.map(([, host]) => host),
      ),
    );
    const targets = staying.filter(([, host]) => chosen.has(host));
    const hosts = targets.map(([, host]) => host);
    const otherNodes = this.#survey.nodes
      .filter((each) => each !== node && !this.#removed.has(each))
      .map((each) => this.#hosts.get(each) ?? each)
      .filter((host) => !chosen.has(host));
    // A job in node pool `all` may also run on nodes that the survey lacks, since it covers only some pools.
    const isSurveyComplete = demands.every(({ group }) => group.nodePool !== "all");
    const options = { origin: node, ...(isSurveyComplete && { otherNodes }) };
    const placement = simulatePlacement(apart, hosts, options);
    const why = describePlacementFailure(placement);
    if (why) return why;
    for (const [index, [target, host]] of targets.entries()) {
      const after = placement.hosts[index] as Host;
      if (after !== host) this.#plan(target, after);
    }
    this.#removed.add(node);
    return undefined;
  }

  /** Restricts a replica that has to stay in AWS to its own datacenter, so that capacity at sites does not count for it. */
  #confinedToAws(demand: Demand, origin: ClusterNode): Demand {
    const { group } = demand;
    const stays = (site: SharingSite): boolean => staysInAws(group, origin, site, this.#survey);
    if (this.#sites.length === 0 || !this.#zones.has(origin) || !this.#sites.every(stays))
      return demand;
    return { ...demand, group: { ...group, datacenters: [datacenterOf(origin)] } };
  }

  #plan(node: ClusterNode, host: Host): void {
    this.#hosts.set(node, host);
    for (const each of host.allocations) {
      const service = serviceKey(each, each.group);
      this.#nodesOf.getOrInsert(service, new Set()).add(node);
    }
  }

  /** If a service's other replicas are all on one node, one of the moving replicas has to be placed on a different node. */
  #spreadApart(demands: readonly Demand[], origin: ClusterNode): Demand[] {
    const services = Map.groupBy(demands, ({ group }) => serviceKey(group, group.name));
    return [...services].flatMap(([service, all]) => {
      const nodes = [...(this.#nodesOf.get(service) ?? [])];
      const others = nodes.filter((each) => each !== origin && this.#hosts.has(each));
      return all.map((demand, index) => {
        const { distinctHosts = "group" } = demand.group;
        const apart = { ...demand, group: { ...demand.group, distinctHosts }, keepsApart: true };
        return others.length === 1 && index === 0 ? apart : demand;
      });
    });
  }
}

/**
 * Limits the simulation in a large pool to the fullest hosts that each demand fits on. The emptiest host is always included,
 * since it explains why a demand fits nowhere.
 */
function shortlist(demands: readonly Demand[], hosts: readonly Host[]): readonly Host[] {
  if (hosts.length <= MAX_HOSTS) return hosts;
  const fullestFirst = hosts
    .map((host) => ({ host, memory: free(host, "memory"), cpu: free(host, "cpu") }))
    .sort((a, b) => a.memory - b.memory);
  const feasible = demands.flatMap((demand) => {
    const { memory, cpu } = demand.group.resources;
    let count = 0;
    return fullestFirst.filter((each) => {
      if (count >= MAX_HOSTS || each.memory < memory || each.cpu < cpu) return false;
      if (whyInfeasible(demand, each.host)) return false;
      count += 1;
      return true;
    });
  });
  return [...new Set([...feasible, ...fullestFirst.slice(-1)])].map(({ host }) => host);
}

function serviceKey({ namespace, jobId }: JobRef, group: string): string {
  return `${namespace} ${group} ${jobId}`;
}

function describePlacementFailure({
  unplaced: [unplaced],
  unverified: [unverified],
}: Placement): string | undefined {
  if (unplaced) {
    const job = `job ${jobName(unplaced.group)}`;
    return "keepsApart" in unplaced
      ? `all replicas of ${job} would be on one node`
      : `${job} fits on no other node (${unplaced.why})`;
  }
  return (
    unverified && `Drover can't evaluate ${unverified.what} of job ${jobName(unverified.group)}`
  );
}
