import type { ApiHttp } from "../../core/clients/http/api.ts";
import { type DeployedVersion, readJobHistory } from "../../core/clients/nomad/job-history.ts";
import { readJobVersions } from "../../core/clients/nomad/job-versions.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import {
  askJobMetrics,
  chartsOf,
  type JobMetrics,
  listMarks,
  type Mark,
  RANGES,
  type Range,
} from "../../views/job-metrics.ts";
import {
  checksOf,
  type JobDetails,
  type JobRef,
  nomadLink,
  readActions,
  readJobDetails,
  usageOf,
} from "../../views/service-details.ts";
import { askJobs } from "../../views/services.ts";
import { type Answer, answered, ask } from "../../views/sources/answer.ts";
import {
  askLogs,
  explainLogError,
  findLogs,
  isDenied,
  tailOf,
  titleOf,
} from "../../views/sources/logs.ts";
import { describe, polled, Source } from "../../views/sources/source.ts";
import { openStoredLogs, sourceOf } from "../../views/sources/stored-logs.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { card, link, type OpenPage, time } from "./pages.ts";
import { hrefOf, rowsTable } from "./services.ts";
import type { Cell, Page, Section, Text, Tone } from "./view.ts";

const RANGE_NAMES = Object.keys(RANGES) as Range[];

/** A choice of another range opens the page again, which then starts with what was read before. */
const lastOpened = new WeakMap<Cluster, { id: string; sources: ReturnType<typeof openSources> }>();

