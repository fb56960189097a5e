import {
  type DeployedVersion,
  readDeployedVersions,
} from "../../core/clients/nomad/job-history.ts";
import { instanceNamed } from "../../core/cluster/identity.ts";
import { parentOf } from "../../core/cluster/job-names.ts";
import type { ServiceRow } from "../../core/contracts/stored/services.ts";
import { UserError } from "../../views/errors.ts";
import { gapInActions, readActions } from "../../views/job-actions.ts";
import { type Batches, readRunsOf } from "../../views/job-batches.ts";
import { readFailures } from "../../views/job-failures.ts";
import { readWhyIdle } from "../../views/job-idle.ts";
import {
  askJobMetrics,
  chartsOf,
  type JobMetrics,
  listMarks,
  type Mark,
  RANGES,
  type Range,
} from "../../views/job-metrics.ts";
import type { DescribedNode } from "../../views/node-states.ts";
import {
  checksOf,
  hasFailed,
  type JobDetails,
  type JobRef,
  nomadLink,
  readJobDetails,
  repairOnPage,
  runOf,
  type ShownAllocation,
  usageOf,
  versionOf,
} from "../../views/service-details.ts";
import { askJobs } from "../../views/services.ts";
import { polled, Source } from "../../views/sources/source.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { askLastLines, failureLogs } from "./job-logs.ts";
import { card, type OpenPage, pathOf, time } from "./pages.ts";
import { batchCard, hrefOf, taskGroupsCard } from "./services.ts";
import type { Cell, Choice, Page, Section, Text, Tone } from "./view.ts";

const RANGE_NAMES = Object.keys(RANGES) as Range[];

/** A choice of another range or allocation opens the page again, which then starts with what was read before. */
const lastOpened = new WeakMap<Cluster, { id: string; sources: ReturnType<typeof openSources> }>();

/** The page's address, with one of its choices changed. */
type HrefWith = (name: "range" | "allocation", value: string) => string;

/**
 * One job.
 * @param id `namespace/job`, or only the job in the namespace `default`.
 * @param query of its address: the `range` of the charts, and the `allocation` whose logs are shown.
 */
export function jobPage(cluster: Cluster, id: string, query: string): OpenPage {
  const [namespace = "", jobId = ""] = id.includes("/") ? id.split(/\/(.*)/s) : ["default", id];
  if (!namespace || !jobId) {
    const about = "This is no address of a job.";
    return { sources: [], show: () => ({ title: id, about, sections: [] }) };
  }
  const job = { namespace, jobId };
  const last = lastOpened.get(cluster);
  const sources = last?.id === id ? last.sources : openSources(cluster, job);
  lastOpened.set(cluster, { id, sources });
  const { details, versions, idle, failures, runs, actions } = sources;
  const choices = new URLSearchParams(query);
  const range = RANGE_NAMES.find((name) => name === choices.get("range")) ?? "hour";
  const chosen = choices.get("allocation") ?? "";
  const [metrics, logs] = [sources.metricsFor(range), sources.logsOf(chosen)];
  const hrefWith: HrefWith = (name, value) =>
    `${hrefOf(job)}?${new URLSearchParams({ range, allocation: chosen, [name]: value })}`;
  const ranges = RANGE_NAMES.map((name) => ({
    text: name,
    href: hrefWith("range", name),
    isCurrent: name === range,
  }));

  function show(nodes: readonly DescribedNode[]): Page {
    const { isBatch = false, isStopped = false, launchesRuns = false } = versions.value?.[0] ?? {};
    const href = nomadLink(cluster.variables.NOMAD_ADDR, job);
    const parent = { namespace, jobId: parentOf(jobId) };
    const unlisted = "The list has no such service or system job.";
    const failed = { title: "Failed allocations", logs: failures.value?.flatMap(failureLogs) };
    const sections = [
      idle.value?.why && card(idle, { title: "Status", note: idle.value.why }, idle.value.why),
      !isBatch &&
        !isStopped &&
        taskGroupsCard(cluster, rowsOf(cluster, job), repairOnPage, unlisted),
      failed.logs?.[0] && card(failures, failed),
      launchesRuns && batchCard(runs, "Latest runs", "Nomad has no run of it."),
      // A run's metrics have its own name.
      !launchesRuns && { ...card(metrics, chartsCard(metrics.value)), ranges },
      card(
        details,
        allocationsCard(job, details.value, nodes, hrefWith),
        "Nomad has no allocation of it.",
      ),
      {
        ...card(
          logs,
          { title: "Last log lines", ...logs.value },
          logs.value?.note ?? `${chosen ? "That allocation's" : "Its"} tasks have written nothing.`,
        ),
        allocations: allocationChoices(details.value, chosen, hrefWith),
      },
      card(versions, deploymentsCard(versions.value, details.value), "Nomad has no such job."),
      card(details, eventsCard(details.value), "No task has begun."),
      actionsCard(actions),
    ];
    return {
      title: jobId,
      about: `${isBatch ? "Batch job" : "Job"} in namespace ${namespace}`,
      links: [
        ...(isBatch && parent.jobId !== jobId ? [{ text: "All runs", href: hrefOf(parent) }] : []),
        ...(href ? [{ text: "Open in Nomad", href }] : []),
      ],
      sections: sections.flatMap((section) => section || []),
    };
  }
  return { sources: [details, versions, idle, failures, runs, metrics, logs, actions], show };
}

