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

/** scale-pools writes its record every minute. A record older than this is stale. */
export const CAPACITY_VALID_SECONDS = 180;

/** A task group with allocations that Nomad can't place. */
const WaitingJob = z.object({
  namespace: z.string(),
  /** Dispatched and periodic runs count under their parent. */
  jobId: z.string(),
  taskGroup: z.string(),
  nodePool: z.string(),
  /** How many allocations wait. */
  count: z.number(),
  since: Instant,
  /** Why Nomad can't place the allocations. */
  reason: z.string(),
  /** Whether another node would help. */
  nodeHelps: z.enum(["yes", "no", "unknown"]),
  /** The groups whose new node may help. */
  helpedBy: z.array(GroupName).optional(),
  /** What Drover is doing about the job, or why it does nothing. */
  detail: z.string(),
  /** The job version to which the following fields apply. */
  version: z.number(),
  /** Since when some node has had capacity for the task group by Drover's calculation, although Nomad has not placed it. */
  fitsSince: Instant.optional(),
  /** The groups whose new nodes the task group has waited for. */
  tried: z.array(GroupName),
  /** The groups whose new node accepted none of the task group's allocations. */
  refusedBy: z.array(GroupName),
  /** When the latest entry was added to `refusedBy`. */
  refusedAt: Instant.optional(),
});
export type WaitingJob = z.output<typeof WaitingJob>;

const Resources = z.object({ cpu: z.number(), memory: z.number(), disk: z.number() });

/** The expected shape of a group's new node, learned from its largest node. The template is kept when the group has no nodes. */
const NodeTemplate = z.object({
  properties: z.array(z.tuple([z.string(), z.string()])),
  /** The names of the properties that were left out, besides the unique ones. Without this list, any may have been left out. */
  omitted: z.array(z.string()).optional(),
  drivers: z.array(z.string()),
  /** `vendor/type/model` of each device. Missing if the node had found none. */
  devices: z.array(z.string()).optional(),
  volumes: z.array(z.object({ name: z.string(), readOnly: z.boolean() })),
  /** The capacity that remains after system jobs. */
  capacity: Resources,
  /** The ports that system jobs use. */
  ports: z.array(z.number()),
});
export type NodeTemplate = z.output<typeof NodeTemplate>;

/** The instances that Drover protects from scale-in while it lowers their group's size. Stored before they are protected. */
export const Protection = z.object({
  ids: z.array(InstanceId).readonly(),
  /** When the size was lowered, or that change was dropped. Missing before then. */
  loweredAt: Instant.optional(),
});
export type Protection = z.output<typeof Protection>;

/** Identifies a task group of a job. Here `group` is the task group, not an Auto Scaling group. */
const Service = z.object({ namespace: z.string(), jobId: z.string(), group: z.string() });
export type Service = z.output<typeof Service>;

/** What scale-pools remembers about an Auto Scaling group between passes. */
const ScalingGroupState = z.object({
  name: GroupName,
  /** A digest of the group's launch template and instance types. */
  launch: z.string(),
  /** Nodes that registered up to this raft index were launched with other settings. */
  outdatedIndex: z.number(),
  template: NodeTemplate.optional(),
  /** How many nodes the group lacks, and since when that number has not fallen. */
  lacks: z.object({ count: z.number(), since: Instant }).optional(),
  /**
   * The in-service instances that failed to join, the time of the latest failure, and the Raft index of the group's newest
   * node then.
   */
  unjoined: z.object({ ids: z.array(InstanceId), since: Instant, index: z.number() }).optional(),
  /** The only zone in which instances failed to join, while that zone has had no ready node since. */
  failedZone: z.string().optional(),
  /** While instances are missing: a digest of the group's size and members, and since when the digest has not changed. */
  launching: z.object({ digest: z.string(), since: Instant }).optional(),
  /** When Drover last saw that Auto Scaling could get no instances for the group. */
  noCapacityAt: Instant.optional(),
  /** Set while Drover is lowering the group's size: see `lowerSize`. */
  protection: Protection.optional(),
  /** When Drover suspended the group's `AZRebalance`, or found it suspended. Drover does not suspend it again. */
  zoneRebalancingSuspendedAt: Instant.optional(),
  /** The IAM action whose denial has kept the last pass from setting the size. */
  deniedAction: z.string().optional(),
  /** The reason for not shrinking that was last written to the journal. */
  notShrinking: z.object({ why: z.string(), at: Instant }).optional(),
  /** The action that Drover would have taken, as last journalled in observe mode. */
  would: z.string().optional(),
});
export type ScalingGroupState = z.output<typeof ScalingGroupState>;

/** A node that its pool does not need. */
const UnneededNode = z.object({
  instanceId: InstanceId,
  since: Instant,
  /** Only system jobs run on the node. */
  isEmpty: z.boolean(),
  /** When drain-client was asked to remove the node. drain-client continues only while this field is set. */
  askedAt: Instant.optional(),
  /** The single-replica services that the node's removal may restart. */
  restarts: z.array(Service).optional(),
});
export type UnneededNode = z.output<typeof UnneededNode>;

const Rebalancing = z.object({
  /** The nodes that are cordoned while a replica moves. Stored before they are cordoned. */
  cordon: Service.extend({
    allocationId: z.string(),
    nodes: z.array(z.object({ nodeId: NodeId, nomadNodeId: NomadNodeId })),
    nodePool: z.string().optional(),
    at: Instant,
    /** When Drover stopped the replica, or tried to. */
    endedAt: Instant.optional(),
    /** Why the nodes are still cordoned after `endedAt`. */
    heldBy: z.string().optional(),
  }).optional(),
  /** The services that had a replica moved within the last day, oldest first. */
  moved: z.array(
    Service.extend({
      at: Instant,
      /** The name of the replica, if it was moved from AWS back to a site outside AWS. */
      returned: z.string().optional(),
      /** The replica that was moved to the site ran in AWS again soon afterwards. */
      isBack: z.boolean().optional(),
    }),
  ),
});
export type Rebalancing = z.output<typeof Rebalancing>;

/** What scale-pools found in its last pass, and what it remembers for the next. */
export const CapacityItem = WorkItem.extend({
  /** When scale-pools last got a response from Nomad. */
  checkedAt: Instant.optional(),
  /** The waiting jobs, longest wait first. */
  jobs: z.array(WaitingJob),
  /** How many more jobs are waiting than scale-pools has examined. */
  moreJobs: z.number().optional(),
  /** A digest of Nomad's blocked evaluations. */
  evaluations: z.string().optional(),
  groups: z.array(ScalingGroupState),
  /** The drains with a deadline that are waiting to begin, and whether additional nodes are being launched for each. */
  drains: z.array(z.object({ nodeId: NodeId, getsCapacity: z.boolean() })).optional(),
  unneeded: z.array(UnneededNode),
  /** Nodes whose services could not be moved, and when the move may be retried. */
  kept: z.array(z.object({ instanceId: InstanceId, until: Instant })),
  /** The services that shrinking has asked to restart within the last day. */
  restarted: z.array(Service.extend({ at: Instant })).optional(),
  rebalancing: Rebalancing.optional(),
  /** The sites in shared pools: a digest of their ready nodes, and since when those nodes have been healthy. */
  sites: z.array(z.object({ name: GroupName, nodes: z.string(), since: Instant })).optional(),
});
export type CapacityItem = z.output<typeof CapacityItem>;
