import * as z from "zod";
import type { JobRef } from "../../cluster/ports/workloads.ts";
import type { ApiHttp } from "../http/api.ts";
import { jobPath } from "./allocations.ts";
import { type JobVersion, readJobVersions } from "./job-versions.ts";
import { entriesOf, listOf } from "./task-groups.ts";
import { timeOf } from "./task-states.ts";

/** A version of a job, with the result of its latest deployment in Nomad's words. */
export interface DeployedVersion extends Omit<JobVersion, "submittedAt"> {
  /** When the version came to be. Undefined for an automatic revert whose deployment Nomad no longer has, or has no time of. */
  readonly createdAt: Date | undefined;
  /** Undefined if the version had no deployment, or if Nomad has garbage-collected it and may not have succeeded. */
  readonly deployment: Deployment | undefined;
}

interface Deployment {
  readonly status: string;
  readonly description: string;
  /** The allocations of all task groups. */
  readonly counts?: Readonly<Record<"desired" | "placed" | "healthy" | "unhealthy", number>>;
}

const Count = z.number().default(0);

const Listed = z.object({
  JobVersion: z.number(),
  Status: z.string(),
  StatusDescription: z.string().default(""),
  CreateIndex: z.number(),
  CreateTime: z.number().default(0),
  TaskGroups: entriesOf(
    z.object({
      DesiredTotal: Count,
      PlacedAllocs: Count,
      HealthyAllocs: Count,
      UnhealthyAllocs: Count,
    }),
  ),
});
type Listed = z.infer<typeof Listed>;

/** The versions that Nomad still has, the newest first. */
export async function readDeployedVersions(http: ApiHttp, job: JobRef): Promise<DeployedVersion[]> {
  const call = { path: `${jobPath(job.jobId)}/deployments`, query: { namespace: job.namespace } };
  const [versions, found] = await Promise.all([
    readJobVersions(http, job),
    http.read({ method: "GET", ...call }, listOf(Listed)),
  ]);
  const newestFirst = (found?.value ?? []).toSorted((a, b) => b.CreateIndex - a.CreateIndex);
  return versions.map(({ submittedAt, ...version }) => {
    const own = newestFirst.filter((each) => each.JobVersion === version.version);
    // A version that stops the job has no deployment.
    const inferred =
      version.hasSucceeded && !version.isStopped
        ? { status: "successful", description: "" }
        : undefined;
    const deployedAt = own.at(-1)?.CreateTime;
    return {
      ...version,
      createdAt: submittedAt ?? (deployedAt ? timeOf(deployedAt) : undefined),
      deployment: own[0] ? deploymentOf(own[0]) : inferred,
    };
  });
}

function deploymentOf({ Status, StatusDescription, TaskGroups }: Listed): Deployment {
  const sum = (field: keyof (typeof TaskGroups)[number][1]): number =>
    TaskGroups.reduce((all, [, group]) => all + group[field], 0);
  const counts = {
    desired: sum("DesiredTotal"),
    placed: sum("PlacedAllocs"),
    healthy: sum("HealthyAllocs"),
    unhealthy: sum("UnhealthyAllocs"),
  };
  return { status: Status, description: StatusDescription, counts };
}
