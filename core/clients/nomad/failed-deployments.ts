import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import type { JobHistory } from "../../cluster/picture.ts";
import type { Job, JobRef } from "../../cluster/ports/workloads.ts";
import type { ApiHttp } from "../http/api.ts";
import { jobPath } from "./allocations.ts";
import { FailureBody } from "./cluster.ts";
import { entriesOf, listOf } from "./task-groups.ts";

/** Reads what is needed to explain and repair a job whose deployment has failed. Makes two requests. */
export async function readDeploymentFailures(
  http: ApiHttp,
  ref: JobRef,
  job: Pick<Job, "version" | "index">,
): Promise<JobHistory> {
  const call = (path: string) =>
    ({
      method: "GET",
      path: jobPath(ref.jobId) + path,
      query: { namespace: ref.namespace },
    }) as const;
  const [versions, evaluations] = await Promise.all([
    http.read(call("/versions"), z.object({ Versions: listOf(Version) })),
    http.read(call("/evaluations"), listOf(Evaluation)),
  ]);
  const failures = (evaluations?.value ?? [])
    .filter(({ CreateIndex }) => CreateIndex >= job.index)
    .sort((a, b) => a.CreateIndex - b.CreateIndex)
    .flatMap(({ FailedTGAllocs }) => FailedTGAllocs);
  return {
    revertTo: revertTarget(versions?.value.Versions ?? [], job.version),
    placementFailures: new Map(failures),
  };
}

/**
 * The last stable version with at least one replica. Undefined if that version differs from the current version only in its
 * counts: the job's specification is then not the cause, and Nomad may treat the revert as no change.
 * @param versions newest first.
 */
function revertTarget(versions: readonly Version[], current: number): number | undefined {
  const failed = versions.find(({ Version }) => Version === current);
  const stable = versions.find(
    ({ Version, Stable, Stop, TaskGroups }) =>
      Version <= current && Stable && !Stop && TaskGroups.some(({ Count }) => Count > 0),
  );
  const differs = failed && stable && !isDeepStrictEqual(specOf(failed), specOf(stable));
  return differs ? stable.Version : undefined;
}

function specOf({ Version: _version, Stable: _stable, TaskGroups, ...spec }: Version): object {
  return { ...spec, groups: TaskGroups.map(({ Count: _count, Scaling: _ids, ...group }) => group) };
}

const Setting = z.unknown().optional();

const Version = z.object({
  Version: z.number(),
  Stable: z.boolean(),
  Stop: z.boolean(),
  TaskGroups: listOf(z.looseObject({ Count: z.number(), Scaling: Setting })),
  Meta: Setting,
  NodePool: Setting,
  Datacenters: Setting,
  Constraints: Setting,
});
type Version = z.infer<typeof Version>;

const Evaluation = z.object({
  CreateIndex: z.number(),
  FailedTGAllocs: entriesOf(FailureBody.transform(({ reason }) => reason)),
});
