import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { Command, Option } from "commander";
import type { Asked } from "../../core/contracts/events/runbooks.ts";
import { RunId } from "../../core/contracts/ids.ts";
import { commandToAct, describeMode } from "../../core/contracts/stored/mode.ts";
import { type RunItem, withPairing } from "../../core/contracts/stored/run-item.ts";
import { groupsHeldByMode } from "../../core/contracts/stored/run-modes.ts";
import { runProgress } from "../../core/contracts/stored/run-progress.ts";
import { plain } from "../../core/contracts/util/text.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { type DryRunPlan, outcomeOf } from "../../views/dry-run-plan.ts";
import { explain, UserError } from "../../views/errors.ts";
import { readRunNodes } from "../../views/run-nodes.ts";
import { openRuns, type ShownRun } from "../../views/run-results.ts";
import {
  describeNotPickedUp,
  PICK_UP_SECONDS,
  readPlan,
  runRow,
  runStateOf,
} from "../../views/runs.ts";
import { ask } from "../../views/sources/answer.ts";
import { type Journal, runJournal } from "../../views/sources/journals.ts";
import { readRun, type TableConnection } from "../../views/sources/table.ts";
import {
  configOption,
  type Deployment,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatRows, formatTable } from "../format-table.ts";
import { readModes } from "../modes.ts";
import { print, printError, showStatusLine } from "../output.ts";
import { readWaits } from "../request-waits.ts";
import { startWatchdog } from "../watchdog.ts";
import { hang, wrapMessage } from "../wrap.ts";
import { follow } from "./history.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
  readonly follow?: boolean;
  readonly journal?: boolean;
}

