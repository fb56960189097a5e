import type * as z from "zod";
import { FUNCTION_NAMES, FUNCTIONS, type FunctionName } from "../functions.ts";
import {
  FINDING_DETAIL_TYPE,
  type FlowName,
  NODE_DETAIL_TYPES,
  NODE_SOURCE,
  OUTCOME_DETAIL_TYPE,
  OUTCOME_SOURCE,
  RESTART_PREFIX,
  ROTATION_DETAIL_TYPE,
  ROTATION_NEWS_DETAIL_TYPE,
  ROTATION_SOURCE,
  RUN_DETAIL_TYPE,
  RUNBOOK_SOURCE,
} from "../names.ts";
import * as schemas from "./event-schemas.ts";

/** An EventBridge filter on one field: a value, or a condition such as `{"prefix": "…"}`. */
export type Filter = string | { readonly prefix: string };

/** `forced` operations start at once. `voluntary` operations wait until they are safe, and may be abandoned. */
type Urgency = "forced" | "voluntary";

/** Everything that Drover needs to know about one kind of event. */
export interface EventEntry {
  /** The function that receives the event. */
  readonly starts: FunctionName;
  /** A second flow that receives the event, and handles it if it concerns a server. @default none */
  readonly forServers?: FlowName;
  /** `drover`: operators or Drover put the event on Drover's own bus. @default AWS puts it on the account's default bus */
  readonly bus?: "drover";
  readonly source: string;
  /** @default every detail-type of that source */
  readonly detailTypes?: readonly string[];
  /** A filter that the rule uses instead of listing every detail-type. @default `detailTypes` */
  readonly detailTypeFilter?: Filter;
  /** EventBridge's filter on `detail`. @default every event of that source and type */
  readonly detail?: Readonly<Record<string, unknown>>;
  readonly schema: z.ZodType;
  /** A sample event for `drover put-event`. */
  readonly sample: string;
  /** The reason of the intent that the event creates. @default the event starts no operation on a node */
  readonly reason?: string;
  /** @default forced */
  readonly urgency?: Urgency;
  /** The default deadline of the event's operation, in minutes. @default no such fixed deadline */
  readonly lateAfterMinutes?: number;
}

/**
 * Every event that starts a function. The EventBridge rules, the message parser, the local bus, the CLI, the table in
 * docs/reference/events.md and the tests all use this table. `READERS` in `nodes/intents.ts` has the same keys, and turns
 * events about nodes into intents.
 */
