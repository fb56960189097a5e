import * as z from "zod";
import { parentOf } from "../../cluster/job-names.ts";
import type { JobRef } from "../../cluster/ports/workloads.ts";
import { jobKey } from "../../cluster/services.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { ApiHttp } from "../http/api.ts";
import { jobPath, TIMED_OUT_DESCRIPTION } from "./allocations.ts";
import { CHILD_JOBS, filtersFor, listAll, listNewest, readEach } from "./lists.ts";
import { listOf } from "./task-groups.ts";
import { timeOf } from "./task-states.ts";

/** A batch or sysbatch job, which may launch runs or be one. A search by id also finds other types. */
export interface BatchJob extends JobRef {
  readonly isBatch: boolean;
  readonly nodePool: string;
  /** The periodic or parameterized job that has launched it. */
  readonly parentId: string | undefined;
  readonly submittedAt: Date;
  readonly version: number;
  /** `pending`, `running` or `dead`. */
  readonly status: string;
  readonly isStopped: boolean;
  readonly hasAllocations: boolean;
  /** Whether it is periodic or parameterized. */
  readonly launchesRuns: boolean;
  /** Undefined if Nomad's list lacks the job, or it launches no runs. */
  readonly runCount: number | undefined;
  /** Its allocations of any version that have failed, are lost or have timed out, and have no replacement. */
  readonly failures: readonly BatchAllocation[];
}

export interface BatchAllocation extends JobRef {
  readonly version: number;
  readonly changedAt: Date;
  readonly hasTimedOut: boolean;
}

export interface BatchQuery {
  /** `*` for all. */
  readonly namespace: string;
  /** Only the jobs with these ids, and their runs. A few others may match. @default all */
  readonly ids?: readonly string[];
  /** Jobs that may exist, and that may be in a namespace which the token can't read. */
  readonly guesses?: readonly JobRef[];
  /** How many of the latest runs are listed, whatever their result. */
  readonly maxRuns: number;
  /** How many older jobs and runs with failures are added. Each costs a request. */
  readonly maxFailed: number;
}

export interface BatchList {
  readonly jobs: readonly BatchJob[];
  /** Whether older jobs or runs without failures are left out. */
  readonly hasMore: boolean;
  /** How many jobs and runs with failures are left out. */
  readonly omittedFailures: number;
  /** Nomad before 1.8 has no list for `read-job`, so jobs without any allocation are missing. */
  readonly lacksUnallocated: boolean;
}

const MAX_JOBS = 2_000;

/** A filter for batch allocations that have failed, are lost or have timed out, and have no replacement. */
export const UNREPLACED_FAILURES = `NextAllocation == "" and (ClientStatus == "failed" or ClientStatus == "lost" or ClientDescription == "${TIMED_OUT_DESCRIPTION}")`;

/**
 * Lists batch jobs and their latest runs, and those with failures however old they are. That needs
 * `read-job`, whereas `/v1/jobs` would need `list-jobs`.
 *
 * `/v1/jobs/statuses` alone does not do: before Nomad 2.0.4 it has only one of the jobs that one Raft
 * entry has changed, such as runs that end together (hashicorp/nomad#28132). So allocations name
 * jobs too, and those that the list lacks are read one by one.
 */
export async function listBatchJobs(http: ApiHttp, query: BatchQuery): Promise<BatchList> {
  const { namespace, ids = [], guesses = [], maxRuns, maxFailed } = query;
  const [ofJobs = 'Type matches "batch"'] = filtersFor("ID", ids);
  const [ofRuns = 'ParentID matches "."'] = filtersFor("ParentID", ids);
  const [parents, runs, failures, newest] = await Promise.all([
    listStatuses(http, MAX_JOBS, {
      namespace,
      filter: ofJobs,
      include_children: `${ids.length > 0}`,
    }),
    listStatuses(http, maxRuns, { namespace, filter: ofRuns, include_children: "true" }),
    listAll(http, "/v1/allocations", allocationsOf(query, UNREPLACED_FAILURES), Allocation),
    listNewest(http, maxRuns, allocationsOf(query), Allocation),
  ]);
  const listed = byJob([...(parents?.jobs ?? []), ...(runs?.jobs ?? [])]);
  const isUnlisted = (job: JobRef): boolean => !listed.has(jobKey(job));
  const isCut = newest.length === maxRuns;
  const latest = isCut ? [...newest, ...(await readLatestRuns(http, failures, newest))] : newest;
  const recent = byJob(latest);
  const older = inTurn(failures.filter((each) => isUnlisted(each) && !recent.has(jobKey(each))));
  const named = [...latest, ...older.slice(0, maxFailed)];
  const missing = byJob([...named, ...named.map(launcherOf), ...guesses].filter(isUnlisted));
  const read = await readJobs(http, [...missing.values()]);

  const failuresOf = Map.groupBy(failures, jobKey);
  const allocated = byJob(named);
  const jobs = [...listed.values(), ...read].map((job) => ({
    ...job,
    hasAllocations: job.hasAllocations || allocated.has(jobKey(job)),
    failures: failuresOf.get(jobKey(job)) ?? [],
  }));
  return {
    jobs,
    hasMore: Boolean(parents?.hasMore || runs?.hasMore) || (isCut && newest.some(isUnlisted)),
    omittedFailures: Math.max(0, older.length - maxFailed),
    lacksUnallocated: !parents,
  };
}

