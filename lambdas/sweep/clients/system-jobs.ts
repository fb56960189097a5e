import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { Listed } from "../../../core/clients/nomad/allocations.ts";
import { listAll, readEach } from "../../../core/clients/nomad/lists.ts";
import { createWorkloads } from "../../../core/clients/nomad/workloads.ts";
import type { SystemAllocation, SystemJobs } from "../../../core/cluster/ports/workloads.ts";
import { jobKey } from "../../../core/cluster/services.ts";

const Stub = Listed.extend({ NodeID: z.string(), JobVersion: z.number() }).transform((body) => ({
  ...body,
  namespace: body.Namespace,
  jobId: body.JobID,
}));

const STATUSES = { failed: "failed", live: "pending|running" } as const;

/** Reads and evaluates system jobs. That needs `read-job` and `node:write`. */
export function createSystemJobs(http: ApiHttp): SystemJobs {
  const workloads = createWorkloads(http);
  return {
    async systemAllocations(status) {
      const filter = `Job.Type == "system" and ClientStatus matches "^(${STATUSES[status]})$"`;
      const query = { namespace: "*", filter, task_states: "false" };
      const listed = await listAll(http, "/v1/allocations", query, Stub);
      const versions = new Map<string, number | undefined>();
      await readEach([...new Map(listed.map((each) => [jobKey(each), each]))], async ([key, ref]) =>
        versions.set(key, (await workloads.job(ref))?.version),
      );
      return listed.flatMap((body): SystemAllocation | [] => {
        const version = versions.get(jobKey(body));
        if (version === undefined || body.DesiredStatus !== "run") return [];
        return {
          namespace: body.namespace,
          jobId: body.jobId,
          name: body.Name,
          nodeId: body.NodeID,
          isOutdated: body.JobVersion !== version,
          isReplaced: Boolean(body.NextAllocation),
          changedAt: new Date(body.ModifyTime / 1e6),
        };
      });
    },
    async evaluate(id) {
      await http.send({ method: "POST", path: `/v1/node/${id}/evaluate`, body: {} });
    },
  };
}
