import * as z from "zod";
import { GroupName, InstanceId, NodeId, RunId } from "../ids.ts";
import {
  ALL_FLOWS,
  FINDING_DETAIL_TYPE,
  OUTCOME_DETAIL_TYPE,
  OUTCOME_SOURCE,
  ROTATION_NEWS_DETAIL_TYPE,
  RUN_DETAIL_TYPE,
} from "../names.ts";
import { NodeItem, RestartItem } from "../stored/node-item.ts";
import { ROTATION_OUTCOMES } from "../stored/rotation-item.ts";
import { RUN_OUTCOMES, RunRestart } from "../stored/run-item.ts";
import { Instant } from "../util/time.ts";
import { EventEnvelope } from "./event-schemas.ts";

/** An event that Drover puts on its bus. It can come more than once. */
function eventOf<const Type extends string, Detail extends z.ZodType>(
  detailType: Type,
  detail: Detail,
) {
  const source = z.literal(OUTCOME_SOURCE);
  return EventEnvelope.extend({ source, "detail-type": z.literal(detailType), detail });
}

/** How the work on a node ended. */
export const OutcomeDetail = z.object({
  nodeId: NodeId,
  group: GroupName.optional(),
  flow: z.enum(ALL_FLOWS),
  outcome: NodeItem.shape.finished.unwrap().shape.outcome,
  why: z.string(),
  /** Hints at the cause, such as the end of the console output. */
  seen: z.array(z.string()).readonly(),
  /** The services that a drain has restarted. */
  restarts: z.array(RestartItem).readonly().optional(),
  /** The run that has asked for the operation. */
  run: RunId.optional(),
  /** The ids of the instance's final EBS snapshots. */
  snapshots: z.array(z.string()).readonly().optional(),
  at: Instant,
});
export type OutcomeDetail = z.output<typeof OutcomeDetail>;

export const OutcomeEvent = eventOf(OUTCOME_DETAIL_TYPE, OutcomeDetail);
export type OutcomeEvent = z.output<typeof OutcomeEvent>;

/** Problems that do not belong to one node. */
export const FINDINGS = [
  /** A Nomad server is a raft voter, but no running instance has its address. */
  "raft-voter-without-instance",
  /** An instance refresh failed, or was cancelled or rolled back. */
  "instance-refresh",
  /** A Health event of EC2 named no instance. */
  "health-event-without-instances",
  /** The same job has filled the disk of a second node. */
  "job-fills-disks",
  /** A service has had no healthy replica for 15 minutes. */
  "service-down",
  /** A service has been short of healthy replicas for an hour. */
  "service-degraded",
] as const;

export const FindingDetail = z.object({
  finding: z.enum(FINDINGS),
  group: GroupName.optional(),
  /** The job that it is about, with its namespace unless that is `default`. */
  job: z.string().optional(),
  why: z.string(),
  /** A command that repairs it, or shows more. */
  command: z.string().optional(),
  /** Many jobs have such a finding now, so they share one message. */
  isOneOfMany: z.boolean().optional(),
  at: Instant,
});
export type FindingDetail = z.output<typeof FindingDetail>;

export const FindingEvent = eventOf(FINDING_DETAIL_TYPE, FindingDetail);

/** How a rotation ended, or why somebody has to look at it. */
export const RotationDetail = z.object({
  /** The rotation. For a credential without one, the field of the configuration that names it. */
  name: z.string().min(1),
  outcome: z.enum([
    ...ROTATION_OUTCOMES,
    /** The credential is about to expire, and no rotation is under way. */
    "expiring",
    /** It has expired, or its server does not know it. */
    "expired",
    /** The former credential is still in use, so Drover does not revoke it. */
    "still-used",
  ]),
  why: z.string(),
  at: Instant,
});

export type RotationDetail = z.output<typeof RotationDetail>;

export const RotationEvent = eventOf(ROTATION_NEWS_DETAIL_TYPE, RotationDetail);

/** A run of a runbook has begun or ended. One that ends at once tells only that. */
export const RunDetail = z.object({
  run: RunId,
  /** The detail-type of the event that asked for it. */
  runbook: z.string(),
  outcome: z.enum(["started", ...RUN_OUTCOMES]),
  /** Why it was asked for, or how it ended. */
  why: z.string(),
  /** Who asked, as the request says. */
  by: z.string().optional(),
  dryRun: z.boolean().optional(),
  /** The services that its drains have restarted, each with the node that it left. */
  restarts: z
    .array(RunRestart.extend({ nodeId: NodeId }))
    .readonly()
    .optional(),
  /** The outdated instances that a roll has not replaced. */
  stayed: z.array(InstanceId).readonly().optional(),
  at: Instant,
});
export type RunDetail = z.output<typeof RunDetail>;

export const RunEvent = eventOf(RUN_DETAIL_TYPE, RunDetail);
