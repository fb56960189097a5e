import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { Command } from "commander";
import { RunId } from "../../lambdas/contracts/ids.ts";
import { ENVIRONMENT } from "../../lambdas/contracts/names.ts";
import { type RunItem, RunLine } from "../../lambdas/contracts/run-item.ts";
import type { Asked } from "../../lambdas/contracts/runbooks.ts";
import { CODES, runPartition } from "../../lambdas/contracts/table.ts";
import { formatTable, formatTime, print, UserError } from "../output.ts";
import {
  connectTable,
  openJournal,
  readRun,
  readRuns,
  type TableConnection,
  type TableOptions,
} from "../table.ts";
import { follow, type Journal } from "./history.ts";

interface Options extends TableOptions {
  readonly follow?: boolean;
}

/** `drover runs`: what was asked for by runbooks, and what has become of it. */
export function runsCommand(): Command {
  return new Command("runs")
    .description("list the runs of runbooks: who asked for what, why, and how it ended")
    .argument("[id]", "show everything about this run")
    .option("--table <name>", `Drover's table (default: $${ENVIRONMENT.table})`)
    .option("-f, --follow", "keep printing until the run has ended")
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
The table has the latest ${SHOWN} runs. "by" is what the request says about itself; docs/runbooks.md describes how
CloudTrail proves it.`,
    )
    .action(runs);
}

/** How many runs the table shows. */
const SHOWN = 20;

async function runs(id: string | undefined, options: Options): Promise<void> {
  const connection = connectTable(options.table);
  if (id)
    return options.follow ? followRun(connection, id, options) : showRun(connection, id, options);
  const all = await readRuns(connection);
  if (options.json) return print(JSON.stringify(all, null, 2));
  if (all.length === 0) return print("nobody has started a runbook");
  const head = ["run", "asked at", "runbook", "by", "why", "state"];
  print(formatTable(head, all.slice(-SHOWN).map(runRow), 30, 30, 50));
}

/** The row of a run, one text for each column. */
export function runRow(run: RunItem): string[] {
  const { id, runbook, asked, askedAt } = run;
  // Of an ARN, its end says who it is.
  const by = String(asked?.by ?? "-").replace(/^arn:.*:/, "");
  return [id, formatTime(askedAt), runbook, by, String(asked?.why ?? "-"), stateOf(run)];
}

function stateOf(run: RunItem): string {
  const { finished, asked } = run;
  const state = finished ? `${finished.outcome}: ${finished.why}` : progressOf(run);
  if (!asked?.dryRun) return state;
  return finished?.outcome === "done" ? `dry run: ${finished.why}` : `dry run, ${state}`;
}

/** How a run has ended, or what it waits for. */
export function progressOf({ finished, waiting }: RunItem): string {
  const detail = waiting?.detail ? `: ${waiting.detail}` : "";
  return finished?.why ?? `${waiting?.why ?? "begins"}${detail}`;
}

async function showRun(
  connection: TableConnection,
  id: string,
  { json = false }: Options,
): Promise<void> {
  const run = await readRun(connection, id);
  if (!run) throw new UserError(`there is no run ${id}: drover runs lists them`);
  if (json) print(JSON.stringify(run));
  else {
    print(`${run.runbook}, event ${run.eventId}, asked for ${JSON.stringify(run.asked)}`);
    for (const { nodeId, state = "asked" } of run.nodes ?? []) print(`  ${nodeId}  ${state}`);
    print(`${stateOf(run)}\n`);
  }
  await follow([runJournal(connection, run.id)], { json });
}

/** A run's journal. The lines of a dry run have their node as the step. */
export function runJournal(connection: TableConnection, id: RunId): Journal {
  const read = openJournal(connection, runPartition(id), RunLine);
  let isOver = false;
  return {
    async read() {
      const lines = await read();
      isOver ||= lines.some(({ nodeId, code }) => !nodeId && code === CODES.finished);
      return lines.map(({ nodeId, ...line }) => ({ ...line, step: nodeId ?? line.step }));
    },
    isOver: () => isOver,
  };
}

/** run-runbook takes a request up within seconds. */
export const UNHEARD_SECONDS = 60;
/** What the user is told after that time. */
export const unheard = (id: string) =>
  `nobody has taken up run ${id}: is the function run-runbook deployed (runbooks.principals), and does it work?`;

/** What a run is about, unless its id was taken before. */
interface Expected {
  readonly runbook: string;
  readonly asked: Asked;
}

/**
 * Prints what happens in a run until it has ended.
 * @throws {UserError} when nobody takes it up, or when it did not end as asked for.
 */
export async function followRun(
  connection: TableConnection,
  id: string,
  { json = false, expected }: Pick<Options, "json"> & { readonly expected?: Expected },
): Promise<void> {
  const runId = RunId.parse(id);
  let run = await readRun(connection, id);
  for (let seconds = 0; !run; seconds++) {
    if (seconds >= UNHEARD_SECONDS) {
      throw new UserError(unheard(id));
    }
    await sleep(1_000);
    run = await readRun(connection, id);
  }
  const found = { runbook: run.runbook, asked: { ...run.asked, by: undefined } };
  const wanted = expected && { ...expected, asked: { ...expected.asked, by: undefined } };
  if (wanted && run.asked && !isDeepStrictEqual(found, wanted)) {
    const when = formatTime(run.askedAt);
    throw new UserError(
      `${id} is another request, of ${when}: nothing was done. Choose another --id`,
    );
  }
  if (run.asked?.dryRun && !json) await printVerdict(connection, runId);
  // The record follows its journal, so the lines that are read after its end are complete. The journal of a continued
  // run has an earlier end in it.
  const journal = runJournal(connection, runId);
  let { finished } = run;
  const read = async () => {
    finished = (await readRun(connection, id))?.finished;
    return journal.read();
  };
  await follow([{ read, isOver: () => finished !== undefined }], { follow: true, json });
  if (finished && finished.outcome !== "done") {
    throw new UserError(`the run has ended ${finished.outcome}: ${finished.why}`);
  }
}

/** Waits for the end of a dry run, so that its result stands before its steps. */
async function printVerdict(connection: TableConnection, id: RunId): Promise<void> {
  for (;;) {
    const run = await readRun(connection, id);
    if (run?.finished) return print(`${stateOf(run)}\n`);
    await sleep(500);
  }
}
