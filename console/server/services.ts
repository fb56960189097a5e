import type { ApiHttp } from "../../core/clients/http/api.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { hasFault, type ServiceRow } from "../../core/contracts/stored/services.ts";
import {
  checksOf,
  type JobDetails,
  type JobRef,
  nomadLink,
  readActions,
  readJobDetails,
  usageOf,
} from "../../views/service-details.ts";
import { askJobs, restartsOf, summaryOf, survivalOf, URGENT } from "../../views/services.ts";
import { askLogs, findLogs, isDenied, tailOf, titleOf } from "../../views/sources/logs.ts";
import { describe, polled, Source } from "../../views/sources/source.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { card, link, type OpenPage, pathOf, time } from "./pages.ts";
import type { Cell, Page, Section, Table, Text, Tone } from "./view.ts";

const hrefOf = ({ namespace, jobId }: JobRef): string =>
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

function rowsTable(rows: readonly ServiceRow[]): Table {
  return {
    head: [
      "Job",
      "Group",
      "Pool",
      "Healthy",
      "Restarts",
      "Survives node",
      "Survives zone",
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
      row.drain ? { text: row.drain, tone: DRAIN_TONES[row.drain] ?? "idle" } : "-",
      { text: row.problems.map(({ text }) => text).join("; ") },
    ]),
  };
}

function toneOf(row: ServiceRow): Tone {
  if (row.problems.some(({ code }) => URGENT[code])) return "bad";
  return hasFault(row) ? "warn" : row.desired > 0 ? "ok" : "idle";
}

/** One job. @param id `namespace/job` */
export function servicePage(
  { sources: { services }, variables, table }: Cluster,
  id: string,
): OpenPage {
  const [namespace = "", jobId = ""] = id.split(/\/(.*)/s);
  if (!namespace || !jobId) {
    const about = "This is no address of a job.";
    return { sources: [], show: () => ({ title: id, about, sections: [] }) };
  }
  const job = { namespace, jobId };
  const details = new Source("Allocations", 5, () =>
    askJobs(variables, (http) => readJobDetails(http, job)),
  );
  const logs = new Source("Logs", 5, () => askLogs(variables, (http) => readLastLines(http, job)));
  const actions = polled("Drover's actions", 15, async () => {
    await details.refresh();
    return readActions(table, job, details.value?.all ?? []);
  });

  function show(): Page {
    const { services: all = [], notes = [] } = services.value ?? {};
    const rows = all.filter((row) => row.namespace === namespace && row.jobId === jobId);
    const lines = actions.value
      ?.map(({ at, node, text }) => ({ at: at.getTime(), step: node, kind: "did" as const, text }))
      .reverse();
    const href = nomadLink(variables.NOMAD_ADDR, job);
    return {
      title: jobId,
      about: `Job in namespace ${namespace}`,
      links: href ? [{ text: "Open in Nomad", href }] : [],
      sections: [
        card(
          services,
          { title: "Task groups", note: notes.join(" "), table: rowsTable(rows) },
          "The list has no such service or system job.",
        ),
        card(details, allocationsCard(details.value), "Nomad has no allocation of it."),
        card(
          logs,
          { title: "Last log lines", logs: logs.value },
          "Its tasks have written nothing.",
        ),
        card(details, eventsCard(details.value), "No task has begun."),
        card(
          actions,
          { title: "Drover's recent actions", lines },
          "No recent drain has touched it.",
        ),
      ],
    };
  }
  return { sources: [details, logs, actions], show };
}

const STATUS_TONES: Readonly<Record<string, Tone>> = {
  running: "ok",
  pending: "busy",
  complete: "idle",
  failed: "bad",
};

function allocationsCard(details: JobDetails | undefined): Section {
  const { allocations = [], all = [] } = details ?? {};
  const rows = allocations.map((each): Cell[] => [
    each.id.slice(0, 8),
    { text: each.status, tone: STATUS_TONES[each.status] ?? "warn" },
    { text: each.group },
    nodeLink(each.nodeName),
    String(each.version),
    checksOf(each),
    usageOf(each, "cpu"),
    usageOf(each, "memory"),
  ]);
  const head = ["ID", "Status", "Group", "Node", "Version", "Checks", "CPU, MHz", "Memory, MB"];
  const note = all.length > rows.length ? `${rows.length} of ${all.length}. Nomad shows all.` : "";
  return { title: "Allocations", note, table: { head, rows } };
}

function nodeLink(name: string): Text {
  return NodeId.safeParse(name).success ? link("nodes", name) : { text: name };
}

function eventsCard(details: JobDetails | undefined): Section {
  const rows = (details?.events ?? [])
    .map(({ at, allocation, task, type, message }): Cell[] => [
      time(at),
      allocation.slice(0, 8),
      { text: task },
      type,
      { text: message },
    ])
    .reverse();
  const head = ["Time", "Allocation", "Task", "Event", "Message"];
  return { title: "Recent task events", table: { head, rows } };
}

const LOGS = { count: 8, bytes: 8_192, lines: 12 };

async function readLastLines(http: ApiHttp, job: JobRef): Promise<NonNullable<Section["logs"]>> {
  const tails = (await findLogs(http, job)).slice(0, LOGS.count).map(async (log) => {
    const title = titleOf(log);
    try {
      return { title, text: (await tailOf(http, log, LOGS.bytes)).slice(-LOGS.lines).join("\n") };
    } catch (error) {
      if (!(error instanceof Error) || isDenied(error)) throw error;
      return { title: `${title} can't be read`, text: describe(error) };
    }
  });
  return (await Promise.all(tails)).filter(({ text }) => text);
}
