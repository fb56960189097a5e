import { runbookOf } from "../events/runbooks.ts";
import { GroupName } from "../ids.ts";
import { type Modes, modeOf } from "./mode.ts";
import type { RunItem } from "./run-item.ts";

/** The groups whose mode keeps Drover from doing what a run asks for their nodes. A release goes ahead in a pause. */
export function groupsHeldByMode(
  { runbook, asked, nodes = [] }: RunItem,
  { item, configured = "act" }: Modes,
  now: Date,
): GroupName[] {
  const action = runbookOf(runbook)?.asks?.action;
  if (!action || action === "diagnose") return [];
  const open = nodes.filter(({ isOver }) => asked?.dryRun || !isOver).map(({ group }) => group);
  const groups = new Set(open.concat(GroupName.safeParse(asked?.group).data ?? []));
  return [...groups].filter((group) => {
    const mode = modeOf(item, group, now, configured);
    return mode === "observe" || (mode === "pause" && action !== "release");
  });
}
