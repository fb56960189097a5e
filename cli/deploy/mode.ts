import type { Group } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { commandToEnd, type ModeItem } from "../../core/contracts/stored/mode.ts";
import { listed, quoted } from "../../core/contracts/util/text.ts";
import { explain } from "../../views/errors.ts";
import { readMode } from "../../views/sources/table.ts";
import { type Configured, withConfig } from "../deployment.ts";
import { printError } from "../output.ts";

/** The mode in which a new deployment starts, and what the file lets Drover do in the mode `act`. */
export function describeMode({ mode, groups, cluster, rotate }: Config): string {
  const inGroups = (action: string, applies: (group: Group) => unknown): string[] => {
    const names = groups.filter((group) => !group.site && applies(group)).map(({ name }) => name);
    return names.length > 0 ? [`${action}: ${listed(names)}`] : [];
  };
  const actions = [
    ...inGroups("drain nodes before their instances end", () => true),
    ...inGroups(
      "replace instances that AWS will retire",
      ({ events }) => events.health.action === "replace",
    ),
    ...inGroups("restart the agents of unhealthy nodes", ({ heal }) => heal.enabled),
    ...inGroups("replace nodes that stay unhealthy", ({ heal }) => heal.enabled && heal.replace),
    ...inGroups(
      "reboot hung hosts that hold local data",
      ({ heal }) => heal.enabled && heal.replace && heal.reboot,
    ),
    ...inGroups("scale groups with their jobs", ({ capacity }) => capacity),
    ...inGroups("replace old machines", ({ patching }) => patching),
    ...(cluster ? ["replace servers that fail"] : []),
    ...(rotate?.of.length ? ["rotate credentials"] : []),
  ];
  const head =
    mode === "act"
      ? "Mode: act. Drover will"
      : "Mode: observe. Drover only records what it would do. With mode: act, it will";
  // A cluster that Drover creates gets no working nodes in the mode observe.
  const trial =
    mode === "act" && !cluster ? ["For a trial that changes no node, set mode: observe."] : [];
  return [head, ...actions.map((action) => `  ${action}`), ...trial].join("\n");
}

/** Warns if a mode that an operator has set overrides a deployed change of `mode`. It never fails the deployment. */
export async function warnOfOverriddenMode(
  { config: { mode }, file, table }: Configured,
  before: Config | undefined,
): Promise<void> {
  if (!before || before.mode === mode) return;
  let item: ModeItem;
  try {
    item = (await readMode(await table())) ?? {};
  } catch (error) {
    const command = withConfig("drover mode", file);
    return printError(
      `warning: can't tell whether mode: ${mode} is in force: ${explain(error as Error)}\n  ${command}`,
    );
  }
  // A temporary mode ends by itself.
  for (const [group, { mode: set = mode }] of [
    ["", item] as const,
    ...Object.entries(item.groups ?? {}),
  ]) {
    if (set === mode) continue;
    const command =
      set === "pause"
        ? commandToEnd(set, group)
        : `drover mode ${mode}${group && ` --group ${quoted(group)}`}`;
    printError(
      `warning: mode: ${mode} has no effect${group && ` on ${group}`}, since an operator has set the mode ${set}. To change that:\n  ${withConfig(command, file)}`,
    );
  }
}
