import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { isAllowed } from "../../../core/clients/nomad/access.ts";
import { jobPath, Listed } from "../../../core/clients/nomad/allocations.ts";
import type { JobRef } from "../../../core/cluster/ports/workloads.ts";
import type { UnreplacedFailure } from "../ports.ts";

const Allocations = z.array(
  Listed.extend({
    CreateTime: z.number(),
    DesiredTransition: z.object({ ForceReschedule: z.boolean().nullish() }).nullish(),
  }),
);

/** See `SweepNomadClient.unreplacedFailures`. */
export async function readUnreplacedFailures(
  http: ApiHttp,
  { namespace, jobId }: JobRef,
): Promise<UnreplacedFailure[]> {
  const path = `${jobPath(jobId)}/allocations`;
  const found = await http.read({ method: "GET", path, query: { namespace } }, Allocations);
  return (found?.value ?? [])
    .filter(
      (each) =>
        each.ClientStatus === "failed" && each.DesiredStatus === "run" && !each.NextAllocation,
    )
    .map((each) => ({
      group: each.TaskGroup,
      createdAt: new Date(each.CreateTime / 1e6),
      failedAt: new Date(each.ModifyTime / 1e6),
      isForced: each.DesiredTransition?.ForceReschedule ?? false,
    }));
}

/** Does what `nomad job eval -force-reschedule` does. @returns false if the token may not. */
export function forceReschedule(http: ApiHttp, { namespace, jobId }: JobRef): Promise<boolean> {
  const path = `${jobPath(jobId)}/evaluate`;
  const body = { JobID: jobId, EvalOptions: { ForceReschedule: true } };
  return isAllowed(http, { method: "POST", path, query: { namespace }, body });
}
