import type { JobService } from "../core/clients/nomad/job-versions.ts";
import { literal } from "../core/clients/prometheus.ts";

/** The platform's Prometheus scrapes this often. */
export const SCRAPE_SECONDS = 30;
/** A rate needs two samples, even if a scrape fails. */
const MIN_WINDOW_SECONDS = 4 * SCRAPE_SECONDS;

/** A job as Nomad's metrics name it. */
export interface MeasuredJob {
  readonly namespace: string;
  readonly name: string;
}

/** PromQL for what the job's tasks use and reserve. Each value is the average over its step. */
export function resourceQueries(job: MeasuredJob, stepSeconds: number) {
  const of = (metric: string): string => selector(metric, job);
  const total = (gauge: string): string => overStep("avg", `sum(${gauge})`, stepSeconds);
  return {
    cpuMhz: total(of("cpu_total_ticks")),
    cpuReservedMhz: total(of("cpu_allocated")),
    // Prefer RSS, since the usage includes the reclaimable page cache. Older Nomad versions report no RSS with cgroup v2.
    memoryMb: `${total(`${of("memory_rss")} > 0 or ${of("memory_usage")}`)} / 2^20`,
    memoryReservedMb: `${total(of("memory_allocated"))} / 2^20`,
  };
}

/** PromQL for the requests that Traefik has passed to these services. */
export function requestQueries(services: readonly string[], stepSeconds: number) {
  const seconds = Math.max(stepSeconds, MIN_WINDOW_SECONDS);
  const names = `service=~${literal(services.join("|"))}`;
  // A counter first appears with a value above zero, and `rate` ignores that initial increase. That could hide a whole
  // burst of errors, so a counter that is new in the window counts with its full value.
  const rate = (counter: string): string => {
    const isNew = `unless ${counter} offset ${seconds}s and on (instance) up offset ${seconds}s == 1`;
    return `(${counter} ${isNew}) / ${seconds} or rate(${counter}[${seconds}s])`;
  };
  const requests = `sum(${rate(`traefik_service_requests_total{${names}}`)})`;
  const errors = `sum(${rate(`traefik_service_requests_total{${names},code=~"5.."}`)})`;
  const buckets = rate(`traefik_service_request_duration_seconds_bucket{${names}}`);
  return {
    requestsPerSecond: requests,
    errorPercent: `100 * (${errors} or vector(0)) / ${requests}`,
    latencyP95Ms: `1000 * histogram_quantile(0.95, sum by (le) (${buckets}))`,
  };
}

/** PromQL for the restarts in each step. Nomad's counter appears with a restart, and expires a minute after it. */
export function restartsQuery(job: MeasuredJob, stepSeconds: number): string {
  const now = selector("restart", job);
  const before = `${now} offset ${SCRAPE_SECONDS}s`;
  return overStep("sum", `sum(${now} - ${before} > 0 or ${now} unless ${before})`, stepSeconds);
}

/** PromQL with a series for each node, which has a value in the steps in which the job ran there. */
export function nodesQuery(job: MeasuredJob, stepSeconds: number): string {
  const seconds = Math.max(stepSeconds, MIN_WINDOW_SECONDS);
  return `count by (node) (count_over_time(${selector("memory_allocated", job)}[${seconds}s]))`;
}

/**
 * Patterns for the label `service` of Traefik's metrics. The label is the service's name, unless its tags define other names.
 * In the service's name, Traefik keeps only letters and digits, joined by hyphens.
 */
export function routedServices(services: readonly JobService[], namespace: string): string[] {
  const routed = services.filter(({ tags }) => tags.some((tag) => ENABLED.test(tag)));
  const patterns = routed.flatMap(({ name, tags, provider }) => {
    const defined = tags.flatMap((tag) => DEFINED.exec(tag)?.[1] ?? []);
    const names = defined.length > 0 ? defined : [name.match(/[\p{L}\p{N}]+/gu)?.join("-") ?? ""];
    const from = provider === "nomad" ? `nomad-${namespace}` : "consulcatalog";
    return names.map((each) => `${each}@${from}`.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&"));
  });
  return [...new Set(patterns)];
}

const ENABLED = /^traefik\.enable\s*=\s*true$/i;
const DEFINED = /^traefik\.http\.services\.([^.=]+)\./i;

/** Prometheus renames Nomad's label `job` to `exported_job`, since it has a label `job` of its own. */
function selector(metric: string, { namespace, name }: MeasuredJob): string {
  return `nomad_client_allocs_${metric}{namespace=${literal(namespace)},exported_job=${literal(name)}}`;
}

function overStep(combine: "avg" | "sum", query: string, stepSeconds: number): string {
  if (stepSeconds <= SCRAPE_SECONDS) return query;
  // Shorten the window by 1 ms: before Prometheus 3 a window includes both ends, which would count a sample twice.
  return `${combine}_over_time(${query}[${stepSeconds * 1_000 - 1}ms:${SCRAPE_SECONDS}s])`;
}
