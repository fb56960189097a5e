import { jobName, parentOf } from "../../core/cluster/job-names.ts";
import type { ClusterNode, Failure } from "../../core/cluster/picture.ts";
import { isSchedulable } from "../../core/cluster/picture.ts";
import type { Host } from "../../core/cluster/ports/hosts.ts";
import type { TaskGroup } from "../../core/cluster/ports/workloads.ts";
import type { CapacityItem, WaitingJob } from "../../core/contracts/stored/capacity.ts";
import { listed, oneLine } from "../../core/contracts/util/text.ts";
import { earlier, secondsBetween } from "../../core/contracts/util/time.ts";
import { describeAlternatives } from "../../core/disruption/alternatives.ts";
import { demandOf } from "../../core/disruption/moves.ts";
import {
  allowsDatacenter,
  type Demand,
  firstFreeName,
  simulatePlacement,
  unverifiable,
} from "../../core/disruption/placement.ts";
import { hasCsiVolumes, ZONE } from "../../core/disruption/volumes.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { isEmpty, NOT_JOINING, type NodeGroup } from "./node-group.ts";
import { newHost } from "./node-template.ts";
import { missingNodes } from "./spare.ts";
import { type Drain, familyOf, isEntryOf, type Queued, type Survey } from "./survey.ts";

/** The scale-up of one group for the waiting allocations. */
export interface ScaleUp {
  readonly nodeGroup: NodeGroup;
  /** The nodes that are launching or to be added, with the allocations that are planned for them. */
  readonly planned: Host[];
  /** How many nodes to add. */
  added: number;
  /** The jobs, drains or spare capacity for which the nodes are added. */
  readonly reasons: Set<string>;
  /** The group's nodes could take allocations that are waiting. */
  isWanted: boolean;
  /** Some of those allocations do not fit even on the planned nodes of all groups. */
  isNeeded: boolean;
}

export interface Growth {
  readonly scaleUps: readonly ScaleUp[];
  /** The jobs that have waited longest come first. */
  readonly jobs: WaitingJob[];
  readonly drains: NonNullable<CapacityItem["drains"]>;
}

/** Limits a job's reason and detail. They can quote long constraints, and the record has to stay small. */
const MAX_TEXT_LENGTH = 300;

/** Decides how many nodes each group has to add for the waiting jobs and the drains that lack capacity. */
export function planGrowth(survey: Survey): Growth {
  const scaleUps = survey.nodeGroups.map((nodeGroup): ScaleUp => {
    const { template } = nodeGroup.memory;
    const planned = template
      ? Array.from({ length: nodeGroup.coming }, () => newHost(template))
      : [];
    return { nodeGroup, planned, added: 0, reasons: new Set(), isWanted: false, isNeeded: false };
  });
  // Nodes that shrinking has cordoned count as capacity, since they become eligible again when allocations wait.
  const removalRequested = new Set<unknown>(
    survey.before.unneeded.flatMap(({ instanceId, askedAt }) => (askedAt ? instanceId : [])),
  );
  const cordonedForRemoval = survey.nodeGroups.flatMap(({ nodes }) =>
    [...nodes.values()].filter(
      (node) => removalRequested.has(node.instanceId) && !isSchedulable(node),
    ),
  );
  const usable = new Set([...survey.nodes.filter(isSchedulable), ...cordonedForRemoval]);
  const present = {
    hosts: [...usable].map(asStarting),
    otherNodes: survey.nodes.filter((each) => !usable.has(each)),
  };
  const largestFirst = survey.queue.toSorted(
    ({ group: { resources: a } }, { group: { resources: b } }) =>
      b.memory - a.memory || b.cpu - a.cpu,
  );
  const jobs = largestFirst.map((queued) => {
    const job = planJob(queued, present, scaleUps, survey);
    return {
      ...job,
      reason: oneLine(job.reason, MAX_TEXT_LENGTH),
      detail: oneLine(job.detail, MAX_TEXT_LENGTH),
    };
  });
  const forDrains = hostsForDrains([...usable], survey).map((host, index) => ({
    ...host,
    // With what is planned for the waiting jobs.
    allocations: present.hosts[index]?.allocations ?? host.allocations,
  }));
  const drains = planUrgentDrains(forDrains, scaleUps, survey);
  planBlockedDrains(scaleUps, survey);
  planSpareCapacity(scaleUps, survey);
  return { scaleUps, drains, jobs: jobs.sort((a, b) => a.since.getTime() - b.since.getTime()) };
}

