import { instanceOfAgent } from "../../core/cluster/consul-agents.ts";
import {
  type HostIndex,
  identityOf,
  instanceNamed,
  instanceOf,
  isDownOrDisconnected,
  nodesByInstance,
} from "../../core/cluster/identity.ts";
import type {
  ConsulEntry,
  CriticalChecks,
  NodeHost,
  NodePlace,
} from "../../core/cluster/ports/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { GroupName, InstanceId, type NomadNodeId } from "../../core/contracts/ids.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import type { SurveyedNode, SweepNomadClient, SweepPorts } from "./ports.ts";
import { completedDroverDrainId, type PlacedEntry, type PlacedNode } from "./survey.ts";
import { type DetailsCache, rotatingSlice, type TryCall } from "./sweeper.ts";

/** How many nodes' details are read in one sweep, and how many of them concurrently. */
const MAX_READ = 100;
const CONCURRENCY = 5;
/** If Nomad is slow, the nodes not read within this time are left to the next sweep. */
const DETAILS_SECONDS = 4;

/** The data by which a node is matched to its instance. */
interface MatchingContext {
  readonly config: Config;
  readonly byHost: HostIndex;
  /** What earlier sweeps have read of the nodes' details. */
  readonly details: DetailsCache;
  /** Whether Auto Scaling or EC2 has an instance of that id. */
  readonly isKnown: (id: InstanceId) => boolean;
  readonly now: Date;
}

type Ports = Pick<SweepPorts, "clock"> & { readonly nomad: Pick<SweepNomadClient, "place"> };

/**
 * Finds the instance of each node, by the rule of `identity.ts`. A node that is not named after an instance is matched by its
 * details, and until those are read, by its name and address in the list.
 * @returns the nodes of each instance, and whether a node is left that only its unread details could match.
 */
export async function placeNodes(
  nodes: readonly SurveyedNode[],
  matching: MatchingContext,
  ports: Ports,
  tryCall: TryCall,
): Promise<{ nodes: Map<InstanceId, PlacedNode[]>; hasUnread: boolean }> {
  const { byHost, details, config } = matching;
  const places = await readDetails(nodes, matching, ports, tryCall);
  let hasUnread = false;
  const identities = nodes.flatMap((node) => {
    // After a change, a node's former details hold until they are read again.
    const host = details.latest(node.id);
    // Details are read for only some of the nodes that are named after instances, and must not change the result for those.
    if (instanceNamed(node.name)) return { ...identityOf(node), node, host };
    const identity = identityOf(node, host);
    // The host name of a node that is down may belong to another instance by now.
    if (host || (!isDownOrDisconnected(node) && instanceOf(identity, byHost)))
      return { ...identity, node, host };
    hasUnread = true;
    return [];
  });
  const placed = new Map<InstanceId, PlacedNode[]>();
  for (const [id, instanceNodes] of nodesByInstance(identities, byHost)) {
    const instanceId = InstanceId.parse(id);
    const described = instanceNodes.map(({ node, host }) => ({
      ...node,
      instanceId,
      mayBeOurs: host !== undefined && matchesOurRegionAndPool(node, host, config),
      isOnlyDrained: places.get(node.id)?.isOnlyDrained === true,
      isUndecided: isIneligibleWithoutDrain(node) && places.get(node.id)?.isAsRegistered === true,
    }));
    placed.set(instanceId, described);
  }
  return { nodes: placed, hasUnread };
}

/** Reads some of the details that are needed, and caches them. Nodes that the list does not show as healthy come first. */
async function readDetails(
  nodes: readonly SurveyedNode[],
  matching: MatchingContext,
  { nomad, clock }: Ports,
  tryCall: TryCall,
): Promise<Map<NomadNodeId, NodePlace>> {
  const { urgent = [], routine = [] } = Object.groupBy(nodes, (node) => needOf(node, matching));
  const queue = [...rotatingSlice(urgent, MAX_READ, matching.now), ...routine].slice(0, MAX_READ);
  const places = new Map<NomadNodeId, NodePlace>();
  const read = async ({ id, modifyIndex = 0 }: SurveyedNode): Promise<void> => {
    const place = await nomad.place(id);
    if (!place) return;
    places.set(id, place);
    matching.details.set(id, modifyIndex, place);
  };
  const until = addSeconds(clock.now(), DETAILS_SECONDS);
  while (queue.length > 0 && clock.now() < until) {
    const some = queue.splice(0, CONCURRENCY);
    if (!(await tryCall("a Nomad node", () => Promise.all(some.map(read))))) break;
  }
  return places;
}

/** An ineligible node's events show whether somebody has cordoned it on purpose, and are read in each sweep. */
function needOf(
  node: SurveyedNode,
  { isKnown, details, byHost }: MatchingContext,
): "urgent" | "routine" | "none" {
  const isCached = details.get(node.id, node.modifyIndex ?? 0) !== undefined;
  if (isIneligibleWithoutDrain(node) || completedDroverDrainId(node)) return "urgent";
  if (isCached) return "none";
  const named = instanceNamed(node.name);
  if (isDownOrDisconnected(node)) return named && isKnown(named) ? "none" : "urgent";
  if (named) return "none";
  return instanceOf(identityOf(node), byHost) ? "routine" : "urgent";
}

/** Whether the node is up and ineligible without ever having been drained. */
function isIneligibleWithoutDrain({ status, eligible, lastDrain }: SurveyedNode): boolean {
  return status === "ready" && !eligible && !lastDrain;
}

function matchesOurRegionAndPool(
  { nodePool }: SurveyedNode,
  { zone }: NodeHost,
  config: Config,
): boolean {
  const isInRegion = zone?.startsWith(config.region) === true;
  return isInRegion && config.groups.some(({ join }) => join.nodePool === nodePool);
}

/**
 * Finds the instance of each node in Consul's catalog: by the metadata that Drover wrote, or by the name of the node or its
 * host. External nodes are left to whoever registered them.
 * @param names the nodes whose agent has failed, and the other critical checks by node.
 */
export function placeEntries(
  entries: readonly ConsulEntry[],
  names: {
    readonly failed: ReadonlySet<string>;
    readonly critical?: CriticalChecks | undefined;
  },
  byHost: HostIndex,
): PlacedEntry[] {
  return entries.flatMap(({ name, hasAgent, meta }) => {
    if (meta["external-node"] === "true") return [];
    const instanceId = InstanceId.safeParse(instanceOfAgent({ name, meta }, byHost)).data;
    if (!instanceId) return [];
    const group = GroupName.safeParse(meta.group).data;
    const critical = names.critical?.get(name) ?? [];
    return [{ name, instanceId, failed: names.failed.has(name), critical, hasAgent, group }];
  });
}
