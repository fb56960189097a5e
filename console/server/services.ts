import { hasFault, type Repair, type ServiceRow } from "../../core/contracts/stored/services.ts";
import { type Batches, type BatchRow, KINDS, readBatches } from "../../views/job-batches.ts";
import { type JobRef, uniqueName } from "../../views/service-details.ts";
import {
  askJobs,
  problemCodes,
  problemTexts,
  restartsOf,
  summaryOf,
  survivalOf,
  URGENT,
} from "../../views/services.ts";
import { siteSurvivalOf } from "../../views/sites.ts";
import { Source } from "../../views/sources/source.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { card, type OpenPage, pathOf, stale, time } from "./pages.ts";
import type { Cell, Page, Section, Table, Text, Tone } from "./view.ts";

/** The address of a job's page. */
export const hrefOf = ({ namespace, jobId }: JobRef): string =>
  pathOf("services", `${namespace}/${jobId}`);

/** Kept for a reader who comes back from a job's page. */
const batchSources = new WeakMap<Cluster, Source<Batches>>();

/** All task groups, those with problems first, and the batch jobs. */
export function servicesPage(cluster: Cluster): OpenPage {
  const { sources, variables } = cluster;
  const batches =
    batchSources.get(cluster) ??
    new Source("Batch jobs", 15, () => askJobs(variables, readBatches));
  batchSources.set(cluster, batches);
  function show(): Page {
    const list = sources.services.value;
    const rows = list?.services ?? [];
    const ifNothing = list?.hidden
      ? "No batch job is visible to the token."
      : "Nomad has no batch job.";
    const age = isCurrent(cluster) ? "" : "Out of date. When last seen, ";
    return {
      title: "Services",
      about: list ? `${age}${summaryOf(rows)}.` : "",
      isSearchable: true,
      sections: [
        taskGroupsCard(cluster, rows, ({ repair }) => repair, "No service runs."),
        batchCard(batches, "Batch jobs", ifNothing),
      ],
    };
  }
  return { sources: [batches], show };
}

function isCurrent({ sources }: Cluster): boolean {
  return sources.services.fresh?.isCurrent ?? false;
}

/** @param ifNothing is said only if the list has no gaps. */
export function taskGroupsCard(
  cluster: Cluster,
  rows: readonly ServiceRow[],
  repairOf: (row: ServiceRow) => Repair | undefined,
  ifNothing: string,
): Section {
  const { services } = cluster.sources;
  const { notes = [], hidden, omitted, at } = services.value ?? {};
  const table = rowsTable(rows, repairOf);
  const isWhole = isCurrent(cluster) && !hidden && !omitted;
  const shown = card(
    services,
    { title: "Task groups", note: notes.join(" "), table },
    [...(isWhole ? [ifNothing] : []), ...notes].join(" "),
  );
  // The list's own time counts, not that of the answer that brought it.
  return !at || isCurrent(cluster) ? shown : stale({ ...shown, facts: [] }, at.getTime());
}

const DRAIN_TONES: Readonly<Record<string, Tone>> = {
  migrate: "ok",
  surge: "ok",
  restart: "busy",
  blocked: "warn",
};

function rowsTable(
  rows: readonly ServiceRow[],
  repairOf: (row: ServiceRow) => Repair | undefined,
): Table {
  const hasSites = rows.some(({ siteLoss }) => siteLoss);
  return {
    head: [
      "Job",
      "Group",
      "Pool",
      "Healthy",
      "Restarts",
      "Survives node",
      "Survives zone",
      ...(hasSites ? ["Survives site"] : []),
      "Drain",
      "Problems",
    ],
    rows: rows.map((row) => {
      // Green promises that the service works now, and that a drain would not harm it.
      const isKnownWell = row.checks === "read" && !hasFault(row);
      const badge = (text: string, tone: Tone): Text => ({
        text,
        tone: tone === "ok" && !isKnownWell ? "idle" : tone,
      });
      return [
        jobLink(row),
        { text: row.group },
        { text: row.nodePool },
        badge(`${row.healthy} / ${row.desired}`, toneOf(row)),
        restartsOf(row),
        ...survivalOf(row),
        ...(hasSites ? [siteSurvivalOf(row)] : []),
        row.drain ? badge(row.drain, DRAIN_TONES[row.drain] ?? "idle") : "-",
        problemsCell(row, repairOf(row)),
      ];
    }),
    hasAdvice: true,
  };
}

function jobLink(job: JobRef & Pick<ServiceRow, "name">): Text {
  const { namespace, jobId, name = "" } = job;
  return { text: uniqueName(job), href: hrefOf(job), alias: `${namespace}/${jobId} ${name}` };
}

function problemsCell(row: ServiceRow, repair: Repair | undefined): Cell {
  const text = row.problems[0] ? `${problemCodes(row)}: ${problemTexts(row).join("; ")}` : "";
  return repair ? { text: `${text}. ${repair.advice}`, command: repair.command } : { text };
}

function toneOf(row: ServiceRow): Tone {
  if (row.problems.some(({ code }) => URGENT[code])) return "bad";
  return hasFault(row) ? "warn" : row.desired > 0 ? "ok" : "idle";
}

const RESULT_TONES: Readonly<Record<string, Tone>> = {
  complete: "ok",
  running: "busy",
  pending: "busy",
};

/** Batch jobs or runs, each with a link to its page. */
export function batchCard(source: Source<Batches>, title: string, ifNothing: string): Section {
  const { rows = [], notes = [] } = source.value ?? {};
  const cellsOf = (row: BatchRow): Cell[] => [
    jobLink(row),
    { text: row.result, tone: row.hasFailed ? "bad" : (RESULT_TONES[row.result] ?? "idle") },
    KINDS[row.kind],
    time(row.submittedAt),
  ];
  const table = { head: ["Job", "Result", "Kind", "Submitted"], rows: rows.map(cellsOf) };
  return card(source, { title, note: notes.join(" "), table }, notes.join(" ") || ifNothing);
}