/** A new node is ready before its CSI plugins and devices are. That is no reason to add another node or to reject this one. */
function asStarting(host: Host): Host {
  return {
    ...host,
    csiPlugins: undefined,
    devices: host.devices?.length ? host.devices : undefined,
  };
}

/**
 * The nodes as a drain may count on them. A waiting job tries out whether a group's nodes get devices, but a drain expects
 * devices only from groups that have them.
 */
function hostsForDrains(nodes: readonly ClusterNode[], survey: Survey): Host[] {
  const withDevices = new Set(
    survey.nodeGroups.flatMap((each) => (hasDevices(each, survey) ? [...each.nodes.values()] : [])),
  );
  return nodes.map((node) =>
    withDevices.has(node) ? asStarting(node) : { ...asStarting(node), devices: node.devices },
  );
}

/** A draining node is no longer part of its group's template, so it is asked too. */
function hasDevices(group: NodeGroup, { drains }: Survey): boolean {
  return (
    group.memory.template?.devices !== undefined ||
    drains.some(({ nodeGroup, node }) => nodeGroup === group && node.devices?.length)
  );
}

/**
 * Nomad places an allocation within a second of finding capacity. If it has not done so after this time, there is an obstacle
 * that Drover does not model.
 */
const PLACEMENT_SECONDS = 30;
/** The same for a job with CSI volumes or devices, whose plugins and drivers may have to start first. */
const PLUGIN_PLACEMENT_SECONDS = 600;
/**
 * If a group's new node lacked a job's device, the group is tried again after this time, or once the job's wait has doubled if
 * that is later.
 */
const DEVICE_RETRY_SECONDS = 3_600;

function planJob(
  queued: Queued,
  present: { readonly hosts: Host[]; readonly otherNodes: readonly Host[] },
  scaleUps: readonly ScaleUp[],
  survey: Survey,
): WaitingJob {
  const { evaluation, group, count } = queued;
  const failure = evaluation?.failures.get(group.name);
  const job = waitingJobOf(queued, failure, survey);
  if (evaluation?.isSystem) {
    return {
      ...job,
      nodeHelps: "no",
      detail: "a system job needs capacity on the existing nodes: adding nodes does not help",
    };
  }
  const demand = { name: missingReplicaOf(group, survey), group };
  const ofPool = scaleUps.filter(({ nodeGroup }) => isInPool(nodeGroup, group));
  if (ofPool.length === 0) {
    const pools = [...new Set(scaleUps.map(({ nodeGroup }) => nodeGroup.config.join.nodePool))];
    const detail = `none of Drover's Auto Scaling groups joins node pool ${group.nodePool}; they join ${listed(pools)}`;
    return { ...job, detail };
  }
  const isManaged = ofPool.some(({ nodeGroup }) => nodeGroup.config.capacity);
  const fits = isManaged && place(demand, 1, [...present.hosts], present.otherNodes) > 0;
  job.fitsSince = fits ? (job.fitsSince ?? survey.now) : undefined;
  // The job has seemed to fit on an existing node for some time, and Nomad still has not placed it.
  const isUnexplained =
    evaluation !== undefined &&
    secondsBetween(job.fitsSince ?? survey.now, survey.now) >=
      (hasCsiVolumes(group) || group.devices ? PLUGIN_PLACEMENT_SECONDS : PLACEMENT_SECONDS);
  for (const { nodeGroup } of ofPool) {
    const isOnTrial = job.tried.includes(nodeGroup.name) && !job.refusedBy.includes(nodeGroup.name);
    if (!isOnTrial || !newNodesDoNotHelp(nodeGroup, demand, survey, isUnexplained)) continue;
    job.refusedBy.push(nodeGroup.name);
    job.refusedAt = survey.now;
  }

  const assessed = ofPool.map((scaleUp) => ({
    scaleUp,
    ...assessNewNode(scaleUp.nodeGroup, demand, survey, failure),
  }));
  const options = assessed.flatMap(({ scaleUp, refusal, isCertain }) =>
    refusal || job.refusedBy.includes(scaleUp.nodeGroup.name)
      ? []
      : { scaleUp, isCertain: isCertain && !isUnexplained },
  );
  if (options.length === 0) {
    const refusals = assessed.map(
      ({
        scaleUp,
        refusal = "Nomad placed none of these allocations on the group's newest node",
      }) => `group ${scaleUp.nodeGroup.name}: ${refusal}`,
    );
    const future = ofPool.flatMap(({ nodeGroup }) => nodeGroup.memory.template ?? []);
    const nodes = [...survey.nodes, ...future.map((template) => newHost(template))];
    const details = [describeAlternatives(group, nodes) ?? [], refusals].flat();
    return { ...job, nodeHelps: "no", detail: listed(details, "; ") };
  }
  for (const { scaleUp } of options) scaleUp.isWanted = true;
  job.helpedBy = options.map(({ scaleUp }) => scaleUp.nodeGroup.name);
  const isCertain = options.some((each) => each.isCertain);
  const nodeHelps = isCertain ? "yes" : "unknown";
  const placed =
    fits && !isUnexplained ? place(demand, count, present.hosts, present.otherNodes) : 0;
  if (placed === count || (placed > 0 && !isCertain)) {
    return { ...job, nodeHelps, detail: "a node has capacity for it" };
  }
  const { used, detail } = planOnNewNodes(demand, count - placed, options, `job ${jobName(job)}`);
  const tried = used.filter(({ mode }) => mode === "act").map(({ name }) => name);
  return { ...job, nodeHelps, detail, tried: [...new Set([...job.tried, ...tried])] };
}