export const EVENTS = {
  "terminate-hook": {
    starts: "drain-client",
    forServers: "drain-server",
    source: "aws.autoscaling",
    detailTypes: ["EC2 Instance-terminate Lifecycle Action"],
    detail: { LifecycleTransition: ["autoscaling:EC2_INSTANCE_TERMINATING"] },
    schema: schemas.TerminateLifecycleEvent,
    sample: "examples/terminate-event.json",
    reason: "terminate-hook",
    lateAfterMinutes: 15,
  },
  "launch-hook": {
    starts: "join-client",
    forServers: "join-server",
    source: "aws.autoscaling",
    detailTypes: ["EC2 Instance-launch Lifecycle Action"],
    detail: { LifecycleTransition: ["autoscaling:EC2_INSTANCE_LAUNCHING"] },
    schema: schemas.LaunchLifecycleEvent,
    sample: "examples/launch-event.json",
    reason: "launch-hook",
    lateAfterMinutes: 15,
  },
  "spot-interruption": {
    starts: "drain-client",
    source: "aws.ec2",
    detailTypes: ["EC2 Spot Instance Interruption Warning"],
    schema: schemas.SpotInterruptionEvent,
    sample: "examples/events/spot-interruption.json",
    reason: "spot-interruption",
    lateAfterMinutes: 2,
  },
  rebalance: {
    starts: "drain-client",
    source: "aws.ec2",
    detailTypes: ["EC2 Instance Rebalance Recommendation"],
    schema: schemas.RebalanceEvent,
    sample: "examples/events/rebalance.json",
    reason: "rebalance",
    urgency: "voluntary",
    lateAfterMinutes: 360,
  },
  "capacity-interruption": {
    starts: "drain-client",
    source: "aws.ec2",
    detailTypes: ["EC2 Capacity Reservation Instance Interruption Warning"],
    schema: schemas.CapacityInterruptionEvent,
    sample: "examples/events/capacity-interruption.json",
    reason: "capacity-interruption",
  },
  "instance-ends": {
    starts: "drain-client",
    forServers: "drain-server",
    source: "aws.ec2",
    detailTypes: ["EC2 Instance State-change Notification"],
    detail: { state: [...schemas.ENDING_STATES] },
    schema: schemas.InstanceEndsEvent,
    sample: "examples/events/state-change.json",
    reason: "state-change",
  },
  health: {
    starts: "drain-client",
    source: "aws.health",
    detailTypes: ["AWS Health Event"],
    detail: { service: ["EC2"], eventTypeCategory: ["scheduledChange"] },
    schema: schemas.HealthEvent,
    sample: "examples/events/health.json",
    reason: "health",
    urgency: "voluntary",
  },
  "status-alarm": {
    starts: "heal-node",
    source: "aws.cloudwatch",
    detailTypes: ["CloudWatch Alarm State Change"],
    detail: {
      configuration: {
        metrics: {
          metricStat: {
            metric: {
              namespace: ["AWS/EC2"],
              name: [...schemas.STATUS_CHECK_METRICS],
              // An alarm on the checks of a whole group does not identify the unhealthy node.
              dimensions: { InstanceId: [{ exists: true }] },
            },
          },
        },
      },
    },
    schema: schemas.StatusAlarmEvent,
    sample: "examples/events/status-alarm.json",
    reason: "unhealthy",
    urgency: "voluntary",
    lateAfterMinutes: 360,
  },
  "command-result": {
    starts: "heal-node",
    source: "aws.ssm",
    detailTypes: ["EC2 Command Invocation Status-change Notification"],
    detail: { "document-name": [{ prefix: RESTART_PREFIX }] },
    schema: schemas.CommandEvent,
    sample: "examples/events/command-result.json",
  },
  "instance-refresh": {
    starts: "sweep",
    source: "aws.autoscaling",
    detailTypes: schemas.REFRESH_STAGES.map((stage) => `${schemas.REFRESH_PREFIX}${stage}`),
    detailTypeFilter: { prefix: schemas.REFRESH_PREFIX },
    schema: schemas.RefreshEvent,
    sample: "examples/events/instance-refresh.json",
  },
  "certificate-request": {
    starts: "issue-certificates",
    source: "aws.ssm",
    detailTypes: ["Parameter Store Change"],
    detail: { operation: ["Update"], name: [{ prefix: "/drover/" }] },
    schema: schemas.ParameterEvent,
    sample: "examples/certificate-request.json",
  },
  "node-announcement": {
    starts: "register-node",
    bus: "drover",
    source: NODE_SOURCE,
    detailTypes: Object.values(NODE_DETAIL_TYPES),
    schema: schemas.NodeAnnouncementEvent,
    sample: "examples/node-announced.json",
    reason: "announced",
    lateAfterMinutes: 15,
  },
  "rotation-request": {
    starts: "rotate-tokens",
    bus: "drover",
    source: ROTATION_SOURCE,
    detailTypes: [ROTATION_DETAIL_TYPE],
    schema: schemas.RotationRequestEvent,
    sample: "examples/rotation-requested.json",
  },
  runbook: {
    starts: "run-runbook",
    bus: "drover",
    source: RUNBOOK_SOURCE,
    schema: schemas.RunbookEvent,
    sample: "examples/drain-nodes.json",
  },
  news: {
    starts: "notify",
    bus: "drover",
    source: OUTCOME_SOURCE,
    detailTypes: [
      OUTCOME_DETAIL_TYPE,
      FINDING_DETAIL_TYPE,
      ROTATION_NEWS_DETAIL_TYPE,
      RUN_DETAIL_TYPE,
    ],
    schema: schemas.NewsEvent,
    sample: "examples/outcome.json",
  },
} as const satisfies Readonly<Record<string, EventEntry>>;

