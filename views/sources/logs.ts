import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import {
  type JobAllocation,
  type LogRef,
  readJobAllocations,
  readLog,
} from "../../core/clients/nomad/job-details.ts";
import type { JobRef } from "../service-details.ts";
import type { Answer } from "./answer.ts";
import { askServer } from "./servers.ts";

/** One log of one task of a job. */
export interface TaskLog extends LogRef {
  readonly group: string;
  readonly node: string;
  readonly isRunning: boolean;
}

/** Following takes a connection for each log, and Nomad accepts 100 from one address. */
export const MAX_LOGS = 40;

/** Asks Nomad for logs, with the environment variables of the Nomad CLI. */
export function askLogs<Value>(
  variables: Variables,
  read: (http: ApiHttp) => Promise<Value>,
): Promise<Answer<Value>> {
  const access = { rights: "read-job and read-logs", sockets: MAX_LOGS + 1 };
  return askServer("nomad", variables, read, access);
}

/** The logs of the tasks that have started: running allocations first, then the newest. */
export async function findLogs(
  http: ApiHttp,
  job: JobRef,
  isWanted: (allocation: JobAllocation) => boolean = () => true,
): Promise<TaskLog[]> {
  const { namespace } = job;
  const allocations = (await readJobAllocations(http, job)).filter(isWanted);
  return allocations.flatMap(({ id: allocation, group, nodeName: node, isRunning, tasks }) =>
    tasks.flatMap((task) =>
      (["stdout", "stderr"] as const).map((stream) => ({
        ...{ namespace, allocation, task, stream },
        ...{ group, node, isRunning },
      })),
    ),
  );
}

/** The lines in the last bytes of a log. */
export async function tailOf(http: ApiHttp, log: TaskLog, bytes: number): Promise<string[]> {
  const lines: string[] = [];
  await readLog(http, log, { bytes }, (line) => lines.push(line));
  return lines;
}

/** Such as `0a1b2c3d web/server stderr`. */
export function titleOf({ allocation, group, task, stream }: TaskLog): string {
  return `${allocation.slice(0, 8)} ${group}/${task} ${stream}`.replace(/\s/g, " ");
}

/** Whether Nomad has denied the token, so that all other logs would fail, too. */
export function isDenied(error: Error): boolean {
  return "kind" in error && error.kind === "denied";
}

/** Explains Nomad's error if the allocation's node is gone or down. */
export function explainLogError({ message }: Error): string | undefined {
  if (message.includes("Unknown node"))
    return "its node is gone, and its logs with it. Configure platform.logs to keep future logs (drover docs logs)";
  return message.includes("No path to node")
    ? "its node is down or disconnected, and the logs are only there. Configure platform.logs to store future logs in AWS (drover docs logs)"
    : undefined;
}
