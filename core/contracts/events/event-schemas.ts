import { BlockList, isIP, isIPv6 } from "node:net";
import * as z from "zod";
import { RotationName } from "../config/rotation.ts";
import { GroupName, InstanceId, NodeId } from "../ids.ts";
import { NODE_DETAIL_TYPES, RESTART_PREFIX } from "../names.ts";

/** The fields of every EventBridge event that Drover reads. `time` is when the event happened. */
export const EventEnvelope = z.object({
  id: z.string().min(1),
  account: z.string().regex(/^\d{12}$/, "must be a 12-digit AWS account id"),
  region: z.string().min(1),
  time: z.iso.datetime({ offset: true }),
  source: z.string().min(1),
  "detail-type": z.string().min(1),
});
export type EventEnvelope = z.output<typeof EventEnvelope>;

/** An event with this `detail` schema. The table in `events.ts` defines its source and detail-type. */
function eventWith<Detail extends z.ZodType>(detail: Detail) {
  return EventEnvelope.extend({ detail });
}

const LifecycleDetail = z.object({
  LifecycleActionToken: z.string().min(1),
  AutoScalingGroupName: GroupName,
  LifecycleHookName: z.string().min(1),
  EC2InstanceId: InstanceId,
  /** Where the instance comes from and goes to: `EC2`, `AutoScalingGroup`, `WarmPool`, … */
  Origin: z.string().optional(),
  Destination: z.string().optional(),
  /** `ReplaceRootVolume` during a root-volume refresh: the instance stays and gets a new disk. */
  Action: z.string().optional(),
});

/** An instance waits at a terminate hook. */
export const TerminateLifecycleEvent = eventWith(
  LifecycleDetail.extend({
    LifecycleTransition: z.literal("autoscaling:EC2_INSTANCE_TERMINATING"),
  }),
);
export type TerminateLifecycleEvent = z.output<typeof TerminateLifecycleEvent>;

/** An instance waits at a launch hook. */
export const LaunchLifecycleEvent = eventWith(
  LifecycleDetail.extend({ LifecycleTransition: z.literal("autoscaling:EC2_INSTANCE_LAUNCHING") }),
);
export type LaunchLifecycleEvent = z.output<typeof LaunchLifecycleEvent>;

/** What EC2 does to an instance that it reclaims. */
const InstanceAction = z.enum(["terminate", "stop", "hibernate"]);

/** EC2 stops or terminates a Spot instance in two minutes. A hibernation begins at once. */
export const SpotInterruptionEvent = eventWith(
  z.object({ "instance-id": InstanceId, "instance-action": InstanceAction }),
);

/** A Spot instance is at elevated risk of interruption. */
export const RebalanceEvent = eventWith(z.object({ "instance-id": InstanceId }));

/** The capacity reservation of an instance ends, and the instance with it. */
export const CapacityInterruptionEvent = eventWith(
  z.object({
    "instance-id": InstanceId,
    "instance-action": InstanceAction,
    "instance-termination-time": z.iso.datetime({ offset: true }),
  }),
);

/** The states of an instance that is ending or has ended. */
export const ENDING_STATES = ["stopping", "shutting-down", "terminated"] as const;

/** An instance is ending or has ended. */
export const InstanceEndsEvent = eventWith(
  z.object({ "instance-id": InstanceId, state: z.enum(ENDING_STATES) }),
);

/** AWS Health writes times as HTTP does: `Fri, 27 Jan 2023 06:02:51 GMT`. */
const HttpDate = z
  .string()
  .pipe(z.coerce.date("must be a date such as Fri, 27 Jan 2023 06:02:51 GMT"));

/**
 * AWS has scheduled a change to EC2 instances. A notice can have several pages, each a separate event with different
 * entities, or name no entity at all.
 */
export const HealthEvent = eventWith(
  z.object({
    eventArn: z.string().min(1),
    service: z.literal("EC2"),
    eventTypeCode: z.string().min(1),
    eventTypeCategory: z.literal("scheduledChange"),
    /** `upcoming`, `open`, or `closed`: finished or cancelled. */
    statusCode: z.string().optional(),
    startTime: HttpDate,
    /** An instance is named by its id or ARN; other entities are volumes, hosts, or `UNKNOWN`. */
    affectedEntities: z.array(z.object({ entityValue: z.string() })).default([]),
  }),
);
export type HealthEvent = z.output<typeof HealthEvent>;

const INSTANCE_ARN = /^arn:[^:]+:ec2:[^:]*:[^:]*:instance\//;

/** The instances that a Health event names, each once. */
export function affectedInstances({ detail }: HealthEvent): InstanceId[] {
  const ids = detail.affectedEntities.flatMap(({ entityValue }) => {
    const id = InstanceId.safeParse(entityValue.replace(INSTANCE_ARN, ""));
    return id.success ? [id.data] : [];
  });
  return [...new Set(ids)];
}

