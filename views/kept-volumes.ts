import type { VolumeReport } from "../core/contracts/stored/kept-volumes.ts";
import type { SweepReport } from "../core/contracts/stored/table.ts";
import { describeOverdueSweep } from "./sweep.ts";

/** A node's kept volumes. A usage that is not current is left out. */
export function volumesOn(
  node: string,
  sweep: SweepReport | undefined,
  now: Date,
): Pick<VolumeReport, "name" | "usage">[] {
  const isCurrent = sweep && !describeOverdueSweep(sweep, now);
  return (sweep?.volumes ?? [])
    .filter(({ instanceId }) => instanceId === node)
    .map(({ name, usage, unreadSince }) => ({
      name,
      usage: isCurrent && !unreadSince ? usage : undefined,
    }));
}
