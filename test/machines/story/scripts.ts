import { expect } from "vitest";
import { api, until } from "./cluster.ts";

/** Submits a job with one Docker task. `job`, `group` and `task` are more fields of each. */
export function runScript(ID: string, script: string, { job = {}, group = {}, task = {} } = {}) {
  const Config = {
    image: "public.ecr.aws/docker/library/busybox:1.37",
    args: ["sh", "-c", script],
  };
  const main = {
    Name: "main",
    Driver: "docker",
    Config,
    Resources: { CPU: 20, MemoryMB: 32 },
    LogConfig: { MaxFiles: 2, MaxFileSizeMB: 4 },
    ...task,
  };
  const TaskGroups = [{ Name: "main", EphemeralDisk: { SizeMB: 10 }, Tasks: [main], ...group }];
  return api("nomad", "jobs", { Job: { ID, Type: "batch", TaskGroups, ...job } });
}

/** Waits until all allocations of a job have a status. @returns them. */
export function untilAll(job: string, status: string, count = 1) {
  return until(async () => {
    const all = await api("nomad", `job/${encodeURIComponent(job)}/allocations`);
    expect(all.map(({ ClientStatus }) => ClientStatus)).toEqual(Array(count).fill(status));
    return all;
  });
}

/** A constraint on the name of the node. */
export function onNode(RTarget: string) {
  return { Constraints: [{ LTarget: `\${node.unique.name}`, Operand: "=", RTarget }] };
}
