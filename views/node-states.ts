import { readScalingGroup } from "../core/clients/aws/scaling-group.ts";
import { expandEntries } from "../core/contracts/config/group-names.ts";
import { nodesOf } from "../core/contracts/config/groups.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { isHybrid } from "../core/contracts/ids.ts";
import { isInService, isTerminating, lifecycleOf } from "../core/contracts/lifecycle.ts";
import { isFallback } from "../core/contracts/stored/node-item.ts";
import { conditionNamed } from "../core/health/conditions.ts";
import { describeVolume } from "../core/health/kept-volumes.ts";
import { type NodeStatus, statusOf } from "../core/nodes/status.ts";
import { volumesOn } from "./kept-volumes.ts";
import { type ComparedNode, compareNodes, consulText, hasActiveOperation } from "./nodes.ts";
import type { Answer } from "./sources/answer.ts";
import type { Cluster } from "./sources/watch.ts";
import type { NodeState, NodeView, Pool } from "./types.ts";
import { operationProgressOf } from "./work.ts";

/** What the sources say about a node, with the view of it that the browser gets. */
export interface DescribedNode extends ComparedNode {
  readonly view: NodeView;
}

/** All nodes, compared as in `drover nodes`. A source's stale data is still shown, but causes no disagreement. */
export function describeNodes(cluster: Cluster): DescribedNode[] {
  const { groups, nomad, consul, outdated, work, control } = cluster.sources;
  const members = (groups.value ?? [])
    .map(readScalingGroup)
    .flatMap(({ name, members }) =>
      members.map((member) => ({ ...member, group: name, isHealthy: member.healthy })),
    );
  const zones = new Map<string, string>(members.map(({ instanceId, zone }) => [instanceId, zone]));
  const names: string[] = (groups.value ?? []).flatMap((group) => group.AutoScalingGroupName ?? []);
  const compare = (field: "value" | "fresh") => {
    const sources = {
      autoScaling: toAnswer(groups[field] && members),
      nomad: toAnswer(nomad[field]),
      consul: toAnswer(consul[field]),
      records: toAnswer(work[field] && [...cluster.records.values()]),
    };
    return compareNodes(sources, { isAllOurs: true }).nodes;
  };
  const all = compare("value");
  const isStale = [groups, nomad, consul, work].some(({ value, fresh }) => value !== fresh);
  const freshDisagreements = new Map(
    (isStale ? compare("fresh") : all).map((row) => [row.node, row.disagreements]),
  );
  return all.map((row) => {
    const { node: id, group, record } = row;
    // Other groups and warm pools are not read, so a missing instance is no disagreement for their nodes.
    const isListed = names.includes(group ?? "") && record?.finished?.outcome !== "warmed";
    const disagreements = (freshDisagreements.get(id) ?? []).filter(
      ({ kind }) => isListed || !kind.endsWith("-without-instance"),
    );
    const volumes = volumesOn(id, control.fresh?.sweep, new Date());
    const view = {
      id,
      nomadId: row.nomad[0]?.id.slice(0, 8),
      group: group ?? siteGroupOf(row, cluster.config),
      zone: zones.get(id),
      state: stateOf(row, nomad.fresh !== undefined),
      consul: consul.fresh && row.consul.map(consulText).join(", "),
      isOutdated: outdated.value?.has(id) ?? false,
      contradictions: disagreements.map(({ text }) => text),
      ...(volumes[0] && { volumes: volumes.map(({ name, usage }) => describeVolume(name, usage)) }),
      work: record && hasActiveOperation(record) ? operationProgressOf(record) : undefined,
    };
    return { ...row, disagreements, view };
  });
}

/** No Auto Scaling group lists the machines of a site, so Nomad's datacenter tells where each is. */
function siteGroupOf({ node, nomad }: ComparedNode, { groups }: Config): string | undefined {
  if (!isHybrid(node)) return undefined;
  return groups.find(
    ({ site, name, join }) => site && (join.datacenter ?? name) === nomad[0]?.datacenter,
  )?.name;
}

function toAnswer<Value>(value: Value | undefined): Answer<Value> {
  return value ? { kind: "said", value } : { kind: "not-asked", because: "it has not answered" };
}

/**
 * Drover's record takes precedence over Nomad, since it is polled more often and is available even if Nomad is
 * unreachable. But only Nomad's response makes a node `ready`.
 */
function stateOf({ instance, nomad, record }: ComparedNode, isNomadLive: boolean): NodeState {
  const node = isNomadLive ? nomad[0] : undefined;
  const status: Partial<NodeStatus> = record && hasActiveOperation(record) ? statusOf(record) : {};
  const { isEmpty, isGone, condition } = status;
  const { stage } = lifecycleOf(instance?.lifecycleState);
  if (!isEmpty && !isGone && (status.hasBegun || node?.isDraining)) return "draining";
  if (stage === "terminating" || status.isTerminationOrdered || isGone || (isEmpty && !instance))
    return "leaving";
  if (stage === "launching" || node?.status === "initializing") return "initializing";
  // Without Nomad, healing's verdict distinguishes a node that is down from a node that is up and whose tasks fail.
  const isDown = condition?.isConfirmed && !conditionNamed(condition.verdict)?.cordons;
  if (node ? node.status !== "ready" : isDown) return "down";
  if (status.isIneligible || (!node && status.wasCordonedByHealing) || node?.isEligible === false)
    return "ineligible";
  if (node) return "ready";
  return stage === "in-service" ? "in service" : "other";
}

/**
 * The node pools, each with its unavailable nodes and its disruption budget. This is only for display: Drover's Lambda
 * functions compute the budget themselves, from current data.
 */
export function poolsOf({ config, sources }: Cluster, nodes: readonly DescribedNode[]): Pool[] {
  const found = sources.groups.value?.map(readScalingGroup);
  if (!found) return [];
  const serving: NodeState = sources.nomad.fresh ? "ready" : "in service";
  const entries = config.groups.filter(({ site }) => !site);
  const inAws = expandEntries(
    entries,
    found.map(({ name }) => name),
  );
  return [...Map.groupBy(inAws, ({ join }) => join.nodePool)].map(([name, configured]) => {
    const groups: string[] = configured.map((group) => group.name);
    const size = found
      .filter((group) => groups.includes(group.name))
      .reduce((sum, group) => sum + group.desiredCapacity, 0);
    const poolNodes = nodes.filter(
      ({ group = "", instance }) => instance && groups.includes(group),
    );
    const inService = poolNodes.filter(({ instance }) => instance && isInService(instance));
    const unavailable = inService.filter(({ view, record, nomad: [node] }) => {
      // A cordon that only steers placements takes no replica away.
      const isSteered = view.state === "ineligible" && node?.cordon && node.cordon.by !== "unknown";
      const isServing = view.state === serving || isSteered;
      return !isFallback(record) && (!isServing || (record && statusOf(record).holdsSlot));
    });
    const leaving = poolNodes.filter(({ instance }) => instance && isTerminating(instance));
    // A terminating node and its launching replacement count as one unavailable node.
    const away = unavailable.length + Math.max(leaving.length, size - inService.length);
    const mayBeAway = Math.min(
      ...configured.map(({ budget }) => nodesOf(budget.pool, inService.length + leaving.length)),
    );
    return {
      name,
      groups,
      size,
      away,
      mayBeAway,
    };
  });
}