type Events = typeof EVENTS;
export type EventKind = keyof Events;
/** The events of each kind. */
export type EventOf = { readonly [Kind in EventKind]: z.output<Events[Kind]["schema"]> };
/** The kinds of event that start a flow, and so are about nodes. */
export type NodeEventKind = {
  [Kind in EventKind]: Events[Kind]["starts"] extends FlowName ? Kind : never;
}[EventKind];

/** The entries of the table with their kinds. */
export const EVENT_ENTRIES = Object.entries(EVENTS) as readonly (readonly [
  EventKind,
  EventEntry,
])[];

/** The kind of an event; undefined if no function handles it. */
export function kindOf(event: {
  readonly source?: unknown;
  readonly "detail-type"?: unknown;
}): EventKind | undefined {
  const isOf = ({ source, detailTypes }: EventEntry) =>
    source === event.source && (detailTypes?.includes(String(event["detail-type"])) ?? true);
  return EVENT_ENTRIES.find(([, entry]) => isOf(entry))?.[0];
}

/** The kinds of event that start a flow. */
export function eventsOf(flow: FlowName): readonly NodeEventKind[] {
  const ofFlow = EVENT_ENTRIES.filter(
    ([, { starts, forServers }]) => starts === flow || forServers === flow,
  );
  return ofFlow.map(([kind]) => kind as NodeEventKind);
}

/** The scheduled functions, with their intervals in minutes. */
export const SCHEDULES: Readonly<Partial<Record<FunctionName, number>>> = Object.fromEntries(
  FUNCTION_NAMES.flatMap((name) =>
    FUNCTIONS[name].everyMinutes ? [[name, FUNCTIONS[name].everyMinutes]] : [],
  ),
);

/**
 * The reasons for an operation on a node that are not a `reason` in `EVENTS`: those that Drover's functions detect, and
 * those that an event has only in special cases.
 */
const MORE_REASONS = {
  /** An operator has withdrawn a node outside Auto Scaling. */
  withdrawn: "forced",
  /** The instance waits at a terminate hook, but gets a new root volume instead of being terminated. */
  "root-volume-hook": "forced",
  /** The instance has a new root volume, and has lost everything that it was provisioned with. */
  "new-root-volume": "forced",
  /** The instance is in service without having passed a launch hook. The hook may be newer than the instance. */
  "late-join": "forced",
  /** Auto Scaling keeps the instance in `Terminating:Retained`. */
  retained: "forced",
  /** EC2 has terminated the instance, but Nomad or Consul still has entries for it. */
  gone: "forced",
  /** Drover has drained the instance, and it is still in service. */
  "left-over": "voluntary",
  /** heal-node has decided to replace the instance. */
  replace: "voluntary",
  /** An operator's runbook has sent a request to drain-client. */
  asked: "voluntary",
  /** An operator's runbook has sent a request to heal-node. */
  "asked-to-heal": "voluntary",
} as const satisfies Readonly<Record<string, Urgency>>;

/** Why an operation on a node is needed. */
export type Reason =
  Extract<Events[EventKind], { readonly reason: string }>["reason"] | keyof typeof MORE_REASONS;

/** Whether each reason is forced or voluntary. */
export const URGENCY = Object.fromEntries([
  ...EVENT_ENTRIES.flatMap(([, { reason, urgency = "forced" }]) =>
    reason ? [[reason, urgency]] : [],
  ),
  ...Object.entries(MORE_REASONS),
]) as Readonly<Record<Reason, Urgency>>;

export const REASONS = Object.keys(URGENCY) as readonly Reason[];
