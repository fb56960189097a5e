import { instanceOf } from "../core/cluster/identity.ts";
import { InstanceId } from "../core/contracts/ids.ts";
import { isInService, isTerminating } from "../core/contracts/lifecycle.ts";
import type { NodeItem } from "../core/contracts/stored/node-item.ts";
import { statusOf } from "../core/nodes/status.ts";
import { answered } from "./sources/answer.ts";
import type { ConsulView, GroupInstance, NomadView, Sources } from "./sources/nodes.ts";

interface Selection {
  /** Only nodes of these groups. @default all groups with a node that Nomad, Consul or Drover knows */
  readonly groups?: readonly string[];
  /** Only Drover's groups were read from Auto Scaling, so no group is left out as unrelated. */
  readonly isAllOurs?: boolean;
  readonly onlyDisagreements?: boolean;
}

export interface Comparison {
  readonly nodes: readonly ComparedNode[];
  /** The number of nodes, with or without disagreements. */
  readonly compared: number;
  /** Groups that only Auto Scaling knows. */
  readonly leftOut: readonly string[];
  /** Selected groups without any node. */
  readonly unknownGroups: readonly string[];
}

/**
 * Compares what the sources say about each node. Leaves out nodes that have only a finished record, and groups that only Auto
 * Scaling knows, unless those groups are selected.
 */
export function compareNodes(sources: Sources, selection: Selection = {}): Comparison {
  const { groups, onlyDisagreements = false } = selection;
  const rows = joinSourcesByNode(sources);
  const context: Context = {
    sources,
    nomadGroups: groupsOf(rows.filter(({ nomad }) => nomad.length > 0)),
    consulGroups: groupsOf(rows.filter(({ consul }) => consul.length > 0)),
  };
  const leftOut = groups || selection.isAllOurs ? [] : unrelatedGroups(rows, sources);
  const isWanted = ({ group }: NodeRow) =>
    groups
      ? group !== undefined && groups.includes(group)
      : group === undefined || !leftOut.includes(group);
  const wanted = rows
    .filter(isWanted)
    .map((row): ComparedNode => ({ ...row, disagreements: disagreements(row, context) }))
    .filter((node) => isPresent(node) || node.disagreements.length > 0);
  return {
    nodes: wanted.filter(({ disagreements }) => !onlyDisagreements || disagreements.length > 0),
    compared: wanted.length,
    leftOut,
    unknownGroups: (groups ?? []).filter((name) => !wanted.some(({ group }) => group === name)),
  };
}

/** The groups that only Auto Scaling knows. Empty if Nomad has not answered, or another source has failed. */
function unrelatedGroups(rows: readonly NodeRow[], { nomad, consul, records }: Sources): string[] {
  if (nomad.kind !== "said" || [consul, records].some(({ kind }) => kind === "failed")) return [];
  const isKnown = (row: NodeRow) => row.nomad.length > 0 || row.consul.length > 0 || row.record;
  const known = groupsOf(rows.filter(isKnown));
  return [...groupsOf(rows)].filter((group) => !known.has(group));
}

function groupsOf(rows: readonly NodeRow[]): Set<string> {
  return new Set(rows.flatMap(({ group }) => (group === undefined ? [] : [group])));
}

function isPresent({ instance, nomad, consul, record }: NodeRow): boolean {
  return (
    instance !== undefined || nomad.length > 0 || consul.length > 0 || hasActiveOperation(record)
  );
}

/** A node with the contradictions between the sources. */
export interface ComparedNode extends NodeRow {
  readonly disagreements: readonly Disagreement[];
}

/** A Consul node's health in Consul's words. */
export function consulText({ health, isExternal }: ConsulView): string {
  if (isExternal) return `external, ${health}`;
  return health === "passing" ? "alive" : health;
}

/** Whether a Nomad node takes allocations, and which of Drover's passing cordons keeps it from that. */
export function schedulingText({ isDraining, isEligible, cordon }: NomadView): string {
  if (isDraining) return "draining";
  if (cordon?.run) return `ineligible for run ${cordon.run}`;
  if (cordon?.by === "rebalancing") return "ineligible for rebalancing";
  return isEligible ? "eligible" : "ineligible";
}

/** A contradiction between two sources, or a leftover entry in one. */
interface Disagreement {
  readonly kind: Kind;
  readonly text: string;
}

/** The facts that decide whether a node's absence from a source is a disagreement. */
interface Context {
  readonly sources: Sources;
  /** The groups with at least one Nomad node. Their other instances should be Nomad clients, too. */
  readonly nomadGroups: ReadonlySet<string>;
  /** The same for Consul. */
  readonly consulGroups: ReadonlySet<string>;
}

