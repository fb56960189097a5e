import { jobName } from "../../core/cluster/job-names.ts";
import { hasFault, type ServiceRow } from "../../core/contracts/stored/services.ts";
import type { JobRef } from "../../views/service-details.ts";
import { restartsOf, summaryOf, survivalOf, URGENT } from "../../views/services.ts";
import { siteSurvivalOf } from "../../views/sites.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { card, type OpenPage, pathOf } from "./pages.ts";
import type { Cell, Page, Table, Tone } from "./view.ts";

/** The address of a job's page. */
export const hrefOf = ({ namespace, jobId }: JobRef): string =>
  pathOf("services", `${namespace}/${jobId}`);

/** All task groups, those with problems first. */
export function servicesPage({ sources: { services } }: Cluster): OpenPage {
  function show(): Page {
    const { services: rows = [], notes = [] } = services.value ?? {};
    const title = "Task groups";
    const section = { title, note: notes.join(" "), table: rowsTable(rows), isSearchable: true };
    return {
      title: "Services",
      about: services.value ? `${summaryOf(rows)}.` : "",
      sections: [card(services, section, ["No service runs.", ...notes].join(" "))],
    };
  }
  return { sources: [], show };
}

const DRAIN_TONES: Readonly<Record<string, Tone>> = {
  migrate: "ok",
  surge: "ok",
  restart: "busy",
  blocked: "warn",
};

export function rowsTable(rows: readonly ServiceRow[]): Table {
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
    rows: rows.map((row) => [
      { text: jobName(row), href: hrefOf(row) },
      { text: row.group },
      { text: row.nodePool },
      { text: `${row.healthy} / ${row.desired}`, tone: toneOf(row) },
      restartsOf(row),
      ...survivalOf(row),
      ...(hasSites ? [siteSurvivalOf(row)] : []),
      drainCell(row),
      { text: row.problems.map(({ text }) => text).join("; ") },
    ]),
    hasAdvice: true,
  };
}

/** Green would promise that a drain harms nothing, which needs a service that works. */
function drainCell(row: ServiceRow): Cell {
  if (!row.drain) return "-";
  const tone = DRAIN_TONES[row.drain] ?? "idle";
  return { text: row.drain, tone: tone === "ok" && hasFault(row) ? "idle" : tone };
}

function toneOf(row: ServiceRow): Tone {
  if (row.problems.some(({ code }) => URGENT[code])) return "bad";
  return hasFault(row) ? "warn" : row.desired > 0 ? "ok" : "idle";
}
