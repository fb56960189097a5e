import { Command } from "commander";
import { selects } from "../../core/contracts/config/group-names.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { groupsNamed } from "../../views/group-names.ts";
import {
  describeOutcome,
  type End,
  latestOf,
  needsYou,
  readOutcomes,
  type WithheldLine,
} from "../../views/outcomes.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatTable } from "../format-table.ts";
import { checkGroup } from "../groups.ts";
import { readPastTime } from "../input.ts";
import { print } from "../output.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
  readonly since: string;
  readonly group?: string;
  readonly all?: boolean;
}

/** `drover outcomes`: how operations on nodes, rotations and runs have ended, and the retries and outages of jobs. */
export function outcomesCommand(): Command {
  return new Command("outcomes")
    .description(
      "count what Drover did about nodes, jobs, rotations and runs, and list what needs you",
    )
    .option(
      "--since <duration>",
      "how far to look back, such as 90m, 24h or 7d, or a time in UTC",
      "24h",
    )
    .option("--group <name>", "only nodes of this Auto Scaling group or node pool")
    .option("--all", "list everything that ended, not only what needs you")
    .addOption(configOption())
    .addOption(tableOption())
    .option("--json", "print everything that ended as JSON")
    .addHelpText(
      "after",
      `
"drover status" shows what is in progress. A node, job, rotation or run with the same outcome several times
counts once, and has one row. A job's outcomes are its retries and its reported outages. Dry runs are left out.

After a time in the mode observe, it also lists what Drover would have done, and sums that up. A week's report:
  drover outcomes --since 7d

This takes a scan of the whole table, which DynamoDB bills: less than a cent for 10,000 nodes.`,
    )
    .action(outcomes);
}

async function outcomes(options: Options): Promise<void> {
  const { since, group, all, json } = options;
  const from = readPastTime("--since", since);
  const deployment = await findDeployment(options, "read");
  const poolGroups = groupsNamed(deployment.config, group ?? "");
  const isSelected = (each: Pick<End, "group">): boolean =>
    !group || [group, ...poolGroups].some((name) => selects(name, each.group));
  const found = await readOutcomes(await deployment.table(), from);
  const finished = found.ends.filter(isSelected);
  const withheld = found.withheld.filter(isSelected);
  // Validate the name only if nothing was found, since a removed group still has its history.
  if (group && finished.length + withheld.length + poolGroups.length === 0)
    await checkGroup(deployment, group);
  if (json) return print(JSON.stringify(finished, null, 2));
  if (finished.length > 0) printEnds(finished, all);
  else print(`no operation has ended since ${formatTime(from)}`);
  if (withheld.length > 0) printWithheld(withheld);
}

function printEnds(finished: readonly End[], all = false): void {
  print(countTable(finished));
  const listed = latestOf(all ? finished : finished.filter(needsYou));
  if (listed.length === 0) {
    print("none of these outcomes needs you");
    return;
  }
  const title = all ? "All outcomes" : "This needs you";
  print(`\n${title} (drover history NAME, drover services JOB or drover runs ID says more):`);
  const rows = listed.map((end) => {
    const why = end.reason ? `${end.why}. Reason: ${end.reason}` : end.why;
    return [formatTime(end.at), end.name, describeOutcome(end), why];
  });
  print(formatTable(["ended", "name", "outcome", "why"], rows));
}

/**
 * The report of observe mode. An observed fault lasts, and is recorded again and again, so only the first line of each action
 * counts. A node is drained once, whatever reasons follow.
 */
function printWithheld(lines: readonly WithheldLine[]): void {
  const repetitions = Map.groupBy(lines, ({ nodeId, withheld: { action, text } }) =>
    [nodeId, action === "drain" ? action : text].join("\n"),
  );
  const first = [...repetitions.values()].flatMap((same) => same.slice(0, 1));
  print("\nIn the mode observe:");
  const rows = first.map(({ at, nodeId, withheld }) => [formatTime(at), nodeId, withheld.text]);
  print(formatTable(["when", "node", "Drover would have"], rows));
  const nodesWith = (action: string): string => {
    const ids = first.flatMap(({ nodeId, withheld }) => (withheld.action === action ? nodeId : []));
    return counted(new Set(ids).size, "node");
  };
  const moved = first.reduce((sum, { withheld }) => sum + (withheld.allocations ?? 0), 0);
  const isPartial = first.some(
    ({ withheld }) => withheld.action === "drain" && withheld.allocations === undefined,
  );
  const allocations = `${isPartial ? "at least " : ""}${counted(moved, "allocation")}`;
  print(
    `Drover would have drained ${nodesWith("drain")} and moved ${allocations}, and has found ${nodesWith("heal")} to heal.`,
  );
}

/** A table that counts the outcomes of each group's nodes, of jobs, of rotations and of runs. */
function countTable(finished: readonly End[]): string {
  const byOutcome = Map.groupBy(latestOf(finished), ({ kind, group, outcome }) =>
    [group ? `${kind}s of ${group}` : `${kind}s`, outcome].join("\n"),
  );
  const rows = [...byOutcome].map(([key, same]) => {
    const latest = same.at(-1)?.at;
    return [...key.split("\n"), String(same.length), latest ? formatTime(latest) : ""];
  });
  return formatTable(["what", "outcome", "how many", "latest"], rows.sort());
}
