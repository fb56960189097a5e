import * as z from "zod";
import type { JobRef } from "../../cluster/ports/workloads.ts";
import type { ApiHttp } from "../http/api.ts";
import { jobPath } from "./allocations.ts";
import { type JobVersion, readJobVersions } from "./job-versions.ts";
import { listOf } from "./task-groups.ts";

/** A version of a job, with the result of its latest deployment in Nomad's words. */
export interface DeployedVersion extends JobVersion {
  /** Undefined if the version had no deployment, or if Nomad has garbage-collected an unsuccessful deployment. */
  readonly deployment: { readonly status: string; readonly description: string } | undefined;
}

const Deployments = listOf(
  z.object({
    JobVersion: z.number(),
    Status: z.string(),
    StatusDescription: z.string().default(""),
    CreateIndex: z.number(),
  }),
);

/** The versions that Nomad still has, the newest first. */
export async function readJobHistory(http: ApiHttp, job: JobRef): Promise<DeployedVersion[]> {
  const call = { path: `${jobPath(job.jobId)}/deployments`, query: { namespace: job.namespace } };
  const [versions, found] = await Promise.all([
    readJobVersions(http, job),
    http.read({ method: "GET", ...call }, Deployments),
  ]);
  const newestFirst = (found?.value ?? []).toSorted((a, b) => b.CreateIndex - a.CreateIndex);
  return versions.map((version) => {
    const latest = newestFirst.find((each) => each.JobVersion === version.version);
    // A version stays marked as stable after its deployment is garbage-collected. A version that stops the job has no
    // deployment.
    const inferred =
      version.isStable && !version.isStopped
        ? { status: "successful", description: "" }
        : undefined;
    const deployment = latest
      ? { status: latest.Status, description: latest.StatusDescription }
      : inferred;
    return { ...version, deployment };
  });
}