function byJob<Ref extends JobRef>(refs: readonly Ref[]): Map<string, Ref> {
  return new Map(refs.map((each) => [jobKey(each), each]));
}

/** The job that has launched a run, or else the job itself. */
function launcherOf({ namespace, jobId }: JobRef): JobRef {
  return { namespace, jobId: parentOf(jobId) };
}

/** The newest first, but each job's latest failure precedes all earlier ones, so that one job hides no other. */
function inTurn(oldestFirst: readonly JobRef[]): JobRef[] {
  const all = [...byJob(oldestFirst).values()].reverse();
  const groups = Map.groupBy(all, (each) => jobKey(launcherOf(each)));
  return [...new Set([...groups.values().flatMap((some) => some.slice(0, 1)), ...all])];
}

/** The newest allocation of each job that has a failed run, but no recent one. It tells whether a later run has succeeded. */
async function readLatestRuns(
  http: ApiHttp,
  failures: readonly JobRef[],
  newest: readonly JobRef[],
): Promise<JobRef[]> {
  const known = byJob(newest.map(launcherOf));
  const ofRuns = failures.filter(({ jobId }) => parentOf(jobId) !== jobId).map(launcherOf);
  const unknown = byJob(ofRuns.filter((each) => !known.has(jobKey(each))));
  const found: JobRef[] = [];
  await readEach([...unknown.values()], async ({ namespace, jobId }) => {
    found.push(
      ...(await listNewest(http, 1, allocationsOf({ namespace, ids: [jobId] }), Allocation)),
    );
  });
  return found;
}

function allocationsOf(
  { namespace, ids = [] }: Pick<BatchQuery, "namespace" | "ids">,
  ...filters: readonly string[]
): Record<string, string> {
  const all = ['Job.Type matches "batch"', ...filtersFor("JobID", ids, CHILD_JOBS), ...filters];
  return { namespace, filter: all.join(" and "), task_states: "false" };
}

const Allocation = z
  .object({
    Namespace: z.string(),
    JobID: z.string(),
    JobVersion: z.number(),
    ModifyTime: z.number(),
    ClientDescription: z.string().optional(),
  })
  .transform(
    (body): BatchAllocation => ({
      namespace: body.Namespace,
      jobId: body.JobID,
      version: body.JobVersion,
      changedAt: timeOf(body.ModifyTime),
      hasTimedOut: body.ClientDescription === TIMED_OUT_DESCRIPTION,
    }),
  );

type Job = Omit<BatchJob, "failures">;

/** An entry of the list has `Allocs` and `ChildStatuses`, and a whole job `Periodic` and `ParameterizedJob`. */
const Job = z
  .object({
    ID: z.string(),
    Namespace: z.string(),
    Type: z.string(),
    NodePool: z.string().default("default"),
    ParentID: z.string().default(""),
    SubmitTime: z.number(),
    Version: z.number(),
    Status: z.string(),
    Stop: z.boolean().default(false),
    Allocs: listOf(z.unknown()),
    ChildStatuses: z.array(z.string()).nullish(),
    Periodic: z.unknown().optional(),
    ParameterizedJob: z.unknown().optional(),
  })
  .transform(
    (body): Job => ({
      namespace: body.Namespace,
      jobId: body.ID,
      isBatch: body.Type.endsWith("batch"),
      nodePool: body.NodePool,
      parentId: body.ParentID || undefined,
      submittedAt: timeOf(body.SubmitTime),
      version: body.Version,
      status: body.Status,
      isStopped: body.Stop,
      hasAllocations: body.Allocs.length > 0,
      // A dispatched run keeps its parent's block.
      launchesRuns: Boolean(
        body.ChildStatuses ?? body.Periodic ?? (!body.ParentID && body.ParameterizedJob),
      ),
      runCount: body.ChildStatuses?.length,
    }),
  );

/** The jobs that have changed last. @returns undefined if Nomad lacks the route. */
async function listStatuses(
  http: ApiHttp,
  count: number,
  parameters: Readonly<Record<string, string>>,
): Promise<{ jobs: Job[]; hasMore: boolean } | undefined> {
  const query = { ...parameters, per_page: `${count}` };
  const found = await http.read({ method: "GET", path: "/v1/jobs/statuses", query }, listOf(Job));
  return (
    found && { jobs: found.value, hasMore: Boolean(found.answer.headers["x-nomad-nexttoken"]) }
  );
}

/** Leaves out a job that is purged, and one in a namespace that the token can't read, as Nomad's lists do. */
async function readJobs(http: ApiHttp, refs: readonly JobRef[]): Promise<Job[]> {
  const jobs: Job[] = [];
  await readEach(refs, async ({ namespace, jobId }) => {
    const call = { method: "GET", path: jobPath(jobId), query: { namespace } } as const;
    const found = await http.read(call, Job).catch((error: unknown) => {
      if (!(error instanceof PortError && error.kind === "denied")) throw error;
    });
    if (found) jobs.push(found.value);
  });
  return jobs;
}