/**
 * Whether a scheduled change concerns instances, judging by its code and entities. AWS also schedules changes for dedicated
 * hosts, volumes and the account.
 */
export function isAboutInstances(event: HealthEvent): boolean {
  const { affectedEntities, eventTypeCode } = event.detail;
  if (affectedInstances(event).length > 0) return true;
  const isUnnamed = affectedEntities.every(({ entityValue }) => entityValue === "UNKNOWN");
  return isUnnamed && /_(INSTANCE|SYSTEM)_/.test(eventTypeCode);
}

/** CloudWatch's metrics of EC2's status checks. EC2 sends no event when a check fails. */
export const STATUS_CHECK_METRICS = [
  "StatusCheckFailed",
  "StatusCheckFailed_System",
  "StatusCheckFailed_Instance",
  "StatusCheckFailed_AttachedEBS",
] as const;

/** An entry of an alarm's metrics. An alarm on an expression has several entries, including the expression itself. */
const AlarmMetric = z.object({
  metricStat: z
    .object({
      metric: z.object({
        namespace: z.string(),
        name: z.string(),
        /** Without an instance the metric is about a group, an image, or all instances. */
        dimensions: z.object({ InstanceId: InstanceId.optional() }).default({}),
      }),
    })
    .optional(),
});

/** The state of an alarm on the status checks of an instance has changed. */
export const StatusAlarmEvent = eventWith(
  z.object({
    alarmName: z.string().min(1),
    state: z.object({ value: z.enum(["ALARM", "OK", "INSUFFICIENT_DATA"]) }),
    configuration: z
      .object({ metrics: z.array(AlarmMetric) })
      .refine(({ metrics }) => watchedInstances(metrics).length > 0, {
        path: ["metrics"],
        error: `must hold ${STATUS_CHECK_METRICS[0]} or the like, of AWS/EC2 and one instance (InstanceId)`,
      }),
  }),
);
export type StatusAlarmEvent = z.output<typeof StatusAlarmEvent>;

/** The instance whose status checks an alarm watches; undefined if the alarm watches several instances. */
export function instanceOf({ detail }: StatusAlarmEvent): InstanceId | undefined {
  const [instance, ...others] = watchedInstances(detail.configuration.metrics);
  return others.length === 0 ? instance : undefined;
}

function watchedInstances(metrics: readonly z.output<typeof AlarmMetric>[]): InstanceId[] {
  const names: readonly string[] = STATUS_CHECK_METRICS;
  const ids = metrics.flatMap(({ metricStat }) => {
    const { namespace, name = "", dimensions } = metricStat?.metric ?? {};
    const isStatusCheck = namespace === "AWS/EC2" && names.includes(name);
    return isStatusCheck && dimensions?.InstanceId ? [dimensions.InstanceId] : [];
  });
  return [...new Set(ids)];
}

/** The status of a command that restarts agents has changed on one machine. */
export const CommandEvent = eventWith(
  z.object({
    "command-id": z.string().min(1),
    "document-name": z
      .string()
      .startsWith(RESTART_PREFIX, "must be one of Drover's SSM documents that restart agents"),
    "instance-id": InstanceId,
    status: z.string().min(1),
  }),
);

/** A parameter was overwritten, perhaps with a machine's request for a certificate. */
export const ParameterEvent = eventWith(z.object({ name: z.string().min(1) }));

/** The stages of an instance refresh. Each is the suffix of an event's detail-type. */
export const REFRESH_STAGES = [
  "Started",
  "Checkpoint Reached",
  "Started Baking",
  "Succeeded",
  "Failed",
  "Cancelled",
  "Rollback Started",
  "Rollback Succeeded",
  "Rollback Failed",
] as const;
export type RefreshStage = (typeof REFRESH_STAGES)[number];

/** The common prefix of the detail-types of instance refresh events. */
export const REFRESH_PREFIX = "EC2 Auto Scaling Instance Refresh ";

/** An instance refresh of a group has reached its next stage. */
export const RefreshEvent = eventWith(
  z.object({ InstanceRefreshId: z.string().min(1), AutoScalingGroupName: GroupName }),
);
export type RefreshEvent = z.output<typeof RefreshEvent>;

/** The stage that an instance refresh has reached. */
export function stageOf(event: RefreshEvent): RefreshStage {
  return event["detail-type"].slice(REFRESH_PREFIX.length) as RefreshStage;
}

const Name = z.string().min(1).max(255);

/** The check that consul-esm makes of a node without a Consul agent. */
const Check = z.union(
  [
    z.strictObject({
      http: z.url({ protocol: /^https?$/, error: "must be an http or https URL" }),
    }),
    z.strictObject({
      tcp: z
        .string()
        .regex(/^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+):\d{1,5}$/, "must be host:port, or [IPv6]:port"),
    }),
  ],
  { error: 'must be {"http": URL} or {"tcp": "host:port"}' },
);

