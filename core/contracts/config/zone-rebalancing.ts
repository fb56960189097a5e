import type { Group } from "./groups.ts";
import type { Config } from "./index.ts";

/** The Auto Scaling process that evens out a group's zones, by replacing instances of its own choice. */
export const ZONE_REBALANCING = "AZRebalance";

/** Whether Drover suspends that process in a group: only in the pools that it has created, and whose size it sets. */
export function suspendsZoneRebalancing({ cluster }: Config, { capacity }: Group): boolean {
  return cluster !== undefined && capacity !== undefined;
}