/** The name of the first replica that does not run. It matters only with `per_alloc` volumes. */
function missingReplicaOf(group: TaskGroup, { nodes }: Survey): string {
  if (!group.volumes.some(({ perAlloc }) => perAlloc)) return firstFreeName(group, new Set());
  const running = nodes
    .flatMap(({ allocations }) => allocations)
    .filter(({ namespace, isStopping }) => namespace === group.namespace && !isStopping);
  return firstFreeName(group, new Set(running.map(({ name }) => name)));
}

/**
 * The job's entry for the record. It remembers which groups have grown for the job (`tried`), and whose new nodes did
 * not help (`refusedBy`). Both are reset if the job has changed or was partly placed, or if a retry is due.
 */
function waitingJobOf(
  { evaluation, group, version, count }: Queued,
  failure: Failure | undefined,
  { before, nodeGroups, now }: Survey,
): WaitingJob {
  const known = before.jobs.find((each) => isEntryOf(each, group));
  const isSame = known?.version === version && count >= known.count;
  const same = isSame && !(group.devices && isRetryDue(known, now)) ? known : undefined;
  // A change of the group's launch settings drops its template. The refusal goes with it, since new nodes may differ.
  const hasTemplate = (name: string): boolean =>
    nodeGroups.some((nodeGroup) => nodeGroup.name === name && nodeGroup.memory.template);
  return {
    namespace: group.namespace,
    jobId: parentOf(group.jobId),
    taskGroup: group.name,
    nodePool: group.nodePool,
    count,
    since: known?.since ?? earlier(evaluation?.createdAt ?? now, now),
    reason: failure?.reason ?? (evaluation ? "Nomad gives no reason" : "its scaling has timed out"),
    nodeHelps: "unknown",
    detail: "",
    version,
    fitsSince: same?.fitsSince,
    tried: same?.tried ?? [],
    refusedBy: same?.refusedBy.filter(hasTemplate) ?? [],
    refusedAt: same?.refusedAt,
  };
}

function isRetryDue({ since, refusedBy, refusedAt = since }: WaitingJob, now: Date): boolean {
  const seconds = Math.max(DEVICE_RETRY_SECONDS, secondsBetween(since, refusedAt));
  return refusedBy.length > 0 && secondsBetween(refusedAt, now) >= seconds;
}

