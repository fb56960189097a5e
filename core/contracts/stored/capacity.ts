import * as z from "zod";
import { GroupName, InstanceId, NodeId, NomadNodeId } from "../ids.ts";
import { Instant } from "../util/time.ts";
import { WorkItem } from "./table.ts";

/** The key of the record of scale-pools. Its journal is in the same partition. */
export const CAPACITY_ITEM = { pk: "capacity", sk: "state" } as const;

/** The key of the restarts that drains have caused. */
export const RESTARTS_ITEM = { pk: "capacity", sk: "restarts" } as const;

/** Shrinking does not restart a service that Drover has restarted within this time. */
export const RESTART_INTERVAL_SECONDS = 86_400;

/** The latest restart of each service with one replica. `job` is `namespace/job`, or `job` in the default namespace. */
export const RestartsItem = z.object({
  restarts: z.array(z.object({ job: z.string(), group: z.string(), stoppedAt: Instant })),
});
export type Restart = z.output<typeof RestartsItem>["restarts"][number];

/** scale-pools writes its record every minute. One that is older than this says nothing about the present. */
export const CAPACITY_VALID_SECONDS = 180;

/** A task group with allocations for which Nomad has found no place. */
const WaitingJob = z.object({
  namespace: z.string(),
  /** Dispatched and periodic runs count under their parent. */
  jobId: z.string(),
  taskGroup: z.string(),
  nodePool: z.string(),
  /** How many allocations wait. */
  count: z.number(),
  since: Instant,
  /** Why Nomad can't place them. */
  reason: z.string(),
  /** Whether another node would help. */
  nodeHelps: z.enum(["yes", "no", "unknown"]),
  /** What Drover does about it, or why it does nothing. */
  detail: z.string(),
  /** The job's version, to which the next fields belong. */
  version: z.number(),
  /** Since when a node has seemed to have room for it. */
  fitsSince: Instant.optional(),
  /** The groups whose new nodes it has waited for. */
  tried: z.array(GroupName),
  /** Those whose new node has taken nothing of it. */
  refusedBy: z.array(GroupName),
  /** When the latest of them was added. */
  refusedAt: Instant.optional(),
});
export type WaitingJob = z.output<typeof WaitingJob>;

const Resources = z.object({ cpu: z.number(), memory: z.number(), disk: z.number() });

/** What a new node of a group is like, as learned from its largest one. It outlasts the nodes. */
const NodeTemplate = z.object({
  properties: z.array(z.tuple([z.string(), z.string()])),
  drivers: z.array(z.string()),
  volumes: z.array(z.object({ name: z.string(), readOnly: z.boolean() })),
  /** What system jobs leave. */
  capacity: Resources,
  /** The ports that they take. */
  ports: z.array(z.number()),
});
export type NodeTemplate = z.output<typeof NodeTemplate>;

/** The instances that Drover protects from scale-in while it lowers their group's size. It is stored first. */
export const Protection = z.object({
  ids: z.array(InstanceId).readonly(),
  loweredAt: Instant.optional(),
});
export type Protection = z.output<typeof Protection>;

/** A task group of a job. */
const Service = z.object({ namespace: z.string(), jobId: z.string(), group: z.string() });
export type Service = z.output<typeof Service>;

const GroupMemory = z.object({
  name: GroupName,
  /** A digest of its launch template and instance types. */
  launch: z.string(),
  /** Nodes that registered up to this raft index were launched with other settings. */
  outdatedIndex: z.number(),
  template: NodeTemplate.optional(),
  /** How many nodes it lacks, and since when that number has not fallen. */
  lacks: z.object({ count: z.number(), since: Instant }).optional(),
  /** Its instances in service that have failed to join, when the latest did, and the raft index of its newest node then. */
  unjoined: z.object({ ids: z.array(InstanceId), since: Instant, index: z.number() }).optional(),
  /** The zone that has had no ready node since instances failed to join there, and only there. */
  failedZone: z.string().optional(),
  /** A digest of its size and members, and since when that has not changed, while instances are missing. */
  launching: z.object({ digest: z.string(), since: Instant }).optional(),
  /** When Auto Scaling was last seen to get no instances for it. */
  noCapacityAt: Instant.optional(),
  protection: Protection.optional(),
  /** What the journal has last said about why it does not shrink. */
  notShrinking: z.object({ why: z.string(), at: Instant }).optional(),
  /** What observe mode has last written into the journal. */
  would: z.string().optional(),
});
export type GroupMemory = z.output<typeof GroupMemory>;

/** A node that its pool can do without. */
const UnneededNode = z.object({
  instanceId: InstanceId,
  since: Instant,
  /** Only system jobs run on it. */
  isEmpty: z.boolean(),
  /** When drain-client was asked to remove it. It does so only as long as this stands here. */
  askedAt: Instant.optional(),
  /** The services with one replica that its removal may restart. */
  restarts: z.array(Service).optional(),
});
export type UnneededNode = z.output<typeof UnneededNode>;

const Rebalancing = z.object({
  /** The nodes that are cordoned while a replica moves. It is stored first. */
  cordon: Service.extend({
    allocationId: z.string(),
    nodes: z.array(z.object({ nodeId: NodeId, nomadNodeId: NomadNodeId })),
    nodePool: z.string().optional(),
    at: Instant,
    /** When the replica was stopped, or that was tried. */
    endedAt: Instant.optional(),
    /** Why the nodes are still cordoned after that. */
    heldBy: z.string().optional(),
  }).optional(),
  /** The services of which a replica was moved within the last day, the latest last. */
  moved: z.array(
    Service.extend({
      at: Instant,
      /** The name of the replica, if it was returned to a site. */
      returned: z.string().optional(),
      /** It was in AWS again soon afterwards. */
      isBack: z.boolean().optional(),
    }),
  ),
});
export type Rebalancing = z.output<typeof Rebalancing>;

/** What scale-pools found in its last pass, and what it remembers for the next. */
export const CapacityItem = WorkItem.extend({
  /** When it last had Nomad's answer. */
  checkedAt: Instant.optional(),
  /** Those that have waited longest come first. */
  jobs: z.array(WaitingJob),
  /** How many more jobs wait than it has looked at. */
  moreJobs: z.number().optional(),
  /** A digest of Nomad's blocked evaluations. */
  evaluations: z.string().optional(),
  groups: z.array(GroupMemory),
  /** The drains with a deadline that wait to begin, and whether more nodes are on their way for each. */
  drains: z.array(z.object({ nodeId: NodeId, getsCapacity: z.boolean() })).optional(),
  unneeded: z.array(UnneededNode),
  /** Nodes whose services could not be moved, and when that may be tried again. */
  kept: z.array(z.object({ instanceId: InstanceId, until: Instant })),
  /** The services that shrinking has asked to restart within the last day. */
  restarted: z.array(Service.extend({ at: Instant })).optional(),
  rebalancing: Rebalancing.optional(),
  /** The sites in shared pools: a digest of their ready nodes, and since when these have been well. */
  sites: z.array(z.object({ name: GroupName, nodes: z.string(), since: Instant })).optional(),
});
export type CapacityItem = z.output<typeof CapacityItem>;
