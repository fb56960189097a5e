import type { ApiHttp } from "../core/clients/http/api.ts";
import { readPlacementFailures } from "../core/clients/nomad/job-details.ts";
import type { JobRef } from "./service-details.ts";

/**
 * Why a job has nothing running that the list of services does not explain: it is stopped, or it is a
 * batch job that Nomad can't place.
 * @returns undefined if neither is the case.
 */
export async function readWhyIdle(
  http: ApiHttp,
  job: JobRef,
  { isStopped, isBatch }: { readonly isStopped: boolean; readonly isBatch: boolean },
): Promise<string | undefined> {
  if (isStopped) return "The job is stopped. Submit it again to start it.";
  const failures = isBatch ? await readPlacementFailures(http, job) : [];
  const sentences = failures.map(([group, why]) => `Nomad can't place group ${group}: ${why}.`);
  return sentences.join(" ") || undefined;
}
