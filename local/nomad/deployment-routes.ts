import { permissionDenied, Refusal } from "../face.ts";
import type { Call, Reply } from "./call.ts";
import { groupsOf, jobKey, type ModelJob } from "./job.ts";

const DESCRIPTIONS: Readonly<Record<string, string>> = {
  running: "Deployment is running",
  cancelled: "Cancelled due to newer version of job",
  successful: "Deployment completed successfully",
};

export function readJobDeployments({ model, params: [id = ""], query, token }: Call): Reply {
  const namespace = query.get("namespace") || "default";
  if (!model.access.may(token, "read-job", namespace)) throw permissionDenied();
  const job = model.state.jobs.get(jobKey({ id, namespace }));
  const value = (job ? model.deployedVersionsOf(job) : []).map((each) => {
    const Status = model.deploymentOf(each) ?? "";
    const StatusDescription = model.deploymentFailureOf(each) ?? DESCRIPTIONS[Status];
    const groups = groupsOf(each).map((group) => {
      const own = model.state.ofGroup(group).filter((it) => it.job === group && it.inDeployment);
      const counts = {
        DesiredTotal: group.count,
        PlacedAllocs: own.length,
        HealthyAllocs: own.filter(({ health }) => health === true).length,
        UnhealthyAllocs: own.filter(({ health }) => health === false).length,
      };
      return [group.group, counts];
    });
    return {
      CreateIndex: each.modifyIndex,
      CreateTime: Number(model.deployedAtOf(each) ?? 0) * 1e6,
      JobVersion: each.version,
      Status,
      StatusDescription,
      TaskGroups: Object.fromEntries(groups),
    };
  });
  return { value };
}

export function failDeployment({ model, params: [id], token }: Call): Reply {
  const job = [...model.state.jobs.values()].find((each) => deploymentId(each) === id);
  if (!job) throw new Refusal(500, "deployment not found");
  if (!model.access.may(token, "submit-job", job.namespace)) throw permissionDenied();
  if (model.deploymentOf(job) !== "running")
    throw new Refusal(500, "can't fail terminal deployment");
  model.failDeployment(job);
  return { value: {} };
}

export function deploymentId({ modifyIndex }: ModelJob): string {
  return `deployment-${modifyIndex}`;
}
