import * as z from "zod";
import { GroupName, InstanceId, RunId } from "../ids.ts";
import { Instant } from "../util/time.ts";

export const FAILED_LAUNCHES_ITEM = { pk: "control", sk: "failed-launches" } as const;

/** A group whose new machines have failed in an owner's roll. */
const FailedLaunch = z.object({
  group: GroupName,
  run: RunId,
  why: z.string(),
  at: Instant,
  /** The digest of what the group launched then. */
  digest: z.string(),
  /** The up-to-date instances that were already in service. They prove nothing about the next launch. */
  serving: z.array(InstanceId).readonly(),
  /** The machine failed after it had joined, so another join proves nothing. */
  hadJoined: z.boolean().optional(),
});
export type FailedLaunch = z.output<typeof FailedLaunch>;

export const FailedLaunchesItem = z.object({ failures: z.array(FailedLaunch) });
