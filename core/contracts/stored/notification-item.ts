import * as z from "zod";
import { Instant } from "../util/time.ts";
import { WorkItem } from "./table.ts";

/** Something that happened to one node, credential or run, or to a group. */
const Happening = z.object({ name: z.string(), why: z.string() });

/** What a message is about, and a command to copy that shows more. */
const Subject = z.object({ what: z.string(), command: z.string() });

/**
 * What one receiver is told about events of the same kind: in one message, until it is quiet again. The record then
 * continues with the next message, and still knows what was told.
 */
export const NotificationItem = WorkItem.extend({
  /** The receiver, the kind of event, and the group or run. */
  id: z.string(),
  /** Another one for each message. */
  messageId: z.string(),
  /** If there is one, and if there are several. */
  one: Subject,
  several: Subject,
  says: z.string(),
  meanwhile: z.string(),
  /** When its first and its latest event were heard. */
  beganAt: Instant,
  latestAt: Instant,
  count: z.number(),
  /** The first few. */
  first: z.array(Happening).readonly(),
  /** The message as it was last sent. */
  sent: z
    .object({
      at: Instant,
      count: z.number(),
      /** By this the receiver knows it, if it can be changed. */
      as: z.string().optional(),
    })
    .optional(),
  /** What was heard lately. */
  heard: z.array(z.object({ id: z.string(), at: Instant })).readonly(),
});
