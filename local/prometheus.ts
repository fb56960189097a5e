import { jsonAnswer, serveAnswers } from "./face.ts";
import { jobKey, type ModelJob } from "./nomad/job.ts";
import type { NomadModel } from "./nomad/model.ts";
import { clientTerminal, type ModelAllocation } from "./nomad/state.ts";
import { usageOf } from "./nomad/usage.ts";
import type { ServedFace } from "./server-model.ts";

/**
 * Gives the charts of `drover local` something to show. It evaluates no PromQL: it recognizes the charts' queries, and
 * makes up a past from a job's first version until its first allocation. From then on the nodes, the usage and the
 * restarts are those of the model of Nomad.
 */
export function startPrometheusFace(nomad: NomadModel): Promise<ServedFace> {
  return serveAnswers(({ url, body }) => {
    const form = new URLSearchParams(body);
    const query = form.get("query") ?? "";
    const [start = 0, end = 0, step = 0] = ["start", "end", "step"].map((key) =>
      Number(form.get(key)),
    );
    const count = Math.floor((end - start) / step) + 1;
    if (url !== "/api/v1/query_range" || !(count <= MAX_POINTS))
      return jsonAnswer(
        { status: "error", error: "the model answers only the charts' queries" },
        400,
      );
    const times = Array.from({ length: count }, (_, index) => start + index * step);
    const result = [...nomad.state.jobs.values()]
      .filter((job) => isAbout(query, job))
      .flatMap((job) => seriesOf(nomad, job, query, step))
      .map(({ metric = {}, valueAt }) => ({
        metric,
        values: times.flatMap((time) => (valueAt(time) ? [[time, `${valueAt(time)}`]] : [])),
      }));
    return jsonAnswer({ status: "success", data: { resultType: "matrix", result } });
  });
}

const MAX_POINTS = 11_000;
const DAY = 86_400;

interface MadeUp {
  readonly metric?: Readonly<Record<string, string>>;
  /** @param time in seconds. @returns 0 for no sample. */
  valueAt(time: number): number;
}

const seconds = (at: Date): number => at.getTime() / 1_000;

function isAbout(query: string, { namespace, id }: ModelJob): boolean {
  const labels = `namespace=${JSON.stringify(namespace)},exported_job=${JSON.stringify(id)}`;
  return query.includes(labels) || query.includes(JSON.stringify(`${id}@nomad-${namespace}`));
}

function seriesOf({ state }: NomadModel, job: ModelJob, query: string, step: number): MadeUp[] {
  const allocations = state.ofJob(jobKey(job)).filter(({ starts }) => starts > 0);
  if (allocations.length === 0) return [];
  if (query.startsWith("count by (node)")) {
    return [...Map.groupBy(allocations, ({ nodeName }) => nodeName)].map(([node, some]) => ({
      metric: { node },
      valueAt: (time) =>
        some.filter((each) => !clientTerminal(each) || seconds(each.modifiedAt) > time - step)
          .length,
    }));
  }
  const startedAt = Math.min(...allocations.map(({ createdAt }) => seconds(createdAt)));
  const versions = (state.versions.get(jobKey(job)) ?? []).map(({ at }) => seconds(at));
  const deployments = versions.filter((at) => at < startedAt - 60);
  if (query.includes("allocs_restart")) {
    const restarts = [...deployments.map((at) => at + 240), ...allocations.flatMap(restartsOf)];
    return [{ valueAt: (time) => restarts.filter((at) => at > time - step && at <= time).length }];
  }
  const replicas = job.type === "system" ? allocations.length : job.count;
  const noise = (time: number): number => 1 + 0.05 * Math.sin(time / 97) * Math.sin(time / 41);
  const load = (time: number): number =>
    (1 + 0.4 * Math.sin((time / DAY) * 2 * Math.PI)) * noise(time);
  // A new version starts with cold caches.
  const spike = (time: number): number =>
    deployments
      .map((at) => (time > at ? Math.exp(-(((time - at - 180) / Math.max(120, step)) ** 2)) : 0))
      .reduce((sum, each) => sum + each, 0) * Math.min(1, 300 / step);
  const used = usageOf(job);
  const varied = (amount: number, past: MadeUp["valueAt"]) => (time: number) =>
    replicas * amount * (time < startedAt - step ? past(time) : 1);
  const shapes: readonly (readonly [string, MadeUp["valueAt"]])[] = [
    ["cpu_allocated", () => replicas * job.cpu],
    ["cpu_total_ticks", varied(used.cpu, (time) => load(time) + 1.8 * spike(time))],
    ["memory_allocated", () => replicas * job.memoryMb],
    ["memory_rss", varied(used.memoryMb, (time) => noise(time) + 0.4 * spike(time))],
    ["histogram_quantile", (time) => 30 + 15 * load(time) + 260 * spike(time)],
    ["5..", (time) => 0.1 * noise(3 * time) + 6 * spike(time)],
    ["requests_total", (time) => 30 * replicas * load(time)],
  ];
  const [, valueAt] = shapes.find(([word]) => query.includes(word)) ?? [];
  // Queries name whole seconds.
  const submittedAt = Math.floor(Math.min(startedAt, ...versions));
  return valueAt ? [{ valueAt: (time) => (time < submittedAt ? 0 : valueAt(time)) }] : [];
}

/** The times of an allocation's restarts. Those whose events Nomad has dropped are spread evenly before the others. */
function restartsOf({ events, starts, clientStatus, createdAt }: ModelAllocation): number[] {
  const known = events.flatMap(({ type, at }) => (type === "Restarting" ? seconds(at) : []));
  const length = Math.max(0, starts - (clientStatus === "pending" ? 0 : 1) - known.length);
  const from = seconds(createdAt);
  const pause = ((known[0] ?? from) - from) / (length + 1);
  return [...Array.from({ length }, (_, index) => from + (index + 1) * pause), ...known];
}
