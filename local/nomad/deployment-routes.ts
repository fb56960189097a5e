import { permissionDenied } from "../face.ts";
import type { Call, Reply } from "./call.ts";
import { jobKey } from "./job.ts";

const DESCRIPTIONS: Readonly<Record<string, string>> = {
  running: "Deployment is running",
  successful: "Deployment completed successfully",
  failed: "Failed due to progress deadline",
};

/** Only the latest. Nomad also keeps the earlier ones, for about an hour after their last allocation has ended. */
export function readJobDeployments({ model, params: [id = ""], query, token }: Call): Reply {
  const namespace = query.get("namespace") || "default";
  if (!model.access.may(token, "read-job", namespace)) throw permissionDenied();
  const job = model.state.jobs.get(jobKey({ id, namespace }));
  const Status = job && model.deploymentOf(job);
  if (!job || !Status) return { value: [] };
  const { modifyIndex: CreateIndex, version: JobVersion } = job;
  return { value: [{ CreateIndex, JobVersion, Status, StatusDescription: DESCRIPTIONS[Status] }] };
}