type Outcome = NonNullable<NodeItem["finished"]>["outcome"];
type Rule = (row: NodeRow, context: Context) => string | false | undefined;

/** Outcomes after which an instance should no longer be in service. */
const ENDED: readonly Outcome[] = ["drained", "gave-up", "cut-short", "abandoned"];

const RULES = {
  "in-service-without-nomad-node": (row, { sources, nomadGroups }) =>
    answered(sources.nomad) &&
    inService(row) &&
    row.nomad.length === 0 &&
    (nomadGroups.has(row.group ?? "") || row.record?.nomadNodeId !== undefined) &&
    "in service, but Nomad has no node for it",
  "in-service-but-not-ready": ({ nomad: [newest], ...row }) =>
    newest &&
    inService(row) &&
    newest.status !== "ready" &&
    `in service, but Nomad says ${newest.status}`,
  "several-nomad-nodes": ({ nomad }) =>
    nomad.length > 1 &&
    `Nomad has ${nomad.length} nodes for it: ${nomad.map(describeNomadNode).join(", ")}`,
  "nomad-node-without-instance": (row, { sources }) =>
    row.nomad[0] && isLeftOver(row, sources) && `Nomad says ${row.nomad[0].status}, ${NO_INSTANCE}`,
  "in-service-without-consul-node": (row, { sources, consulGroups }) =>
    answered(sources.consul) &&
    inService(row) &&
    row.consul.length === 0 &&
    (consulGroups.has(row.group ?? "") || row.record?.consulNode !== undefined) &&
    "in service, but Consul has no node for it",
  "in-service-but-critical": (row) =>
    inService(row) &&
    row.consul.some(({ health }) => health === "critical") &&
    "in service, but Consul says critical",
  "several-consul-nodes": ({ consul }) =>
    consul.length > 1 &&
    `Consul has ${consul.length} nodes for it: ${consul.map(({ name }) => name).join(", ")}`,
  "consul-node-without-instance": (row, { sources }) =>
    row.consul[0] && isLeftOver(row, sources) && `Consul still has it, ${NO_INSTANCE}`,
  "unproven-but-eligible": ({ nomad: [newest], record }) =>
    record?.finished?.outcome === "let-in-unproven" &&
    newest?.isEligible &&
    "failed to join, but eligible in Nomad",
  "joined-but-ineligible": ({ nomad: [newest], record, ...row }) =>
    record?.finished?.outcome === "joined" &&
    inService(row) &&
    newest?.status === "ready" &&
    !newest.isEligible &&
    !newest.isDraining &&
    !newest.cordon &&
    "joined, but ineligible in Nomad",
  "leaving-but-eligible": ({ instance, nomad: [newest] }) =>
    instance &&
    isTerminating(instance) &&
    newest?.status === "ready" &&
    newest.isEligible &&
    "leaving, but eligible in Nomad",
  "let-go-but-in-service": ({ record, ...row }) =>
    record?.finished &&
    ENDED.includes(record.finished.outcome) &&
    inService(row) &&
    `${record.finished.outcome}, but Auto Scaling says InService`,
  "registered-but-not-in-consul": ({ consul, record }, { sources }) =>
    answered(sources.consul) &&
    record?.finished?.outcome === "registered" &&
    consul.length === 0 &&
    "registered, but Consul has no such node",
  "deregistered-but-in-consul": ({ consul, record }) =>
    record?.finished?.outcome === "deregistered" &&
    consul.length > 0 &&
    "deregistered, but Consul still has it",
} satisfies Readonly<Record<string, Rule>>;

type Kind = keyof typeof RULES;

/** The sources that each kind of disagreement is between. */
export const BETWEEN: Readonly<Record<Kind, readonly string[]>> = {
  "in-service-without-nomad-node": ["Auto Scaling", "Nomad"],
  "in-service-but-not-ready": ["Auto Scaling", "Nomad"],
  "several-nomad-nodes": ["Nomad"],
  "nomad-node-without-instance": ["Auto Scaling", "Nomad"],
  "in-service-without-consul-node": ["Auto Scaling", "Consul"],
  "in-service-but-critical": ["Auto Scaling", "Consul"],
  "several-consul-nodes": ["Consul"],
  "consul-node-without-instance": ["Auto Scaling", "Consul"],
  "unproven-but-eligible": ["Drover", "Nomad"],
  "joined-but-ineligible": ["Drover", "Nomad"],
  "leaving-but-eligible": ["Auto Scaling", "Nomad"],
  "let-go-but-in-service": ["Drover", "Auto Scaling"],
  "registered-but-not-in-consul": ["Drover", "Consul"],
  "deregistered-but-in-consul": ["Drover", "Consul"],
};