const ExternalNodeId = NodeId.refine((id) => !id.startsWith("i-"), {
  error: "must not be an EC2 instance id: EC2 instances join through their launch hook",
});

/** A node outside Auto Scaling, as its operator describes it. */
export const AnnouncedNode = z.strictObject({
  /** The node's SSM hybrid node id (`mi-…`), or a name that its operator chose. */
  nodeId: ExternalNodeId,
  /** Its name in Consul. @default the node id */
  name: ExternalNodeId.optional(),
  /** The IP address at which other machines reach the node. */
  address: Name,
  /** Who hosts the node: `azure`, `datacenter-frankfurt`, … */
  provider: Name,
  zone: Name.optional(),
  group: Name.optional(),
  /** `on-demand`, `spot`, `hybrid`, … */
  lifeCycle: Name.default("hybrid"),
  /** @default none: a node without an agent then counts as healthy */
  check: Check.optional(),
});
export type AnnouncedNode = z.output<typeof AnnouncedNode>;

/** Builds a set of networks for address lookups. IPv4-mapped IPv6 addresses match IPv4 networks. */
export function networksOf(networks: readonly string[]) {
  const list = new BlockList();
  const familyOf = (address: string) => (isIPv6(address) ? "ipv6" : "ipv4");
  for (const network of networks) {
    const [address = "", prefix] = network.split("/");
    list.addSubnet(address, Number(prefix), familyOf(address));
  }
  return { has: (address: string) => list.check(address, familyOf(address)) };
}

/** Address ranges that never lead to another machine. */
const UNREACHABLE = networksOf([
  // This host, loopback, link-local with the instance metadata, multicast and reserved.
  ...["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3"],
  ...["::/96", "fe80::/10", "ff00::/8"],
  // EC2's link-local services, and IPv6 prefixes that embed an IPv4 address.
  ...["fd00:ec2::/32", "64:ff9b::/96", "2002::/16"],
]);

/** The host of a URL, normalized so that two hosts can be compared. */
const hostOf = (url: string) => URL.parse(url)?.hostname;

/**
 * A forged announcement must not make consul-esm call an arbitrary host. So `check` must target the node's `address`, and
 * `address` must be an IP address, since a host name could later resolve differently.
 */
const Announcement = AnnouncedNode.superRefine(({ nodeId, name, address, check }, context) => {
  const refuse = (path: string, message: string) =>
    context.addIssue({ code: "custom", path: [path], message });
  // Consul's node names are case-insensitive. EC2 names hosts like `ip-10-0-0-12` or by the instance id.
  if (/^(i-|ip-\d)/i.test(name ?? nodeId)) {
    refuse(
      name ? "name" : "nodeId",
      "must not begin with i-, or with ip- and a digit: these names are reserved for EC2 instances",
    );
  }
  const host = isIP(address) && hostOf(`http://${isIPv6(address) ? `[${address}]` : address}`);
  if (!host || UNREACHABLE.has(address)) {
    return refuse("address", "must be an IP address at which other nodes can reach this node");
  }
  if (check && hostOf("http" in check ? check.http : `http://${check.tcp}`) !== host) {
    refuse("check", "must be a check of the node's own address");
  }
});

/** A node outside Auto Scaling exists, has changed, or is gone for good. */
export const NodeAnnouncementEvent = z.discriminatedUnion("detail-type", [
  eventWith(Announcement).extend({ "detail-type": z.literal(NODE_DETAIL_TYPES.announced) }),
  eventWith(z.strictObject({ nodeId: ExternalNodeId })).extend({
    "detail-type": z.literal(NODE_DETAIL_TYPES.withdrawn),
  }),
]);
export type NodeAnnouncementEvent = z.output<typeof NodeAnnouncementEvent>;

/** An operator requests a runbook. run-runbook validates the detail itself, so that the requester can see what is wrong. */
export const RunbookEvent = eventWith(z.record(z.string(), z.unknown())).extend({
  /** The entry of `runbooks.on`. It stands outside `detail`, which the entry's `with` can override. */
  rule: z.string().optional(),
});
export type RunbookEvent = z.output<typeof RunbookEvent>;

/**
 * An event that Drover has published itself, and from which notify makes a notification. `outcomes.ts` has the schemas of
 * the details.
 */
export const NewsEvent = eventWith(z.record(z.string(), z.unknown()));

/** An operator asks for a rotation. */
export const RotationRequestEvent = eventWith(
  z.strictObject({
    name: RotationName,
    /** Only log the planned actions in the journal. */
    dryRun: z.boolean().default(false),
  }),
);
