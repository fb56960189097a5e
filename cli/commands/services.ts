import { Command, Option } from "commander";
import type { Variables } from "../../core/clients/http/variables.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import type { Repair, ServiceRow } from "../../core/contracts/stored/services.ts";
import { listed, plain } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { type BatchRow, findBatches, readBatches } from "../../views/job-batches.ts";
import { RANGES, type Range } from "../../views/job-metrics.ts";
import { repairOnPage, uniqueName } from "../../views/service-details.ts";
import {
  askJobs,
  openServices,
  problemCodes,
  problemTexts,
  restartsOf,
  type Services,
  summaryOf,
  survivalOf,
} from "../../views/services.ts";
import { siteSurvivalOf } from "../../views/sites.ts";
import { answered, describeMissingAnswer } from "../../views/sources/answer.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatTable } from "../format-table.ts";
import { formatBatches, jsonOf, printJobReport, readJobReport } from "../job-report.ts";
import { print, printError } from "../output.ts";
import { hang, wrapMessage } from "../wrap.ts";

interface Options extends DeploymentOptions {
  readonly namespace?: string;
  readonly pool?: string;
  readonly problems?: boolean;
  readonly range: Range;
  readonly json?: boolean;
}

/** `drover services`: the health of each task group, and what the loss or the drain of a node would do to it. */
export function servicesCommand(): Command {
  return new Command("services")
    .description("list the services: their health, what they survive, and how they move in a drain")
    .argument(
      "[job]",
      "show why this job fails, its allocations or runs, its metrics, and what Drover did to it",
    )
    .option("-n, --namespace <name>", "only this namespace")
    .option("--pool <name>", "only jobs of this node pool")
    .option("--problems", "only task groups with a problem, and all failed batch jobs and runs")
    .addOption(
      new Option("--range <range>", "how far back the job's metrics go")
        .choices(Object.keys(RANGES))
        .default("hour"),
    )
    .addOption(configOption())
    .addOption(tableOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Nomad is asked if NOMAD_ADDR is set (see drover nodes --help), with a token that has read-job and node:read.
The logs of failed allocations also need read-logs.
Without Nomad the list is the one that Drover's functions store every minute, which has no batch jobs.
See "drover docs service-rules".
A job's metrics come from PROMETHEUS_ADDR, or from the managed workspace: "drover docs console charts".

Examples:
  drover services --problems
  drover services shop/web --range day`,
    )
    .action(services);
}

async function services(name: string | undefined, options: Options): Promise<void> {
  const deployment = await findDeployment(options, "read");
  const all = await openServices(deployment, deployment.variables)();
  for (const note of all.notes) printError(note);
  const batches = await readBatchRows(all, name, deployment.variables, options);
  const ofNamespace = select([...all.services, ...(batches ?? [])], "namespace", options.namespace);
  const inScope = select(ofNamespace, "nodePool", options.pool);
  const found = name === undefined ? inScope : findJob(inScope, name, batches !== undefined);
  const groups = found.filter((row) => "group" in row);
  const rows = groups.filter(({ problems }) => !options.problems || problems.length > 0);
  const batchRows = found
    .filter((row) => "kind" in row)
    // A launcher's failure is that of its latest run, which has its own row.
    .filter(({ hasFailed, kind }) => !options.problems || (hasFailed && kind !== "launcher"));
  const job = name === undefined ? undefined : found[0];
  // An old list does not show that the job is well.
  const current = all.isCurrent ? groups : [];
  const report = job && (await readJobReport(deployment, job, current, options.range));
  if (options.json) {
    const { source, at, isCurrent, omitted = 0, hidden = null } = all;
    const list = { source, at, isCurrent, omitted, hidden, services: rows };
    const batchJobs = batches ? batchRows : null;
    return print(JSON.stringify({ ...list, batchJobs, ...(report && jsonOf(report)) }, null, 2));
  }
  if (rows.length > 0) printRows(rows, job ? repairOnPage : ({ repair }) => repair);
  if (job && report) {
    if (batchRows.length > 0) print(formatBatches(batchRows));
    return printJobReport(job, report);
  }
  print(wrapMessage(summaryOf(groups)));
  if (batchRows.length > 0) printBatches(batchRows, options);
}

type Row = ServiceRow | BatchRow;

/** All batch jobs, or those that a name may mean. @returns undefined if they can't be read. */
async function readBatchRows(
  { source, services }: Services,
  name: string | undefined,
  variables: Variables,
  { namespace, problems }: Options,
): Promise<readonly BatchRow[] | undefined> {
  if (source !== "nomad") return undefined;
  const namesOf = (row: ServiceRow) => [uniqueName(row), `${row.namespace}/${row.jobId}`];
  if (name !== undefined && services.some((row) => namesOf(row).includes(name))) return [];
  const answer = await askJobs(variables, (http) =>
    name === undefined
      ? readBatches(http, problems ? Number.POSITIVE_INFINITY : undefined)
      : findBatches(http, name, namespace),
  );
  const notes =
    answer.kind === "said"
      ? answer.value.notes
      : [`No batch jobs are shown. ${describeMissingAnswer("Nomad", answer)}`];
  for (const note of notes) printError(note);
  return answered(answer)?.rows;
}

/**
 * Filters the rows by a field.
 * @throws {UserError} for a value that no row has, since an empty list would suggest that nothing is wrong.
 */
function select(
  rows: readonly Row[],
  field: "namespace" | "nodePool",
  value: string | undefined,
): readonly Row[] {
  if (value === undefined || value === "*") return rows;
  const found = rows.filter((row) => row[field] === value);
  if (found.length > 0) return found;
  const others = listed([...new Set(rows.map((row) => row[field]))].sort());
  const what = field === "namespace" ? field : "node pool";
  throw new UserError(`no service is in ${what} ${value}${others && `, only in ${others}`}`);
}

/**
 * Finds a job by `namespace/job` or by its id, which may contain a slash, too. A bare id means the default namespace, or else
 * the only namespace with such a job.
 */
function findJob(rows: readonly Row[], name: string, hasBatchJobs: boolean): readonly Row[] {
  const readings = [
    rows.filter(({ namespace, jobId }) => `${namespace}/${jobId}` === name),
    rows.filter((row) => jobName(row) === name),
    rows.filter(({ jobId }) => jobId === name),
  ];
  const found = readings.find(({ length }) => length > 0) ?? [];
  const namespaces = [...new Set(found.map(({ namespace }) => namespace))];
  if (namespaces.length === 1) return found;
  throw new UserError(
    namespaces.length === 0
      ? `found no ${hasBatchJobs ? "" : "service or system "}job ${name}: drover services lists them`
      : `there is a job ${name} in ${listed(namespaces)}: pass --namespace`,
  );
}

/** Prints the problems' texts below the table, so that a suggested rule can be copied in one piece. */
function printRows(
  rows: readonly ServiceRow[],
  repairOf: (row: ServiceRow) => Repair | undefined,
): void {
  const hasSites = rows.some(({ siteLoss }) => siteLoss);
  const head = [
    "job",
    "group",
    "healthy",
    "restarts",
    "survives node",
    "zone",
    ...(hasSites ? ["site"] : []),
    "drain",
    "problems",
  ];
  const cells = rows.map((row) => [
    uniqueName(row),
    row.group,
    `${row.healthy}/${row.desired}`,
    restartsOf(row),
    ...survivalOf(row),
    ...(hasSites ? [siteSurvivalOf(row)] : []),
    row.drain ?? "-",
    problemCodes(row) || "-",
  ]);
  print(formatTable(head, cells));
  if (rows.some(({ drain }) => drain === "restart"))
    print(
      wrapMessage(
        "restart: the replacement starts with an empty allocation folder, unless its disk migrates.",
      ),
    );
  for (const row of rows.filter(({ problems }) => problems.length > 0)) {
    print(hang("", plain(`${uniqueName(row)}, group ${row.group}:`).replace(/\s/g, " ")));
    for (const text of problemTexts(row)) {
      const lines = text.split(/ (?=\((?:to allow|move) it)|(?<=node:) /);
      print(hang("  - ", lines.join("\n")));
    }
    const repair = repairOf(row);
    if (repair) print(`${hang("  ", repair.advice)}\n    ${repair.command.replace(/\s/g, " ")}`);
  }
}

/** The batch jobs under the list, unless `--problems` asks for all failures. */
const MAX_BATCH_ROWS = 20;

function printBatches(rows: readonly BatchRow[], { problems }: Options): void {
  const shown = problems ? rows : rows.slice(0, MAX_BATCH_ROWS);
  const rest = rows.slice(shown.length);
  const failed = rest.filter(({ hasFailed }) => hasFailed).length;
  print(`\nBatch jobs\n${formatBatches(shown)}`);
  if (failed > 0)
    print(`${rest.length} more, of which ${failed} failed: pass --problems or --json`);
  else if (rest.length > 0) print(`${rest.length} more: pass --json`);
}
