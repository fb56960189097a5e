import { Command } from "commander";
import { createControl } from "../../lambdas/clients/aws/records.ts";
import { GroupName } from "../../lambdas/contracts/ids.ts";
import { DEFAULT_PAUSE, MODES, type ModeItem, modeOf } from "../../lambdas/contracts/mode.ts";
import { ENVIRONMENT } from "../../lambdas/contracts/names.ts";
import { type AskedBy, readAsked } from "../../lambdas/contracts/runbooks.ts";
import { addSeconds, secondsOf } from "../../lambdas/contracts/time.ts";
import { formatTime, print, printError, UserError } from "../output.ts";
import { connectTable, readMode } from "../table.ts";
import { run } from "./run.ts";

interface Options {
  readonly for?: string;
  readonly group?: string;
  readonly why?: string;
  readonly bus?: string;
  readonly table?: string;
  readonly direct?: boolean;
  readonly json?: boolean;
}

/** `drover mode`: shows the operating mode, or sets it by the runbook Set Mode. */
export function modeCommand(): Command {
  return new Command("mode")
    .description("show the operating mode, or set it: act, observe or pause")
    .argument("[mode]", MODES.join(", "))
    .option("--for <duration>", "then the mode before it returns; a pause lasts 1h without it")
    .option("--group <name>", "only for this Auto Scaling group")
    .option("--why <why>", "the reason, for the history")
    .option("--direct", "write the mode into the table, without a runbook")
    .option("--bus <name>", `Drover's event bus (default: $${ENVIRONMENT.bus})`)
    .option("--table <name>", `Drover's table (default: $${ENVIRONMENT.table})`)
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
In the mode observe Drover decides and writes the history, but changes nothing. In pause it waits.

It starts the runbook Set Mode. If the bus refuses that, or with --direct, it writes the table instead, which needs
dynamodb:GetItem and dynamodb:PutItem.

Examples:
  drover mode
  drover mode pause --for 30m --why "upgrade of the Nomad servers"
  drover mode observe --group nomad-clients`,
    )
    .action(showOrSet);
}

async function showOrSet(mode: string | undefined, options: Options): Promise<void> {
  if (mode) {
    const { why = "set by drover mode", ...rest } = options;
    if (!options.direct && (await setByRunbook(mode, { ...rest, why }))) return;
    await setInTable(mode, { ...rest, why });
  }
  const item = await readMode(connectTable(options.table));
  if (options.json) print(JSON.stringify(item ?? {}));
  else for (const line of modeLines(item, new Date())) print(line);
}

/** @returns false if the caller may not start it, as in every deployment without the section `runbooks`. */
async function setByRunbook(mode: string, options: Options): Promise<boolean> {
  try {
    await run("Set Mode", { mode }, { ...options, follow: true });
    return true;
  } catch (error) {
    // A refusal by the table comes later, when the run has been requested.
    if (!/AccessDenied.*events:PutEvents|refused it: AccessDenied/s.test(`${error}`)) throw error;
    printError(
      "You may not start runbooks, so the mode is written to the table, and no run records it.",
    );
    return false;
  }
}

async function setInTable(wanted: string, options: Options): Promise<void> {
  const read = readAsked("Set Mode", {
    mode: wanted,
    group: options.group,
    for: options.for,
    why: options.why,
  });
  if (!("asked" in read)) throw new UserError(`${read.wrong} (see drover mode --help)`);
  const {
    mode,
    group,
    for: duration = mode === "pause" ? DEFAULT_PAUSE : undefined,
  } = read.asked as AskedBy<"Set Mode">;
  const { documents, table } = connectTable(options.table);
  const clock = { now: () => new Date() };
  const until = duration ? addSeconds(clock.now(), secondsOf(duration)) : undefined;
  await createControl(documents, table, clock, mode).set({ mode, until, group });
  if (group)
    printError(`Check the name ${group}: only the runbook compares it with the configuration.`);
}

/** Where no operator has set a mode: the field `mode` of the configuration counts, which is not at hand here. */
const UNSET = "as configured";

/** What counts now for everything, and for each group with a mode of its own. */
export function modeLines(item: ModeItem | undefined, now: Date): string[] {
  const groups = Object.keys(item?.groups ?? {}).map((name) => GroupName.parse(name));
  return [undefined, ...groups].map((group) => {
    const mode = modeOf(item, group, now, UNSET);
    const { meanwhile } = (group ? item?.groups?.[group] : item) ?? {};
    const isMeanwhile = meanwhile && meanwhile.until > now && meanwhile.mode === mode;
    const then = isMeanwhile && modeOf(item, group, meanwhile.until, UNSET);
    const end = isMeanwhile ? ` until ${formatTime(meanwhile.until)}, then ${then}` : "";
    return `${group ?? "everything"}: ${mode}${end}`;
  });
}
