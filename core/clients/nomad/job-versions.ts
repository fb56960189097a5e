import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import type { JobRef } from "../../cluster/ports/workloads.ts";
import type { ApiHttp } from "../http/api.ts";
import { jobPath } from "./allocations.ts";
import { listOf } from "./task-groups.ts";
import { timeOf } from "./task-states.ts";

/** A version of a job that Nomad still has. */
export interface JobVersion {
  readonly version: number;
  /** Undefined for an automatic revert, which has the time of the version that it copies. */
  readonly submittedAt: Date | undefined;
  /** Metrics and logs carry the job's name, not its id. By default the two are equal. */
  readonly name: string;
  readonly isStopped: boolean;
  /** Whether it is known that a deployment of this version has succeeded. */
  readonly hasSucceeded: boolean;
  readonly isBatch: boolean;
  /** Whether it is periodic or parameterized. */
  readonly launchesRuns: boolean;
  /** The images of the container tasks, without duplicates. */
  readonly images: readonly string[];
  /** The total replica count of all task groups, if this version changed only their counts. */
  readonly scaledTo: number | undefined;
  readonly services: readonly JobService[];
}

export interface JobService {
  readonly name: string;
  readonly tags: readonly string[];
  readonly provider: string;
}

const Services = listOf(
  z.looseObject({
    Name: z.string().default(""),
    Tags: listOf(z.string()),
    Provider: z.string().default("consul"),
  }),
);

/** A task's `config`, whose fields depend on the driver. */
const Config = z.looseObject({ image: z.string().optional().catch(undefined) });

const Job = z.object({
  Name: z.string(),
  Type: z.string().default("service"),
  Periodic: z.unknown().optional(),
  ParameterizedJob: z.unknown().optional(),
  ParentID: z.string().default(""),
  Meta: z.unknown().optional(),
  Version: z.number(),
  SubmitTime: z.number(),
  Stop: z.boolean(),
  Stable: z.boolean().default(false),
  TaskGroups: listOf(
    z.looseObject({
      Name: z.string(),
      Count: z.number(),
      Services,
      Tasks: listOf(z.looseObject({ Name: z.string(), Services, Config: Config.nullish() })),
    }),
  ),
});
type Job = z.infer<typeof Job>;

/** The versions of a job, the newest first; none if Nomad does not know it. */
export async function readJobVersions(http: ApiHttp, job: JobRef): Promise<JobVersion[]> {
  const call = { path: `${jobPath(job.jobId)}/versions`, query: { namespace: job.namespace } };
  const found = await http.read({ method: "GET", ...call }, z.object({ Versions: listOf(Job) }));
  return (found?.value.Versions ?? []).map((each, index, all) => {
    const older = all.slice(index + 1);
    const isTimeCopied = older.some(({ SubmitTime }) => SubmitTime === each.SubmitTime);
    // Scaling and an automatic revert copy `Stable`, whatever becomes of their own deployment.
    const mayBeCopied = older.some((other) => other.Stable && hasSameSpecification(each, other));
    return {
      version: each.Version,
      submittedAt: isTimeCopied ? undefined : timeOf(each.SubmitTime),
      name: each.Name,
      isStopped: each.Stop,
      hasSucceeded: each.Stable && !mayBeCopied,
      isBatch: each.Type.endsWith("batch"),
      // A dispatched run keeps its parent's block.
      launchesRuns: Boolean(each.Periodic ?? (each.ParentID ? null : each.ParameterizedJob)),
      images: imagesOf(each),
      scaledTo: isScaled(each, older[0]) ? replicasOf(each) : undefined,
      services: servicesOf(each, job),
    };
  });
}

function imagesOf({ TaskGroups }: Job): string[] {
  const tasks = TaskGroups.flatMap(({ Tasks }) => Tasks);
  return [...new Set(tasks.flatMap(({ Config }) => Config?.image ?? []))];
}

function replicasOf({ TaskGroups }: Job): number {
  return TaskGroups.reduce((sum, { Count }) => sum + Count, 0);
}

function isScaled(job: Job, before: Job | undefined): boolean {
  return (
    before !== undefined &&
    replicasOf(job) !== replicasOf(before) &&
    hasSameSpecification(job, before)
  );
}

/** Apart from the counts. */
function hasSameSpecification(one: Job, other: Job): boolean {
  const specOf = ({ Meta, TaskGroups }: Job) => [
    Meta,
    ...TaskGroups.map(({ Count: _count, ...spec }) => spec),
  ];
  return isDeepStrictEqual(specOf(one), specOf(other));
}

/** Nomad clients interpolate the variables in service names and tags. This resolves the variables that all replicas share. */
function servicesOf(job: Job, { namespace, jobId }: JobRef): JobService[] {
  return job.TaskGroups.flatMap((group) =>
    [{ Name: "", Services: group.Services }, ...group.Tasks].flatMap((task) => {
      const known: Readonly<Record<string, string>> = {
        NAMESPACE: namespace,
        JOB_ID: jobId,
        JOB_NAME: job.Name,
        GROUP_NAME: group.Name,
        TASK_NAME: task.Name,
      };
      const fill = (text: string): string =>
        text.replace(/\$\{NOMAD_([A-Z_]+)\}/g, (whole, name: string) => known[name] ?? whole);
      return task.Services.map(({ Name, Tags, Provider }) => ({
        name: fill(Name),
        tags: Tags.map(fill),
        provider: Provider || "consul",
      }));
    }),
  );
}