const NO_INSTANCE = "but no Auto Scaling group has the instance";

/** The disagreements about a node. A source that has not answered causes none. */
function disagreements(row: NodeRow, context: Context): Disagreement[] {
  return Object.entries(RULES).flatMap(([kind, rule]) => {
    const text = rule(row, context);
    return text ? [{ kind: kind as Kind, text }] : [];
  });
}

function inService({ instance }: Pick<NodeRow, "instance">): boolean {
  return instance !== undefined && isInService(instance);
}

/** An EC2 instance that belongs to no group and that Drover is not cleaning up. */
function isLeftOver({ node, instance, record }: NodeRow, { autoScaling }: Sources): boolean {
  const isEc2 = InstanceId.safeParse(node).success && !node.startsWith("mi-");
  return autoScaling.kind === "said" && isEc2 && !instance && !hasActiveOperation(record);
}

/** Whether an operation on the node is in progress. */
export function hasActiveOperation(record: NodeItem | undefined): boolean {
  return record !== undefined && statusOf(record).activity !== "none";
}

function describeNomadNode({ id, status }: NomadView): string {
  return `${id.slice(0, 8)} ${status}`;
}

/** The metadata key in Consul with the node's id, set by Drover or by the agent. */
const NODE_ID_META = "instance_id";

/**
 * Joins the sources' data into one row per node. If `instanceOf` finds no instance, a Nomad node is matched to the record
 * with its id, and a Consul node to the Nomad node or record with its name. Unmatched nodes get a row of their own.
 */
export function joinSourcesByNode(sources: Sources): NodeRow[] {
  const instances = answered(sources.autoScaling) ?? [];
  const newestFirst = [...(answered(sources.nomad) ?? [])].sort(
    (a, b) => b.createIndex - a.createIndex,
  );
  const consul = answered(sources.consul) ?? [];
  // Host names are reused, so sort oldest first: in the maps below, the newest record wins.
  const records = [...(answered(sources.records) ?? [])].sort(
    (a, b) => a.createdAt.getTime() - b.createdAt.getTime(),
  );
  const rows = new Map<string, NodeRow>();
  const row = (node: string): NodeRow => {
    const none = { group: undefined, instance: undefined, record: undefined };
    return rows.getOrInsert(node, { node, ...none, nomad: [], consul: [] });
  };
  for (const record of records) Object.assign(row(record.nodeId), { record, group: record.group });
  for (const instance of instances) {
    Object.assign(row(instance.instanceId), { instance, group: instance.group });
  }

  const byNomadId = new Map(records.map((r) => [r.nomadNodeId as string, r.nodeId as string]));
  const byNomadName = new Map<string, string>();
  for (const view of newestFirst) {
    const node = instanceOf(view) ?? byNomadId.get(view.id) ?? view.name;
    row(node).nomad.push(view);
    if (!byNomadName.has(view.name)) byNomadName.set(view.name, node);
  }

  const byConsulName = new Map(records.flatMap(consulNames));
  for (const view of consul) {
    const node =
      instanceOf({ name: view.name, instanceId: view.meta[NODE_ID_META] }) ??
      (rows.has(view.name) ? view.name : undefined) ??
      byNomadName.get(view.name) ??
      byConsulName.get(view.name) ??
      view.name;
    row(node).consul.push(view);
  }
  return [...rows.values()].sort(byGroupAndNode);
}

/** The Consul node names in a record: the name that was seen in Consul, and the announced names. */
function consulNames({ nodeId, consulNode, intents }: NodeItem): [string, string][] {
  const names = [consulNode?.name, ...intents.map(({ announced }) => announced?.name)];
  return names.flatMap((name): [string, string][] => (name ? [[name, nodeId]] : []));
}

/** Nodes without a group come last. */
function byGroupAndNode(a: NodeRow, b: NodeRow): number {
  if ((a.group === undefined) !== (b.group === undefined)) return a.group === undefined ? 1 : -1;
  return (a.group ?? "").localeCompare(b.group ?? "") || a.node.localeCompare(b.node);
}

/** What all sources say about one node. */
interface NodeRow {
  /** The node id, or if that is unknown, the node's name in Nomad or Consul. */
  readonly node: string;
  readonly group: string | undefined;
  readonly instance: GroupInstance | undefined;
  /** The newest first. */
  readonly nomad: NomadView[];
  readonly consul: ConsulView[];
  readonly record: NodeItem | undefined;
}