/** One job. @param id `namespace/job` @param chosen the range of the charts, if the address has one. */
export function jobPage(cluster: Cluster, id: string, chosen: string): OpenPage {
  const [namespace = "", jobId = ""] = id.split(/\/(.*)/s);
  if (!namespace || !jobId) {
    const about = "This is no address of a job.";
    return { sources: [], show: () => ({ title: id, about, sections: [] }) };
  }
  const job = { namespace, jobId };
  const last = lastOpened.get(cluster);
  const sources = last?.id === id ? last.sources : openSources(cluster, job);
  lastOpened.set(cluster, { id, sources });
  const { details, history, logs, actions } = sources;
  const range =
    RANGE_NAMES.find((name) => name === new URLSearchParams(chosen).get("range")) ?? "hour";
  const metrics = new Source("Charts", RANGES[range].stepSeconds > 60 ? 120 : 30, () =>
    askJobMetrics({ ...cluster, table: async () => cluster.table }, job, range),
  );
  const ranges = RANGE_NAMES.map((name) => ({
    text: name,
    href: `${hrefOf(job)}?range=${name}`,
    isCurrent: name === range,
  }));

  function show(): Page {
    const { services } = cluster.sources;
    const { services: all = [], notes = [] } = services.value ?? {};
    const rows = all.filter((row) => row.namespace === namespace && row.jobId === jobId);
    const lines = actions.value
      ?.map(({ at, node, text }) => ({ at: at.getTime(), step: node, kind: "did" as const, text }))
      .reverse();
    const href = nomadLink(cluster.variables.NOMAD_ADDR, job);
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
        { ...card(metrics, chartsCard(metrics.value)), ranges },
        card(details, allocationsCard(details.value), "Nomad has no allocation of it."),
        card(history, deploymentsCard(history.value, details.value), "Nomad has no such job."),
        card(
          logs,
          { title: "Last log lines", ...logs.value },
          logs.value?.note ?? "Its tasks have written nothing.",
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
  return { sources: [details, history, metrics, logs, actions], show };
}

function openSources(cluster: Cluster, job: JobRef) {
  const { variables, table, config } = cluster;
  const details = new Source("Allocations", 5, () =>
    askJobs(variables, (http) => readJobDetails(http, job)),
  );
  const history = new Source("Deployments", 10, () =>
    askJobs(variables, (http) => readJobHistory(http, job)),
  );
  const logs = new Source("Logs", config.platform?.logs ? 15 : 5, () => askLastLines(cluster, job));
  const actions = polled("Drover's actions", 15, async () => {
    await details.refresh();
    return readActions(table, job, details.value?.all ?? []);
  });
  return { details, history, logs, actions };
}

function chartsCard(metrics: JobMetrics | undefined): Section {
  const title = "Charts";
  if (!metrics) return { title };
  const shown = ({ at, kind, text }: Mark) => ({ at: at.getTime(), kind, text });
  const charts = {
    times: metrics.times.map(Number),
    charts: chartsOf(metrics),
    marks: metrics.marks.map(({ at, kind }) => ({ at: at.getTime(), kind })),
    listed: listMarks(metrics).map(shown).reverse(),
  };
  return { title, note: metrics.notes.join(" "), charts };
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

const DEPLOYMENT_TONES: Readonly<Record<string, Tone>> = {
  successful: "ok",
  running: "busy",
  paused: "warn",
  failed: "bad",
};

/** After a failed deployment, the image that runs is not that of the latest version. So each row counts its replicas. */
function deploymentsCard(
  versions: readonly DeployedVersion[] | undefined,
  details: JobDetails | undefined,
): Section {
  const rows = (versions ?? []).map(({ version, deployment, isStopped, ...each }): Cell[] => {
    const { status = isStopped ? "stopped" : "no record", description = "" } = deployment ?? {};
    const running = details?.all.filter((it) => it.isRunning && it.version === version);
    return [
      String(version),
      { text: status, tone: DEPLOYMENT_TONES[status] ?? "idle" },
      time(each.submittedAt),
      { text: each.images.join(" ") },
      String(running?.length ?? "-"),
      { text: status === "successful" ? "" : description },
    ];
  });
  const head = ["Version", "Result", "Submitted", "Image", "Running", "Why"];
  return { title: "Deployments", table: { head, rows, hasAdvice: true } };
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

/** More is read than is shown, so that the page's filter has lines to search. */
const STORED = { lines: 500, shown: 40, hours: 24, maxLineLength: 8_192 };
const FROM_NOMAD = { count: 8, bytes: 32_768, shown: 12 };

type LastLines = Pick<Section, "logs" | "note">;

/** The stored lines, and then Nomad's. It also has those of other drivers, and of nodes that store none. */
async function askLastLines(cluster: Cluster, job: JobRef): Promise<Answer<LastLines>> {
  const stored = cluster.config.platform?.logs && (await ask(() => readStoredLines(cluster, job)));
  const { logs = [] } = (stored && answered(stored)) || {};
  const live = await askLogs(cluster.variables, (http) => readFromNomad(http, job));
  if (live.kind !== "said")
    return stored && (live.kind === "not-asked" || logs.length > 0) ? stored : live;
  const note =
    stored?.kind === "failed"
      ? `The stored logs can't be read: ${describe(stored.error)}.`
      : undefined;
  return { kind: "said", value: { logs: [...logs, ...live.value], note } };
}

async function readStoredLines({ config, variables }: Cluster, job: JobRef): Promise<LastLines> {
  const [latest] = answered(await askJobs(variables, (http) => readJobVersions(http, job))) ?? [];
  const stored = openStoredLogs(config, {
    namespace: job.namespace,
    job: latest?.name ?? job.jobId,
  });
  const lines = await stored.tail(addSeconds(new Date(), -STORED.hours * 3_600), STORED.lines);
  if (lines.length === 0) return { note: `No line was stored in the last ${STORED.hours} hours.` };
  const text = lines
    .map(
      (line) =>
        `${formatTime(line.time)}  ${sourceOf(line)}  ${line.message.slice(0, STORED.maxLineLength)}`,
    )
    .join("\n");
  return { logs: [{ title: "Stored in AWS, from all allocations", text, shown: STORED.shown }] };
}

async function readFromNomad(http: ApiHttp, job: JobRef): Promise<NonNullable<Section["logs"]>> {
  const tails = (await findLogs(http, job)).slice(0, FROM_NOMAD.count).map(async (log) => {
    const [title, shown] = [titleOf(log), FROM_NOMAD.shown];
    try {
      const lines = await tailOf(http, log, FROM_NOMAD.bytes);
      return { title, text: lines.join("\n"), shown };
    } catch (error) {
      if (!(error instanceof Error) || isDenied(error)) throw error;
      return {
        title: `${title} can't be read`,
        text: explainLogError(error) ?? describe(error),
        shown,
      };
    }
  });
  return (await Promise.all(tails)).filter(({ text }) => text);
}