function isInPool({ config }: NodeGroup, { nodePool }: Pick<TaskGroup, "nodePool">): boolean {
  return nodePool === "all" || nodePool === config.join.nodePool;
}

/** Whether the group's newest nodes show that more of them would not help the demand. */
function newNodesDoNotHelp(
  nodeGroup: NodeGroup,
  demand: Demand,
  survey: Survey,
  isUnexplained: boolean,
): boolean {
  const nodes = [...nodeGroup.nodes.values()]
    .filter(isSchedulable)
    .sort((a, b) => b.index - a.index);
  const [newest] = nodes;
  if (!newest || nodeGroup.coming > 0 || runsOn(newest, demand)) return false;
  // The demand seems to fit on the newest node, but does not run there. For a job with devices, that proves something
  // only if the node is empty: otherwise another job may have taken the devices.
  if (!whyNoFit(demand, newest, survey)) {
    return isUnexplained && (isEmpty(newest) || !demand.group.devices);
  }
  // Auto Scaling launches in the emptiest zone, so each other zone may get two nodes before the required zone gets one.
  const { template } = nodeGroup.memory;
  const zone = newest.properties.get(ZONE);
  const isInWrongZone = template && zone && whyNoFit(demand, newHost(template, zone), survey);
  const tries = isInWrongZone ? 2 * nodeGroup.zones.length - 1 : 1;
  return nodes.length >= tries && nodes.slice(0, tries).every(isEmpty);
}

/** Why the host, which may be a new one, can't take one more allocation of the demand. */
function whyNoFit(demand: Demand, host: Host, { nodes }: Survey): string | undefined {
  const otherNodes = nodes.filter((each) => each !== host);
  return simulatePlacement([demand], [asStarting(host)], { otherNodes }).unplaced[0]?.why;
}

function runsOn({ allocations }: ClusterNode, { group }: Demand): boolean {
  const family = familyOf(group);
  return allocations.some((each) => each.group === group.name && familyOf(each) === family);
}

/**
 * Whether a new node of the group would take the demand. `refusal` says why not. `isCertain` is false if Drover can't
 * evaluate all constraints, or if the answer depends on the zone in which the node launches.
 */
function assessNewNode(
  nodeGroup: NodeGroup,
  demand: Demand,
  survey: Survey,
  failure?: Failure,
): { readonly refusal?: string; readonly isCertain: boolean } {
  const { template } = nodeGroup.memory;
  if (!template) {
    const { datacenter } = nodeGroup.config.join;
    if (!datacenter || allowsDatacenter(demand.group, datacenter)) return { isCertain: false };
    return {
      refusal: `its nodes join datacenter ${datacenter}, which the job does not allow`,
      isCertain: false,
    };
  }
  const host = newHost(template);
  const inZones = host.properties.has(ZONE)
    ? nodeGroup.zones.map((zone) => newHost(template, zone))
    : [];
  const refusalsByZone = [host, ...inZones].map((each) => whyNoFit(demand, each, survey));
  if (!refusalsByZone.includes(undefined)) {
    return { refusal: `a new node could not run the job (${refusalsByZone[0]})`, isCertain: false };
  }
  const fitsInEveryZone = refusalsByZone.every((why) => !why);
  // With `distinct_property`, a new node helps only if its value of the property is not used up, and that value is
  // unknown.
  if (demand.group.distinctProperties.length > 0) return { isCertain: false };
  if (unverifiable(demand, host).length === 0) return { isCertain: fitsInEveryZone };
  const nodes = [...nodeGroup.nodes.values()].filter(isSchedulable);
  const isProven = nodes.some((node) => runsOn(node, demand));
  const isFiltered = failure?.kind === "filtered" && !demand.group.devices;
  if (isFiltered && fitsInEveryZone && !isProven && nodes.length > 0) {
    return { refusal: "Nomad's constraint checks exclude the group's nodes", isCertain: false };
  }
  return { isCertain: fitsInEveryZone && (isProven || failure?.kind === "full") };
}

