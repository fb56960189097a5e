import { Command } from "commander";
import { createFirstStartRecord } from "../../lambdas/clients/aws/records.ts";
import type { FirstStartItem } from "../../lambdas/contracts/first-start.ts";
import { BY_CHOICE, type NodeItem } from "../../lambdas/contracts/node-item.ts";
import { CODES } from "../../lambdas/contracts/table.ts";
import { secondsBetween } from "../../lambdas/contracts/time.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatTable } from "../format-table.ts";
import { formatDuration, formatTime, print } from "../output.ts";
import { readUnfinished, type TableConnection } from "../table.ts";
import { readCapacity, waitingWork } from "../waiting-work.ts";

interface Options extends DeploymentOptions {
  readonly jobs?: boolean;
  readonly json?: boolean;
}

/** `drover status`: the nodes that Drover works on. */
export function statusCommand(): Command {
  return new Command("status")
    .description(
      "list the nodes that Drover works on and what each waits for, and jobs that Nomad can't place",
    )
    .option("--jobs", "only the jobs that Nomad can't place")
    .addOption(configOption())
    .addOption(tableOption())
    .option("--json", "print the records as JSON")
    .addHelpText(
      "after",
      `
"flow" is the function that works on the node, "step" where it is. Forced work, such as a Spot
interruption, begins at once; voluntary work waits for the budget and for a safe moment.`,
    )
    .action(status);
}

async function status(options: Options): Promise<void> {
  const connection = await (await findDeployment(options, "read")).table();
  if (options.jobs) return printJobs(connection, options);
  const records = await readUnfinished(connection);
  if (!options.json) await printStart(connection);
  const now = new Date();
  if (options.json) print(JSON.stringify(records, null, 2));
  else if (records.length === 0) print("Drover is not working on any node");
  else {
    const head = ["node", "group", "flow", "step", "reason", "type", "deadline", "waits for"];
    const rows = records.map((record) => statusRow(record, now));
    print(formatTable(head, rows));
  }
  if (!options.json) await printJobs(connection, options);
}

async function printJobs(connection: TableConnection, { jobs, json }: Options): Promise<void> {
  const item = await readCapacity(connection);
  const { head, rows, isCurrent, note } = waitingWork(item, new Date());
  if (json) {
    const { checkedAt = null, moreJobs = 0, jobs: all = [] } = item ?? {};
    const shown = all.map(({ version, fitsSince, tried, refusedBy, ...job }) => job);
    return print(JSON.stringify({ checkedAt, isCurrent, jobs: shown, moreJobs }, null, 2));
  }
  if (rows.length > 0) print(`Nomad can't place these jobs:\n${formatTable(head, rows)}`);
  else if (!jobs) return;
  else if (isCurrent) print("Nomad has placed all jobs");
  if (note) print(note);
}

/** Says what the first start or a restore of the cluster waits for, if anything. */
async function printStart({ documents, table }: TableConnection): Promise<void> {
  const start = await createFirstStartRecord(documents, table).get("first-start");
  const waiting = start?.waiting;
  if (!waiting || waiting.code === CODES.setUp) return;
  const work = startTitle(start);
  print(`${work} waits at "${waiting.step}" since ${formatTime(waiting.since)}: ${waiting.why}`);
  print("Its steps so far: drover history first-start\n");
}

/** What the function first-start is working on. */
export function startTitle(start: FirstStartItem | undefined): string {
  if (start?.restoring) return "The restore";
  return start?.completedAt ? "The check of the servers" : "The first start";
}

/** The row of a node, one text for each column. */
export function statusRow(record: NodeItem, now: Date): string[] {
  const { nodeId, group = "-", flow, waiting, intents, deadlineAt } = record;
  const step = waiting?.step ?? "starting";
  const reasons = [
    ...new Set(intents.map(({ reason, scaleIn }) => (scaleIn ? "scale-in" : reason))),
  ].join(", ");
  const left = secondsBetween(now, deadlineAt);
  const due = left >= 0 ? `in ${formatDuration(left)}` : `${formatDuration(-left)} ago`;
  // A server is never released because time has passed.
  const deadline = flow === "drain-server" ? "none" : due;
  return [nodeId, group, flow, step, reasons, typeOf(record), deadline, waitsFor(record)];
}

/** Whether the work is forced or voluntary. */
export function typeOf({ intents }: NodeItem): string {
  if (!intents.every(({ reason }) => BY_CHOICE.has(reason))) return "forced";
  const isScheduled = intents.some(({ reason }) => reason === "health");
  return isScheduled ? "voluntary, forced at the last moment" : "voluntary";
}

/** What the work waits for, or `-`. */
export function waitsFor({ waiting, progress }: NodeItem): string {
  const condition = progress.heal?.condition;
  const verdict = condition && `${condition.verdict}, since ${formatTime(condition.since)}`;
  const why = [waiting?.why, waiting?.detail].filter(Boolean).join(": ");
  return [why, verdict].filter(Boolean).join("; ") || "-";
}