function rowsOf({ sources }: Cluster, { namespace, jobId }: JobRef): ServiceRow[] {
  const all = sources.services.value?.services ?? [];
  return all.filter((row) => row.namespace === namespace && row.jobId === jobId);
}

function openSources(cluster: Cluster, job: JobRef) {
  const { variables, table, config } = cluster;
  const details = new Source("Allocations", 5, () =>
    askJobs(variables, (http) => readJobDetails(http, job)),
  );
  const versions = new Source("Deployments", 10, () =>
    askJobs(variables, (http) => readDeployedVersions(http, job)),
  );
  const idle = new Source<{ why?: string | undefined }>("Evaluations", 5, async () => {
    await versions.refresh();
    const [latest] = versions.value ?? [];
    if (!latest) return { kind: "said", value: {} };
    return askJobs(variables, async (http) => ({ why: await readWhyIdle(http, job, latest) }));
  });
  const failures = polled("Failed allocations", 5, async () => {
    const { services } = cluster.sources;
    await Promise.all([details.refresh(), services.value ? undefined : services.refresh()]);
    if (details.state.state === "failed") throw new UserError(details.state.why);
    const found = details.value;
    // An old list does not show that the job is well.
    const rows = services.fresh?.isCurrent ? rowsOf(cluster, job) : [];
    return found ? readFailures(variables, job.namespace, found, rows) : [];
  });
  const runs = new Source<Batches>("Latest runs", 5, async () => {
    await versions.refresh();
    if (!versions.value?.[0]?.launchesRuns) return { kind: "said", value: { rows: [], notes: [] } };
    return askJobs(variables, (http) => readRunsOf(http, job));
  });
  const actions = polled("Drover's actions", 15, async () => {
    await details.refresh();
    const all = details.fresh?.all;
    return { found: await readActions(table, job, all ?? []), gap: gapInActions(all) };
  });
  const metricsFor = keepLast(
    (range: Range) =>
      new Source("Charts", RANGES[range].stepSeconds > 60 ? 120 : 30, () =>
        askJobMetrics({ ...cluster, table: async () => table }, job, range),
      ),
  );
  const logsOf = keepLast(
    (chosen: string) =>
      new Source("Logs", config.platform?.logs ? 15 : 5, () => askLastLines(cluster, job, chosen)),
  );
  return { details, versions, idle, failures, runs, actions, metricsFor, logsOf };
}

/** Returns the same value again while the key stays the same. */
function keepLast<Key, Value>(make: (key: Key) => Value): (key: Key) => Value {
  let last: { key: Key; value: Value } | undefined;
  return (key) => {
    if (!last || last.key !== key) last = { key, value: make(key) };
    return last.value;
  };
}