/** `drover runs`: the requested runs of runbooks, and their state. */
export function runsCommand(): Command {
  return new Command("runs")
    .description("list the runs of runbooks: who asked for what, why, and how it ended")
    .argument("[id]", "show everything about this run")
    .addOption(configOption())
    .addOption(tableOption())
    .option("-f, --follow", "keep printing until the run has ended")
    .addOption(journalOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
The table has the latest ${MAX_SHOWN} runs. "by" is what the request says about itself; "drover docs runbooks" describes
how CloudTrail proves it.`,
    )
    .action(runs);
}

export function journalOption(): Option {
  return new Option("--journal", "after the plan of a dry run, show its steps on each node");
}

/** How many runs the table shows. */
const MAX_SHOWN = 20;

async function runs(id: string | undefined, options: Options): Promise<void> {
  const deployment = await findDeployment(options, "read");
  if (id && options.follow) return followRun(deployment, id, options);
  const connection = await deployment.table();
  if (id) return showRun(connection, id, options);
  const all = await openRuns(connection).all();
  if (options.json) return print(JSON.stringify(all.map(withPairing), null, 2));
  if (all.length === 0) return print("nobody has started a runbook");
  const columns = {
    id: "run",
    askedAt: "asked at",
    runbook: "runbook",
    by: "by",
    reason: "reason",
    state: "state",
  };
  print(formatRows(columns, all.slice(-MAX_SHOWN).map(runRow)));
}

const BAR_COLUMNS = 20;

function progressBar(run: RunItem): string | undefined {
  const progress = runProgress(run);
  if (!progress) return undefined;
  const filled = "█".repeat(Math.floor((BAR_COLUMNS * progress.done) / progress.total));
  return `${filled.padEnd(BAR_COLUMNS, "░")} ${progress.text}`;
}

/** Formats a dry run's plan: the verdict, a table of what would move, and how to remove each blocker. */
export function formatPlan({ verdict, head, rows, repairs }: DryRunPlan): string {
  const table = rows.length > 0 && formatTable(head, rows);
  const indent = Math.max(...repairs.map(([blocker = ""]) => blocker.length));
  const lines = repairs.map(([blocker = "", text = ""]) =>
    hang(`  ${blocker.padEnd(indent)}  `, plain(text).replace(/\s+/g, " ")),
  );
  const unblock = repairs.length > 0 && `To unblock:\n${lines.join("\n")}`;
  return [wrapMessage(`dry run: ${verdict.replaceAll("; ", "\n")}`), table, unblock]
    .filter(Boolean)
    .join("\n\n");
}

function printOutcome(run: RunItem): void {
  const outcome = outcomeOf(run);
  if (outcome) print(`\n${formatTable(outcome.head, outcome.rows)}\n`);
}

async function showRun(
  connection: TableConnection,
  id: string,
  { json = false, journal = false }: Options,
): Promise<void> {
  const run = await openRuns(connection).one(id);
  if (!run) throw new UserError(`there is no run ${id}: drover runs lists them`);
  if (json) print(JSON.stringify(withPairing(run)));
  else {
    print(describeRequest(run));
    const plan = await readPlan(connection, run);
    if (plan && !journal) return print(formatPlan(plan));
    for (const { nodeId, detail } of plan ? [] : await readRunNodes(connection, run))
      print(`  ${nodeId}  ${detail}`);
    printOutcome(run);
    print(`${plan ? formatPlan(plan) : runStateOf(run)}\n`);
  }
  await follow([runJournal(connection, run.id)], { json });
}

/** Who has asked for what, and then the request's other fields, one in each line. */
function describeRequest({ runbook, askedAt, eventId, asked = {} }: RunItem): string {
  const { by, why: reason, ...others } = asked;
  const fields = Object.entries({ reason, ...others, event: eventId })
    .filter(([, value]) => value !== undefined && value !== false)
    .map(([name, value]) => `  ${name}: ${[value].flat().join(", ")}`);
  const title = `${runbook}, asked for at ${formatTime(askedAt)}${by ? ` by ${by}` : ""}`;
  // A line break in a request could forge a line.
  return `${[title, ...fields].map((line) => line.replace(/\s/g, " ")).join("\n")}\n`;
}

/** The request that this command has sent. The stored run differs from it if an earlier request has taken the id. */
interface SentRequest {
  readonly runbook: string;
  readonly asked: Asked;
  readonly eventId: string;
}

/** How long `drover run` waits for Drover to accept or refuse a request, if it does not follow the run. */
const ACCEPT_TIMEOUT_SECONDS = 20;

/**
 * Waits until Drover has accepted a request, and says what it has to wait for. If the table can't be read, that is only reported, and the request stays valid.
 * @throws {UserError} if Drover refuses the request.
 */
export async function checkAccepted(
  deployment: Deployment,
  id: RunId,
  expected: SentRequest,
): Promise<void> {
  const answer = await ask(async () => {
    const connection = await deployment.table();
    const run = await waitForRun(connection, id, ACCEPT_TIMEOUT_SECONDS, expected);
    const modeBlocks = await describeModeBlocks(deployment, connection, run);
    const waits = modeBlocks[0] ? modeBlocks : await readWaits(connection, run, deployment.config);
    return { run, waits };
  });
  if (answer.kind === "failed")
    printError(`can't tell whether Drover has accepted the request: ${explain(answer.error)}`);
  if (answer.kind !== "said") return;
  const { run, waits } = answer.value;
  checkSameRequest(run, expected);
  if (run.finished?.outcome === "refused") throw endedError(run.finished);
  for (const text of waits) printError(text);
  if (run.runbook === "Stop Run" && run.finished) printError(run.finished.why);
}

/**
 * Prints a run's journal until the run has ended. After Continue Run, it also follows the continued run.
 * @throws {UserError} if run-runbook does not pick the run up or stops making progress, or the outcome is not `done`.
 */
export async function followRun(
  deployment: Deployment,
  id: string,
  {
    json = false,
    journal = false,
    expected,
  }: Pick<Options, "json" | "journal"> & { readonly expected?: SentRequest },
): Promise<void> {
  const runId = RunId.safeParse(id).data;
  if (!runId) throw new UserError(`there is no run ${id}: drover runs lists them`);
  const connection = await deployment.table();
  const run = await waitForRun(connection, runId, PICK_UP_SECONDS, expected);
  if (expected) checkSameRequest(run, expected);
  const ended = run.asked?.dryRun ? await waitForEnd(connection, runId, json) : undefined;
  if (ended && !json) {
    const plan = await readPlan(connection, ended);
    if (plan && !journal) return print(formatPlan(plan));
    print(`${plan ? formatPlan(plan) : runStateOf(ended)}\n`);
  }
  await printUntilEnd(deployment, connection, run, json);
  if (ended?.result?.outcome === "failed") throw new UserError(ended.result.why);
  if (run.runbook !== "Continue Run" || run.asked?.dryRun) return;
  const continued = await readRun(connection, String(run.asked?.run));
  if (continued)
    await printUntilEnd(deployment, connection, continued, json, continued.continuedAt);
}

/**
 * Waits until run-runbook has picked a run up, so that the run is waiting or finished.
 * @throws {UserError} after `seconds`.
 */
async function waitForRun(
  connection: TableConnection,
  id: RunId,
  seconds: number,
  expected: SentRequest | undefined,
): Promise<RunItem> {
  const endAt = performance.now() + seconds * 1_000;
  for (;;) {
    const run = await readRun(connection, id);
    // A refused request can be corrected under the same id, so ignore a refusal of an earlier event.
    const isEarlierRefusal =
      run?.finished?.outcome === "refused" && expected && run.eventId !== expected.eventId;
    if ((run?.finished || run?.waiting) && !isEarlierRefusal) return run;
    if (performance.now() >= endAt) throw new UserError(describeNotPickedUp(id));
    await sleep(POLL_MILLISECONDS);
  }
}

const POLL_MILLISECONDS = 500;

function checkSameRequest({ id, runbook, asked, askedAt }: RunItem, expected: SentRequest): void {
  const isSame = isDeepStrictEqual(
    { ...asked, by: undefined },
    { ...expected.asked, by: undefined },
  );
  if (!asked || (isSame && runbook === expected.runbook)) return;
  throw new UserError(
    `the id ${id} belongs to another request, made at ${formatTime(askedAt)}: nothing was done. Choose another --id`,
  );
}

async function printUntilEnd(
  deployment: Deployment,
  connection: TableConnection,
  first: RunItem,
  json: boolean,
  since = new Date(0),
): Promise<void> {
  // The run's record decides when the run has ended, since the journal of a continued run also contains its earlier end. The
  // record is written after the journal, so once the record is finished, one more read of the journal gets all entries.
  const journal = runJournal(connection, first.id);
  let run = first;
  let printed: readonly string[] = [];
  const watchdog = startWatchdog("run-runbook", `run ${first.id}`);
  const read: Journal["read"] = async () => {
    run = (await readRun(connection, first.id)) ?? run;
    if (!run.finished) watchdog(run);
    const modeBlocks = await describeModeBlocks(deployment, connection, run);
    for (const block of modeBlocks) if (!printed.includes(block)) printError(block);
    printed = modeBlocks;
    return (await journal.read()).filter(({ at }) => at >= since);
  };
  const options = { follow: true, json, statusLine: () => progressBar(run) };
  await follow([{ read, isOver: () => run.finished !== undefined }], options);
  if (!json) printOutcome(run);
  if (run.finished && run.finished.outcome !== "done") throw endedError(run.finished);
}

function endedError({ outcome, why }: NonNullable<RunItem["finished"]>): UserError {
  return new UserError(`the run has ended with the outcome ${outcome}: ${why}`);
}

/** A sentence for each group whose mode keeps Drover from working on the run's nodes. */
async function describeModeBlocks(
  deployment: Deployment,
  connection: TableConnection,
  run: RunItem,
): Promise<string[]> {
  if (run.finished || run.asked?.dryRun) return [];
  const modes = await readModes(deployment, connection).catch(ifUnreadable(undefined));
  if (!modes) return [];
  const now = new Date();
  return groupsHeldByMode(run, modes, now).map(
    (group) =>
      `the mode blocks the run: ${group} is in ${describeMode(modes, group, now)}. To let the run continue: ${commandToAct(modes, group, now)}`,
  );
}

/** Waits for the end of a dry run, so that its result can be printed before its steps. That of Rotate ends in rotate-tokens. */
async function waitForEnd(
  connection: TableConnection,
  id: RunId,
  json: boolean,
): Promise<ShownRun> {
  const runs = openRuns(connection);
  const watchdog = startWatchdog("run-runbook", `run ${id}`);
  const rotationWatchdog = startWatchdog("rotate-tokens", `run ${id}`);
  for (;;) {
    const run = await runs.one(id);
    const isHandedOver = run?.result?.outcome === "requested";
    if (run?.finished && !isHandedOver) return run;
    (isHandedOver ? rotationWatchdog : watchdog)(run);
    if (!json) showStatusLine(run && progressBar(run));
    await sleep(POLL_MILLISECONDS);
  }
}
