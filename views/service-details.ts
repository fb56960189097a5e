import type { ApiHttp } from "../core/clients/http/api.ts";
import { TIMED_OUT } from "../core/clients/nomad/allocations.ts";
import {
  type JobAllocation,
  type JobEvent,
  readJobAllocations,
  readReservations,
  readRunAllocations,
  readVitals,
  type Vitals,
} from "../core/clients/nomad/job-details.ts";
import { jobName } from "../core/cluster/job-names.ts";
import { RECENT_MINUTES } from "../core/cluster/replicas.ts";
import type { Repair, ServiceRow } from "../core/contracts/stored/services.ts";
import { oneLine } from "../core/contracts/util/text.ts";
import { secondsBetween } from "../core/contracts/util/time.ts";

export type JobRef = Pick<ServiceRow, "namespace" | "jobId">;

/** As `jobName`, but an id with a slash gets its namespace: `billing/web` could also be the job `web` in `billing`. */
export function uniqueName(job: JobRef): string {
  return job.jobId.includes("/") ? `${job.namespace}/${job.jobId}` : jobName(job);
}

/** What Nomad says about a job beyond its rows in the list of services. */
export interface JobDetails {
  /** The first of `all`, up to a limit. Those with failing checks count as failed. */
  readonly allocations: readonly ShownAllocation[];
  /** All allocations, in the order of `readAllocations`. */
  readonly all: readonly JobAllocation[];
  /** Oldest first. */
  readonly events: readonly JobEvent[];
}

export interface ShownAllocation extends Omit<JobAllocation, "events">, Partial<Vitals> {
  readonly reserved: Vitals["used"];
}

/** Each allocation that runs costs two requests to its client. */
const MAX_ALLOCATIONS = 20;
/** How many allocations that belong to the past are shown: so many that have failed, and so many others. */
const MAX_ENDED = 3;
const MAX_EVENTS = 10;

export async function readJobDetails(http: ApiHttp, job: JobRef): Promise<JobDetails> {
  const all = await readAllocations(http, job);
  const ended = all.filter((each) => !each.isRunning && !hasFailed(each)).slice(MAX_ENDED);
  const omitted = new Set([...ended, ...all.filter(isPastFailure).slice(MAX_ENDED)]);
  const shown = all.filter((each) => !omitted.has(each)).slice(0, MAX_ALLOCATIONS);
  const ids = shown.map(({ id }) => id);
  const [reservations, vitals] = await Promise.all([
    readReservations(http, job, ids),
    Promise.all(shown.map(({ id, status }) => status === "running" && readVitals(http, job, id))),
  ]);
  const allocations = shown
    .map(({ events: _events, ...each }, index) => ({
      ...each,
      ...vitals[index],
      reserved: reservations.get(each.id),
    }))
    .sort((a, b) => Number(hasFailed(b)) - Number(hasFailed(a)));
  const events = all
    .flatMap((each) => each.events)
    .sort((a, b) => a.at.getTime() - b.at.getTime())
    .slice(-MAX_EVENTS)
    .map((event) => ({ ...event, message: oneLine(event.message, 500) }));
  return { allocations, all, events };
}

/**
 * A job's allocations, or those of its runs: first those that fail now, then the latest earlier failures, those that
 * run, and the rest. Within each kind the newest come first.
 */
export async function readAllocations(http: ApiHttp, job: JobRef): Promise<JobAllocation[]> {
  const own = await readJobAllocations(http, job);
  const all = own.length > 0 ? own : await readRunAllocations(http, job);
  const first = [
    ...all.filter((each) => hasFailed(each) && !isPastFailure(each)),
    ...all.filter(isPastFailure).slice(0, MAX_ENDED),
  ];
  return [...new Set([...first, ...all])];
}

/** Whether an allocation has failed, timed out or is lost, has started unhealthy, has just crashed, or fails its checks. */
export function hasFailed(allocation: Omit<ShownAllocation, "reserved">): boolean {
  const { status, isRunning, healthy, checks = [] } = allocation;
  if (["failed", TIMED_OUT, "lost", "unknown"].includes(status) || healthy === false) return true;
  return (
    isRunning && (hasJustCrashed(allocation) || checks.some((check) => check.status === "failure"))
  );
}

export function hasJustCrashed({ crashedAt }: Pick<JobAllocation, "crashedAt">): boolean {
  return crashedAt !== undefined && secondsBetween(crashedAt, new Date()) < RECENT_MINUTES * 60;
}

/** The last part of the name of the run that an allocation belongs to. Undefined for the job's own allocations. */
export function runOf({ jobId }: Pick<JobAllocation, "jobId">, job: JobRef): string | undefined {
  return jobId === job.jobId ? undefined : jobId.slice(job.jobId.length + 1);
}

function isPastFailure(allocation: JobAllocation): boolean {
  return hasFailed(allocation) && !allocation.isRunning && allocation.isSuperseded;
}

/** Such as "3 (canary)". */
export function versionOf({ version, isCanary }: ShownAllocation): string {
  return `${version}${isCanary ? " (canary)" : ""}`;
}

/** A task group's repair for a reader who has the job's details already, and so needs no command that shows them. */
export function repairOnPage({ repair }: ServiceRow): Repair | undefined {
  return repair?.command.startsWith("drover services ") ? undefined : repair;
}

/**
 * The results of an allocation's health checks. Without any, the health that Nomad determined when the allocation
 * started.
 */
export function checksOf({ checks, healthy, status }: ShownAllocation): string {
  if (status !== "running") return "-";
  if (!checks) return "not read";
  const failing = checks.filter((check) => check.status !== "success");
  if (failing.length > 0) return failing.map(({ name, status }) => `${name}: ${status}`).join(", ");
  if (checks.length > 0) return "passing";
  return healthy === undefined ? "starting" : `${healthy ? "healthy" : "unhealthy"} at start`;
}

/** Such as "12 / 100". */
export function usageOf({ used, reserved }: ShownAllocation, what: "cpu" | "memory"): string {
  return used ? `${used[what]} / ${reserved?.[what] ?? "?"}` : "-";
}

/** The job's page in Nomad's own UI. */
export function nomadLink(address: string | undefined, { namespace, jobId }: JobRef) {
  const origin = URL.parse(address ?? "")?.origin;
  return (
    origin && `${origin}/ui/jobs/${encodeURIComponent(jobId)}@${encodeURIComponent(namespace)}`
  );
}
