import type { GroupName } from "../core/contracts/ids.ts";
import { type Mode, type ModeItem, modeOf } from "../core/contracts/stored/mode.ts";
import { formatTime } from "../core/contracts/util/time.ts";
import { ifUnreadable } from "../core/engine/stored.ts";
import { readMode, readSweepReport, type TableConnection } from "../views/sources/table.ts";
import type { Deployment } from "./deployment.ts";

/** What decides the mode. */
export interface Modes {
  /** What operators have set. */
  readonly item: ModeItem | undefined;
  /** What counts where they have set nothing. Undefined if neither a sweep nor a file says. */
  readonly configured: Mode | undefined;
}

/** Reads what decides the mode. */
export async function readModes(
  { config }: Pick<Deployment, "config">,
  table: TableConnection,
): Promise<Modes> {
  const item = await readMode(table);
  // The sweep knows the configuration that is deployed. The file may have been edited since.
  const report = item?.mode
    ? undefined
    : await readSweepReport(table).catch(ifUnreadable(undefined));
  return { item, configured: report?.mode ?? config?.mode };
}

/** The mode of a group or of everything, and its end if it has one. */
export function describeMode(
  { item, configured }: Modes,
  group: GroupName | undefined,
  now: Date,
): string {
  const at = (time: Date): string => modeOf(item, group, time, configured ?? "as configured");
  const mode = at(now);
  const end = [item?.meanwhile, group && item?.groups?.[group]?.meanwhile]
    .flatMap((meanwhile) => (meanwhile && meanwhile.until > now ? [meanwhile.until] : []))
    .sort((a, b) => a.getTime() - b.getTime())
    .find((until) => at(until) !== mode);
  return end ? `${mode} until ${formatTime(end)}, then ${at(end)}` : mode;
}