interface Option {
  readonly scaleUp: ScaleUp;
  readonly isCertain: boolean;
}

/**
 * Plans the allocations on nodes that are launching, and adds nodes for the rest. If it is uncertain that a new node takes the
 * demand, only one node is added at a time.
 */
function planOnNewNodes(
  demand: Demand,
  count: number,
  options: readonly Option[],
  reason: string,
): { readonly used: readonly NodeGroup[]; readonly detail: string } {
  const used = new Set<NodeGroup>();
  let left = count;
  for (const { scaleUp, isCertain } of options) {
    const placed = place(demand, left, scaleUp.planned);
    const awaitsFirstNode = !isCertain && left > 0 && scaleUp.nodeGroup.coming + scaleUp.added > 0;
    if (placed > 0 || awaitsFirstNode) used.add(scaleUp.nodeGroup);
    left = awaitsFirstNode ? 0 : left - placed;
  }
  const preferred = options.toSorted(
    (a, b) =>
      a.scaleUp.nodeGroup.backoffSeconds - b.scaleUp.nodeGroup.backoffSeconds ||
      Number(b.isCertain) - Number(a.isCertain),
  );
  for (const { scaleUp, isCertain } of preferred) {
    const { template } = scaleUp.nodeGroup.memory;
    while (left > 0 && !growthBlocker(scaleUp)) {
      const hosts = template ? [newHost(template)] : [];
      const placed = place(demand, left, hosts);
      left = isCertain && placed > 0 ? left - placed : 0;
      scaleUp.planned.push(...hosts);
      scaleUp.added += 1;
      scaleUp.reasons.add(reason);
      used.add(scaleUp.nodeGroup);
    }
  }
  const details = [...used].map(({ name, mode, coming }) =>
    mode === "act" || coming > 0
      ? `group ${name} adds nodes for it`
      : `group ${name} would grow, but the mode is ${mode}`,
  );
  for (const { scaleUp } of left > 0 ? options : []) {
    scaleUp.isNeeded = true;
    details.push(`group ${scaleUp.nodeGroup.name} can't grow: ${growthBlocker(scaleUp)}`);
  }
  return { used: [...used], detail: listed(details, "; ") };
}

/** Plans up to `count` allocations, and updates `hosts` in place. @returns how many fit. */
function place(
  demand: Demand,
  count: number,
  hosts: Host[],
  otherNodes: readonly Host[] = [],
): number {
  const placement = simulatePlacement([{ ...demand, count }], hosts, { otherNodes });
  Object.assign(hosts, placement.hosts);
  return count - (placement.unplaced[0]?.count ?? 0);
}

function growthBlocker({ nodeGroup, added }: ScaleUp): string | undefined {
  if (!nodeGroup.config.capacity) return "its configuration has no capacity section";
  if (nodeGroup.mode === "pause") return "it is paused";
  if (nodeGroup.addsOneAtATime && added > 0) return NOT_JOINING;
  const isFull = nodeGroup.desiredCapacity + added >= nodeGroup.maxSize;
  return (
    nodeGroup.stalled ?? (isFull ? `it has reached its maximum of ${nodeGroup.maxSize}` : undefined)
  );
}

/** Adds nodes for `capacity.spare`, but not while nodes of the pool are launching: their capacity is known once they join. */
function planSpareCapacity(scaleUps: readonly ScaleUp[], survey: Survey): void {
  for (const ofPool of Map.groupBy(
    scaleUps,
    ({ nodeGroup }) => nodeGroup.config.join.nodePool,
  ).values()) {
    for (const scaleUp of ofPool) {
      if (ofPool.some(({ added, nodeGroup }) => added + nodeGroup.coming > 0)) break;
      const count = missingNodes(scaleUp.nodeGroup, survey);
      while (scaleUp.added < count && !growthBlocker(scaleUp)) scaleUp.added += 1;
      if (scaleUp.added > 0) scaleUp.reasons.add("spare capacity");
      scaleUp.isNeeded ||= scaleUp.added < count;
    }
  }
}

