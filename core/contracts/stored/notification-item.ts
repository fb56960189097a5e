import * as z from "zod";
import { Instant } from "../util/time.ts";
import { WorkItem } from "./table.ts";

/** One event in a message: the name of the node, credential, run or group that it concerns, and the reason. */
const EventSummary = z.object({ name: z.string(), why: z.string() });

/** What a message is about, and a command to copy that shows more. */
const Subject = z.object({ what: z.string(), command: z.string() });

/**
 * The notification to one receiver about events of one kind. Events are collected in one message until there is a quiet
 * period. The record then continues with the next message, and remembers which events were already sent.
 */
export const NotificationItem = WorkItem.extend({
  /** The receiver, the kind of event, and the group or run. */
  id: z.string(),
  /** Unique for each message. */
  messageId: z.string(),
  /** The subject for a single event (`one`), and for more than one event (`several`). */
  one: Subject,
  several: Subject,
  /** What happened. The text follows the subject's name and a colon. */
  says: z.string(),
  /** The cause and the repair that the events share. */
  advice: z.string().optional(),
  /** What Drover does meanwhile, as a sentence. */
  meanwhile: z.string(),
  /** When the message's first and latest events were received. */
  beganAt: Instant,
  latestAt: Instant,
  count: z.number(),
  /** The first few events. */
  first: z.array(EventSummary).readonly(),
  /** Set in a message about jobs: the names of the jobs beyond `first`. */
  otherJobs: z.array(z.string()).readonly().optional(),
  /** The message as it was last sent. */
  sent: z
    .object({
      at: Instant,
      count: z.number(),
      /** The receiver's id for the message, if the receiver supports editing it. */
      as: z.string().optional(),
    })
    .optional(),
  /** The recently received events, for deduplication. */
  heard: z.array(z.object({ id: z.string(), at: Instant })).readonly(),
});

export const REPORTED_PROBLEMS_ITEM = { pk: "reported-problems", sk: "state" } as const;

/** The latest problem of a node, credential or run that people were told of. */
const ReportedProblem = z.object({
  subject: z.string(),
  since: Instant,
  endedAt: Instant.optional(),
});
export type ReportedProblem = z.output<typeof ReportedProblem>;

export const ReportedProblemsItem = z.object({ problems: z.array(ReportedProblem) });
export type ReportedProblemsItem = z.output<typeof ReportedProblemsItem>;
