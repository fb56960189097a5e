import type { Config } from "../core/contracts/config/index.ts";
import { GroupName } from "../core/contracts/ids.ts";
import { describeMode, type ModeItem, type Modes } from "../core/contracts/stored/mode.ts";
import type { SweepReport } from "../core/contracts/stored/table.ts";

/** What decides the mode. The sweep's report has the deployed configuration's mode, while the file may have been edited since. */
export function modesOf(
  { mode, sweep }: { readonly mode: ModeItem | undefined; readonly sweep: SweepReport | undefined },
  config: Config | undefined,
): Modes {
  return { item: mode, configured: sweep?.mode ?? config?.mode };
}

/** The groups whose mode differs from the global one, by their mode as `describeMode` words it. */
export function groupsByOwnMode(modes: Modes, now: Date): Map<string, GroupName[]> {
  const groups = Object.keys(modes.item?.groups ?? {}).flatMap(
    (name) => GroupName.safeParse(name).data ?? [],
  );
  const byMode = Map.groupBy(groups, (name) => describeMode(modes, name, now));
  byMode.delete(describeMode(modes, undefined, now));
  return byMode;
}