/** Limits the drains of one pass, since the simulation of each examines all nodes. */
const MAX_DRAINS = { urgent: 50, blocked: 10 };

/** Adds capacity for all drains that have a deadline. Running drains reserve their capacity first, then the others in order. */
function planUrgentDrains(
  present: readonly Host[],
  scaleUps: readonly ScaleUp[],
  survey: Survey,
): Growth["drains"] {
  const waiting = survey.drains.filter(({ record }) => {
    const { needsCapacity, isBlocked } = statusOf(record);
    return needsCapacity && !isBlocked;
  });
  if (waiting.length === 0) return [];
  const reserved = survey.drains
    .filter(({ node }) => node.draining)
    .flatMap(({ node, nodeGroup }) => demandsOn(node, nodeGroup, survey));
  let { hosts } = simulatePlacement(reserved, present);
  return waiting.slice(0, MAX_DRAINS.urgent).map((drain) => {
    const { node, nodeGroup, record } = drain;
    const placement = simulatePlacement(demandsOn(node, nodeGroup, survey), hosts, {
      origin: node,
    });
    hosts = placement.hosts;
    const used = planNodesForDrain(drain, placement.unplaced, scaleUps, survey);
    return { nodeId: record.nodeId, getsCapacity: used.some(({ mode }) => mode === "act") };
  });
}

/**
 * Adds capacity for one blocked drain per node pool. The drained node's replacement then provides capacity for the next
 * drain.
 */
function planBlockedDrains(scaleUps: readonly ScaleUp[], survey: Survey): void {
  const byPool = Map.groupBy(
    survey.drains.filter(isBlockedForCapacity),
    ({ node }) => node.nodePool,
  );
  for (const drains of byPool.values()) {
    for (const drain of drains.slice(0, MAX_DRAINS.blocked)) {
      const { node, nodeGroup } = drain;
      const others = hostsForDrains(
        survey.nodes.filter((each) => each !== node && isSchedulable(each)),
        survey,
      );
      const { unplaced } = simulatePlacement(demandsOn(node, nodeGroup, survey), others, {
        origin: node,
      });
      if (planNodesForDrain(drain, unplaced, scaleUps, survey).length > 0) break;
    }
  }
}

/** More nodes do nothing for a drain that only a change of the job or the policy can unblock. */
function isBlockedForCapacity({ record }: Drain): boolean {
  const { needsCapacity, isBlocked } = statusOf(record);
  return needsCapacity && isBlocked;
}

/** @returns the groups whose new nodes are going to take some of the demands. */
function planNodesForDrain(
  { node, record }: Drain,
  unplaced: readonly Demand[],
  scaleUps: readonly ScaleUp[],
  survey: Survey,
): NodeGroup[] {
  const ofPool = scaleUps.filter(({ nodeGroup }) => isInPool(nodeGroup, node));
  // A node that was added for a drain has to stay until the drain begins.
  for (const scaleUp of ofPool) scaleUp.isWanted = true;
  return unplaced.flatMap((demand) => {
    const options = ofPool.flatMap((scaleUp) => {
      if (demand.group.devices && !hasDevices(scaleUp.nodeGroup, survey)) return [];
      const { refusal, isCertain } = assessNewNode(scaleUp.nodeGroup, demand, survey);
      return refusal || newNodesDoNotHelp(scaleUp.nodeGroup, demand, survey, false)
        ? []
        : { scaleUp, isCertain };
    });
    return planOnNewNodes(demand, 1, options, `the drain of ${record.nodeId}`).used;
  });
}

/** The placements that a node's services need on other nodes: one demand per allocation to place. */
export function demandsOn(
  { allocations }: ClusterNode,
  { config }: Pick<NodeGroup, "config">,
  { taskGroupOf }: Survey,
): Demand[] {
  return allocations.flatMap((allocation) => {
    const group = allocation.jobType === "service" && taskGroupOf(allocation);
    if (typeof group !== "object" || allocation.isStopping) return [];
    const { count, ...demand } = demandOf(allocation.name, group, config.disruption);
    return Array<Demand>(count ?? 1).fill(demand);
  });
}
