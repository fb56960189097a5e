import * as z from "zod";
import { seconds } from "./fields.ts";

/** How Drover sets the size of a group from the jobs of its node pool. */
export const CapacityPolicy = z.strictObject({
  shrink: z
    .enum(["underused", "empty", "never"])
    .default("underused")
    .describe(
      "Which nodes are removed. `empty`: those with system jobs only. `underused`: also those whose services fit on other nodes.",
    ),
  shrinkAfterSeconds: seconds(10, 86_400)
    .default(300)
    .describe("How long a node has to be unneeded before it is removed."),
  restarts: z
    .enum(["daily", "never"])
    .default("daily")
    .describe(
      "Whether shrinking restarts a service with one replica, where `disruption` allows a restart. `daily`: each at most once in 24 hours. `never`: nor does it move a replica whose address is in a template that restarts its task.",
    ),
  headroomPercent: z
    .number()
    .int()
    .min(0)
    .max(90)
    .default(10)
    .describe("The share of the node pool's CPU and memory that a removal has to leave free."),
  spare: z
    .string('must be zone, or a percentage up to 90%, such as "20%"')
    .regex(/^(zone|([1-8]\d?|90?)%)$/, 'must be zone, or a percentage up to 90%, such as "20%"')
    .optional()
    .describe(
      "[Spare capacity](../concepts/how-capacity-works.md#spare-capacity) for which the group also grows: a share of the node pool's CPU and memory, such as `20%`, or `zone` for the loss of its largest zone.",
    ),
});
export type CapacityPolicy = z.infer<typeof CapacityPolicy>;
