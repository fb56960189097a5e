import * as z from "zod";
import type { Job, JobLookup, JobRef } from "../../cluster/ports/workloads.ts";
import { jobKey } from "../../cluster/services.ts";
import { hasCsiVolumes } from "../../disruption/volumes.ts";
import type { IndexedCache } from "../cache.ts";
import type { ApiHttp } from "../http/api.ts";
import { JobType, jobPath } from "./allocations.ts";
import { filtersFor, type IsLate, readEach } from "./lists.ts";
import { JobBody, jobOf, listOf } from "./task-groups.ts";
import type { VolumeReader } from "./volumes.ts";

type JobReader = (refs: readonly JobRef[], isLate?: IsLate) => Promise<JobLookup>;

/** Reads the current jobs. One request shows which cached jobs have changed, and only the changed jobs are read again. */
export function createJobReader(
  http: ApiHttp,
  cache: IndexedCache<Job | "stopped">,
  withVolumes: VolumeReader,
): JobReader {
  async function readJob(ref: JobRef): Promise<Job | "stopped"> {
    const call = { path: jobPath(ref.jobId), query: { namespace: ref.namespace } };
    const body = (await http.read({ method: "GET", ...call }, JobBody))?.value;
    if (!body) return "stopped";
    const job = body.Stop ? "stopped" : jobOf(ref, body);
    cache.set(jobKey(ref), body.ModifyIndex, job);
    return job;
  }

  return async (refs, isLate) => {
    const requested = [...new Map(refs.map((ref) => [jobKey(ref), ref]))];
    const cached = requested.flatMap(([key, { jobId }]) => (cache.latest(key) ? jobId : []));
    const jobs = new Map<string, ReturnType<JobLookup>>();
    for (const filter of filtersFor("ID", cached)) {
      for (const listed of await listJobs(http, filter)) {
        const job = cache.get(jobKey(listed), listed.index);
        if (job) jobs.set(jobKey(listed), job);
      }
    }
    const changed = requested.filter(([key]) => !jobs.has(key));
    await readEach(changed, async ([key, ref]) => jobs.set(key, await readJob(ref)), isLate);
    const claiming = [...jobs].flatMap(([key, job]) =>
      typeof job === "object" && job.groups.some(hasCsiVolumes) ? { key, job } : [],
    );
    // A job with CSI volumes counts as unread until its volumes are read too, in case the time runs out first.
    for (const { key } of claiming) jobs.set(key, "unread");
    await readEach(
      claiming,
      async ({ key, job }) => jobs.set(key, await withVolumes(job, isLate)),
      isLate,
    );
    return (ref) => jobs.get(jobKey(ref)) ?? "unread";
  };
}

const Statuses = listOf(
  z
    .object({ ID: z.string(), Namespace: z.string(), Type: JobType, ModifyIndex: z.number() })
    .transform((job) => ({
      namespace: job.Namespace,
      jobId: job.ID,
      type: job.Type,
      index: job.ModifyIndex,
    })),
);

/** Lists jobs with their `ModifyIndex`. This route needs `read-job`, whereas `/v1/jobs` needs `list-jobs`. */
export async function listJobs(http: ApiHttp, filter: string): Promise<z.infer<typeof Statuses>> {
  const query = { namespace: "*", include_children: "true", filter };
  const found = await http.read({ method: "GET", path: "/v1/jobs/statuses", query }, Statuses);
  return found?.value ?? [];
}
