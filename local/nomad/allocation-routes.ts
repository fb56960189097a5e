import { permissionDenied, Refusal } from "../face.ts";
import { type Call, type Fields, filterOf, type Reply } from "./call.ts";
import type { ModelJob } from "./job.ts";
import { jobJson, taskName } from "./job-json.ts";
import { allocationName, type ModelAllocation } from "./state.ts";

const FIELDS: Fields<ModelAllocation> = {
  ClientStatus: ({ clientStatus }) => clientStatus,
  NodeID: ({ nodeId }) => nodeId,
};

/** What the token may not see is left out. */
export function listAllocations(call: Call): Reply {
  const { model, query, token } = call;
  const namespace = query.get("namespace") ?? "default";
  if (!model.access.may(token, "read-job", namespace)) throw permissionDenied();
  const found = [...model.state.allocations.values()].filter(filterOf(call, FIELDS));
  const seen = found.filter(({ job }) => {
    const isAsked = namespace === "*" || namespace === job.namespace;
    return isAsked && model.access.may(token, "read-job", job.namespace);
  });
  const value = seen.map((each) => ({
    ...stubJson(each),
    JobType: each.job.type,
    JobVersion: each.job.version,
    ...(query.get("resources") === "true" && { AllocatedResources: resourcesJson(each.job) }),
    ...(query.get("task_states") === "false" && { TaskStates: null }),
  }));
  return { value };
}

/** The servers ask the allocation's client, which alone knows how its checks stand. */
export function readChecks({ model, params: [id = ""], token }: Call): Reply {
  const allocation = model.state.allocations.get(id);
  if (!allocation) throw new Refusal(404, `Unknown allocation "${id}"`);
  if (!model.access.may(token, "read-job", allocation.job.namespace)) throw permissionDenied();
  if (!model.reaches(allocation.nodeId)) throw new Refusal(404, "No path to node");
  if (!allocation.job.check || allocation.clientStatus !== "running") return { value: {} };
  return { value: { [id]: { Status: model.serves(allocation) ? "success" : "failure" } } };
}

/** An allocation as `GET /v1/node/:id/allocations` lists it. */
export function allocationJson(allocation: ModelAllocation): object {
  const { job } = allocation;
  return { ...stubJson(allocation), AllocatedResources: resourcesJson(job), Job: jobJson(job) };
}

/** An allocation as `GET /v1/job/:id/allocations` lists it: without its job. */
export function stubJson(allocation: ModelAllocation): object {
  const { job, health, canary, clientStatus } = allocation;
  // Tasks keep the state that their client has last reported.
  const State = clientStatus === "complete" || clientStatus === "failed" ? "dead" : "running";
  return {
    ClientStatus: clientStatus,
    CreateTime: allocation.createdAt.getTime() * 1e6,
    DeploymentStatus: health === null && !canary ? null : { Canary: canary, Healthy: health },
    DesiredStatus: allocation.desiredStatus,
    DesiredTransition: { Migrate: allocation.migrate || null },
    ID: allocation.id,
    JobID: job.id,
    ModifyTime: allocation.modifiedAt.getTime() * 1e6,
    Name: allocationName(allocation),
    Namespace: job.namespace,
    NextAllocation: allocation.nextId ?? "",
    NodeID: allocation.nodeId,
    NodeName: allocation.nodeName,
    TaskGroup: job.group,
    TaskStates: clientStatus === "pending" ? null : byTask(job, { State }),
  };
}

function resourcesJson(job: ModelJob): object {
  const { cpu, memoryMb, disk, staticPort, tasks } = job;
  return {
    Shared: { DiskMB: disk.sizeMb, Ports: staticPort ? [{ Value: staticPort }] : null },
    Tasks: byTask(job, {
      Cpu: { CpuShares: cpu / tasks.length },
      Memory: { MemoryMB: memoryMb / tasks.length },
    }),
  };
}

function byTask({ tasks }: ModelJob, value: object): object {
  return Object.fromEntries(tasks.map((_, index) => [taskName(index), value]));
}