function actionsCard(actions: ReturnType<typeof openSources>["actions"]): Section {
  const { found, gap } = actions.value ?? {};
  const lines = found
    ?.map(({ at, node, text }) => ({
      at: at.getTime(),
      step: node ?? "",
      kind: "did" as const,
      text,
    }))
    .reverse();
  const section = { title: "Drover's recent actions", note: gap, lines };
  return card(
    actions,
    section,
    gap ?? "No recent drain has touched it, and Drover has not retried it or reported an outage.",
  );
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

function allocationsCard(
  job: JobRef,
  details: JobDetails | undefined,
  nodes: readonly DescribedNode[],
  hrefWith: HrefWith,
): Section {
  const { allocations = [], all = [] } = details ?? {};
  const hasRuns = allocations.some((each) => runOf(each, job));
  const rows = allocations.map((each): Cell[] => [
    { text: each.id.slice(0, 8), href: hrefWith("allocation", each.id) },
    { text: each.status, tone: toneOf(each) },
    { text: each.group },
    nodeLink(each, nodes),
    hasRuns
      ? { text: runOf(each, job) ?? "", href: hrefOf({ ...job, jobId: each.jobId }) }
      : versionOf(each),
    checksOf(each),
    usageOf(each, "cpu"),
    usageOf(each, "memory"),
  ]);
  const head = [
    "ID",
    "Status",
    "Group",
    "Node",
    hasRuns ? "Run" : "Version",
    "Checks",
    "CPU, MHz",
    "Memory, MB",
  ];
  const failed = all.filter(hasFailed).length;
  const cut = `${rows.length} of ${all.length}${failed > 0 ? `, of which ${failed} failed` : ""}`;
  const note = all.length > rows.length ? `${cut}. The list of the logs has all.` : "";
  return { title: "Allocations", note, table: { head, rows } };
}

function toneOf(allocation: ShownAllocation): Tone {
  const tone = STATUS_TONES[allocation.status] ?? "warn";
  if (hasFailed(allocation)) return tone === "bad" ? tone : "warn";
  return tone === "ok" && !allocation.checks ? "idle" : tone;
}

/** A node's page goes by its instance, which a host name does not show. */
function nodeLink({ nodeId, nodeName }: ShownAllocation, nodes: readonly DescribedNode[]): Text {
  const id =
    instanceNamed(nodeName) ??
    nodes.find(({ nomad, record }) =>
      [record?.nomadNodeId, ...nomad.map((each) => each.id)].includes(nodeId),
    )?.node;
  return id ? { text: nodeName, href: pathOf("nodes", id) } : { text: nodeName };
}

function allocationChoices(
  details: JobDetails | undefined,
  chosen: string,
  hrefWith: HrefWith,
): Choice[] {
  const names = new Map([["", "All allocations"]]);
  for (const each of details?.all ?? []) {
    const state = hasFailed(each) && each.isRunning ? "failing" : each.status;
    names.set(each.id, `${each.id.slice(0, 8)}: ${state}, on ${each.nodeName}`);
  }
  if (!names.has(chosen)) names.set(chosen, chosen.slice(0, 8));
  return [...names].map(([id, text]) => ({
    text,
    href: hrefWith("allocation", id),
    isCurrent: id === chosen,
  }));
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
    const without = each.isBatch ? "no deployment" : "no record";
    const { status = isStopped ? "stopped" : without, description = "" } = deployment ?? {};
    const running = details?.all.filter((it) => it.isRunning && it.version === version);
    return [
      String(version),
      { text: status, tone: DEPLOYMENT_TONES[status] ?? "idle" },
      each.createdAt ? time(each.createdAt) : "not known",
      { text: each.images.join(" ") },
      String(running?.length ?? "-"),
      { text: status === "successful" ? "" : `${description}${progressOf(deployment)}` },
    ];
  });
  const head = ["Version", "Result", "Submitted", "Image", "Running", "Why"];
  return { title: "Deployments", table: { head, rows, hasAdvice: true } };
}

function progressOf(deployment: DeployedVersion["deployment"]): string {
  if (!deployment?.counts || !["running", "paused"].includes(deployment.status)) return "";
  const { desired, placed, healthy, unhealthy } = deployment.counts;
  return `: ${placed} of ${desired} placed, ${healthy} healthy, ${unhealthy} unhealthy`;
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
