import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type {
  GroupInstance,
  Instance,
  InstanceStatus,
  LifecycleHook,
} from "../../core/cluster/ports/aws.ts";
import type { ConsulCheck } from "../../core/cluster/ports/cluster.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { HintReason } from "../../core/contracts/events/messages.ts";
import type { GroupName, InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { DRAIN_META_KEY, type FlowName } from "../../core/contracts/names.ts";
import type { Outage } from "../../core/contracts/server-outage.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import type { SharedNode, SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import type { SiteReport } from "../../core/contracts/stored/table.ts";
import type { MarkedInstance, SurveyedNode } from "./ports.ts";

/** A Nomad node and the instance it is on. */
export interface PlacedNode extends SurveyedNode {
  readonly instanceId: InstanceId;
  /** The node's zone and pool match one of Drover's groups. That is no proof: another account may have a matching group. */
  readonly mayBeOurs: boolean;
  /** Nobody has changed its eligibility since Drover drained it. Only read for nodes that Drover has drained. */
  readonly isOnlyDrained: boolean;
  /** The node has been ineligible ever since it registered. */
  readonly isUndecided: boolean;
}

/** A node in Consul's catalog and the instance it belongs to. */
export interface PlacedEntry {
  readonly name: string;
  readonly instanceId: InstanceId;
  /** Serf reports its agent as failed. */
  readonly failed: boolean;
  /** The other checks of the node that are critical. */
  readonly critical: readonly Pick<ConsulCheck, "id" | "name">[];
  readonly hasAgent: boolean;
  /** From the metadata that Drover wrote to it. */
  readonly group: GroupName | undefined;
}

/**
 * The data that one sweep has read from all sources. A source that could not be read is undefined, and the rules draw no
 * conclusion from that.
 */
export interface Survey {
  readonly at: Date;
  readonly config: Config;
  readonly members: ReadonlyMap<InstanceId, GroupInstance> | undefined;
  /** Read only for groups with an instance that waits at a hook or is in `unjoined`. */
  readonly hooks: ReadonlyMap<GroupName, readonly LifecycleHook[]>;
  /** Instances that do not run or were looked up; null: EC2 does not know the instance. */
  readonly instances: ReadonlyMap<InstanceId, Instance | null> | undefined;
  /** Instances with a failing status check or a scheduled event. */
  readonly troubled: readonly InstanceStatus[] | undefined;
  /** Spot instances that are marked for interruption. */
  readonly marked: readonly MarkedInstance[] | undefined;
  /** Instances whose SSM agent no longer reports. */
  readonly silent: readonly InstanceId[] | undefined;
  readonly nodes: ReadonlyMap<InstanceId, readonly PlacedNode[]> | undefined;
  /** Whether Nomad's leader has been in office long enough for its view of down and missing nodes to be reliable. */
  readonly isNomadSettled: boolean;
  /** Instances in service that have had no Nomad node for some time. */
  readonly absent: readonly InstanceId[];
  /** Like `absent`, but also with the instances that are too many or too uncertain to be healed. */
  readonly longAbsent: ReadonlySet<InstanceId>;
  /** The node pools with a ready node that matches no instance, and so may be that of an absent one. */
  readonly poolsWithUnknownNodes: ReadonlySet<string>;
  readonly sharedNodes: readonly SharedNode[];
  /** Instances in service that may have passed no launch hook: their node is missing, or was never eligible. */
  readonly unjoined: readonly InstanceId[];
  /** Instances in service whose disk is full. Each sweep checks only a sample. */
  readonly fullDisks: readonly InstanceId[];
  /** Instances in service whose Consul token is gone. Each sweep checks only a sample. */
  readonly lostTokens: readonly InstanceId[];
  /** The nodes in Consul's catalog. */
  readonly entries: readonly PlacedEntry[] | undefined;
  /** Whether Consul's leader has led long enough for its data to be current. */
  readonly isConsulSettled: boolean;
  readonly sites: SitesSurvey;
  /** The products whose servers were unavailable to this sweep. */
  readonly outages: Readonly<Partial<Record<Product, Outage>>>;
}

/** What the sweep knows of the machines outside AWS. */
export interface SitesSurvey {
  /** Machines on which the VPC reaches no port. */
  readonly unreachable: readonly InstanceId[];
  /** Machines on which the VPC reaches only some of the required ports. */
  readonly firewalled: readonly InstanceId[];
  /** Machines that run and are reachable, but have no Nomad node or no Consul agent. */
  readonly strays: NonNullable<SweepMemory["strays"]>;
  /** Machines that had no Nomad node at the last sweep, and have been deregistered since. */
  readonly removed: readonly InstanceId[];
  readonly report: readonly SiteReport[] | undefined;
}

/** The instance as a member in service; undefined if it is not, or if Auto Scaling did not answer. */
export function inService({ members }: Survey, id: InstanceId): GroupInstance | undefined {
  const member = members?.get(id);
  return member && isInService(member) ? member : undefined;
}

export function isReady({ status }: SurveyedNode): boolean {
  return status === "ready";
}

/** Whether the instance is in service with a ready and eligible node. */
export function isWorking(survey: Survey, id: InstanceId): boolean {
  const nodes = inService(survey, id) && survey.nodes?.get(id);
  return nodes?.some((node) => isReady(node) && node.eligible) ?? false;
}

/** Whether EC2 says that the instance runs. */
export function runs({ instances }: Survey, id: InstanceId): boolean {
  return instances?.get(id)?.state === "running";
}

/**
 * Whether an instance has been terminated, and its group.
 * @returns the group from the instance's tag, which is null if EC2 has forgotten the instance; undefined if the instance is
 *   not terminated, or EC2 could not be read.
 */
export function terminationOf(
  { instances }: Survey,
  id: InstanceId,
): { readonly group: GroupName | null } | undefined {
  const instance = instances?.get(id);
  if (instance === null) return { group: null };
  return instance?.state === "terminated" ? { group: instance.group } : undefined;
}

/** The instance's group from the metadata that Drover wrote to Consul. */
export function groupInConsul({ entries }: Survey, id: InstanceId): GroupName | undefined {
  return entries?.find(({ instanceId, group }) => instanceId === id && group)?.group;
}

/** Whether the group is in Drover's configuration. */
export function isConfigured(config: Config, group: GroupName | null | undefined): boolean {
  return entryOf(config, group) !== undefined;
}

/** A problem with one instance, and the flow that has to handle it. */
export interface Finding {
  /** With the reason `unhealthy`: the keys of the matching findings in health/conditions.ts. */
  readonly kinds?: readonly string[];
  /** The jobs whose tasks fail on the node. */
  readonly jobs?: readonly string[];
  readonly instanceId: InstanceId;
  readonly flow: FlowName;
  readonly reason: HintReason;
  readonly why: string;
  /** Deduplicates the hints for a problem, so it has to stay the same for as long as the problem lasts. */
  readonly dedupKey: string;
  /** The hint is sent only once, whatever the flow does. @default sent again after the flow has finished */
  readonly once?: true;
  readonly group?: GroupName | undefined;
  readonly hook?: { readonly group: GroupName; readonly name: string };
  readonly deadlineAt?: Date;
  /** The instance's group is unknown. The finding applies only if the node's record names one of Drover's groups. */
  readonly isUnowned?: true;
  /** The finding applies only if the node's record shows that join-client cordoned the node. */
  readonly needsJoinCordon?: true;
  /** Log a warning for the operator if the record does not show the instance's owner either. */
  readonly warnsIfUnowned?: true;
}

/** The id of the node's latest drain, if Drover started that drain, it is complete, and the node is up and ineligible. */
export function completedDroverDrainId(node: SurveyedNode): string | undefined {
  const { eligible, lastDrain } = node;
  if (eligible || isDownOrDisconnected(node) || lastDrain?.status !== "complete") return undefined;
  return lastDrain.meta[DRAIN_META_KEY];
}
