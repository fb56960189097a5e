import * as z from "zod";
import { GroupName, InstanceId } from "../ids.ts";
import { Instant } from "../util/time.ts";

/** A fault that explains others. */
export const Cause = z.object({
  /** The finding that reports it. */
  finding: z.string(),
  subject: z.string(),
  /** Tells the causes of one finding apart. A cause is reported again when its code changes. */
  code: z.string().optional(),
  title: z.string(),
  /** What is wrong, and the repair. The last sentence announces the command. */
  why: z.string(),
  command: z.string(),
  /** The task groups that lack a node for this reason, by `rowKey`. */
  taskGroups: z.array(z.string()).readonly().optional(),
});
export type Cause = z.output<typeof Cause>;

/** The cause that a symptom's report has quoted, and when the symptom last had a cause. */
export const QuotedCause = Cause.pick({ finding: true, subject: true }).extend({ seenAt: Instant });
export type QuotedCause = z.output<typeof QuotedCause>;

/**
 * A symptom that outlives its cause by this long is reported again, with its own advice. The sweep's retry of a failed scaling
 * alone can take five minutes.
 */
export const OUTLIVED_SECONDS = 480;

/** Since when the servers can't be used, and since when for the present reason. */
export const ServersOutage = z.object({ since: Instant, code: z.string(), codeSince: Instant });
export type ServersOutage = z.output<typeof ServersOutage>;

/** A task group that waits for a node. */
export const NodeDemand = z.object({
  namespace: z.string(),
  jobId: z.string(),
  group: z.string(),
  since: Instant,
  /** The Auto Scaling groups whose new node may take it. */
  helpedBy: z.array(GroupName).readonly(),
  isCertain: z.boolean(),
});
export type NodeDemand = z.output<typeof NodeDemand>;

/** An IAM action whose denial holds up an operation on a group. */
export const Denial = z.object({
  group: GroupName,
  action: z.string(),
  /** The function that has made the call. */
  caller: z.string(),
  since: Instant,
  seenAt: Instant,
});
export type Denial = z.output<typeof Denial>;

/** An instance that has yet to join. */
export const PendingJoin = z.object({
  instanceId: InstanceId,
  group: GroupName,
  seenAt: Instant,
  /** Since when nothing but the machine itself has held the join up. Missing once the join is counted. */
  since: Instant.optional(),
  /** An outage of the servers has used up time of the join, so its timeout says nothing about the machine. */
  hasMetOutage: z.literal(true).optional(),
});
export type PendingJoin = z.output<typeof PendingJoin>;

/** The failed joins of a group since its last successful one. All fields but `count` are those of the latest. */
export const FailedJoins = z.object({
  group: GroupName,
  count: z.number(),
  /** The digest of what the group launched. */
  digest: z.string(),
  instanceId: InstanceId,
  launchedAt: Instant,
  why: z.string(),
});
export type FailedJoins = z.output<typeof FailedJoins>;
