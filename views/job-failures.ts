import { listCriticalChecks } from "../core/clients/consul/service-checks.ts";
import type { Variables } from "../core/clients/http/variables.ts";
import { TIMED_OUT } from "../core/clients/nomad/allocations.ts";
import type { JobAllocation, JobEvent } from "../core/clients/nomad/job-details.ts";
import { hasFault, type ServiceRow } from "../core/contracts/stored/services.ts";
import { oneLine } from "../core/contracts/util/text.ts";
import {
  hasFailed,
  hasJustCrashed,
  type JobDetails,
  type ShownAllocation,
} from "./service-details.ts";
import { answered } from "./sources/answer.ts";
import { askLogs, logsOf, readTail, type Tail } from "./sources/logs.ts";
import { askServer } from "./sources/servers.ts";
import { describe } from "./sources/source.ts";

/** Why an allocation fails. */
export interface Failure {
  readonly allocation: string;
  readonly at: Date;
  readonly why: string;
  /** The end of its failed task's stderr, or of its stdout if stderr is empty. Undefined if the task has not started. */
  readonly log: Tail | undefined;
  /** The end of its stdout, if both streams have lines. Either may have the crash. */
  readonly stdout?: Tail;
}

/** How many lines of a failure's log are shown at first: enough for most stack traces. */
export const FAILURE_LINES = 30;

const MAX_FAILURES = 3;
const TAIL_BYTES = 32_768;

/**
 * The first allocations that have failed, with the end of their logs. A service without a fault has none: what Nomad has
 * repaired needs no explanation.
 * @param rows the job's task groups in a current list. A batch job has none.
 */
export async function readFailures(
  variables: Variables,
  namespace: string,
  { allocations, all }: JobDetails,
  rows: readonly ServiceRow[],
): Promise<Failure[]> {
  if (rows.length > 0 && !rows.some(hasFault)) return [];
  const checked = await withConsulChecks(variables, allocations);
  const failed = checked.filter(hasFailed).slice(0, MAX_FAILURES);
  const failures = failed.map(async (shown): Promise<Failure> => {
    const events = all.find(({ id }) => id === shown.id)?.events ?? [];
    const logs = await readLastWords(variables, namespace, { ...shown, events });
    return { allocation: shown.id, ...causeOf(shown, events), ...logs };
  });
  return Promise.all(failures);
}

/** The list of services says so if Consul can't be read. */
async function withConsulChecks(
  variables: Variables,
  allocations: readonly ShownAllocation[],
): Promise<readonly ShownAllocation[]> {
  if (!allocations.some(({ isRunning }) => isRunning)) return allocations;
  const critical = answered(await askServer("consul", variables, listCriticalChecks)) ?? [];
  return allocations.map((each) => {
    const own = critical
      .filter(({ allocation }) => allocation === each.id)
      .map(({ name, output }) => ({ name, output, status: "failure" }));
    return { ...each, checks: [...(each.checks ?? []), ...own] };
  });
}

type Cause = Pick<Failure, "at" | "why">;

function causeOf(allocation: ShownAllocation, events: readonly JobEvent[]): Cause {
  const { status, changedAt } = allocation;
  if (status === "lost" || status === "unknown")
    return { at: changedAt, why: "Its node is down or disconnected." };
  if (status === TIMED_OUT)
    return { at: changedAt, why: "Nomad stopped it at the job's max_run_duration." };
  const [ofTask, ofChecks] = [taskCauseOf(allocation, events), checkCauseOf(allocation)];
  // A crash explains a failing check, while older events say nothing about it.
  if (ofTask && ofChecks && hasJustCrashed(allocation))
    return { at: ofTask.at, why: `${ofTask.why}; ${ofChecks.why}` };
  const why = status === "failed" ? "Its events name no cause." : "It was unhealthy at its start.";
  return ofChecks ?? ofTask ?? { at: changedAt, why };
}

/** The events that name a cause, and not what Nomad has done about it. */
const CAUSE = /^(Terminated|Restart Signaled|Template)$|Fail/;

function taskCauseOf(
  { failedTasks }: ShownAllocation,
  events: readonly JobEvent[],
): Cause | undefined {
  const own = events.filter(({ task }) => failedTasks.includes(task));
  const event =
    own.findLast(({ type }) => CAUSE.test(type) && type !== "Sibling Task Failed") ??
    own.at(-1) ??
    events.findLast(({ type }) => type === "Alloc Unhealthy");
  if (!event) return undefined;
  return { at: event.at, why: oneLine(`Task ${event.task}: ${event.type}: ${event.message}`, 500) };
}

/** A check without a time of its own fails now. */
function checkCauseOf({ isRunning, checks = [] }: ShownAllocation): Cause | undefined {
  const failing = checks.filter(({ status }) => status === "failure");
  if (!isRunning || !failing[0]) return undefined;
  const texts = failing.map(({ name, output }) => `Check ${name} fails${output && `: ${output}`}`);
  return { at: failing[0].at ?? new Date(), why: texts.join("; ") };
}

async function readLastWords(
  variables: Variables,
  namespace: string,
  allocation: JobAllocation,
): Promise<Pick<Failure, "log" | "stdout">> {
  const [stdout, stderr] = logsOf(namespace, allocation);
  if (!stdout || !stderr) return { log: undefined };
  const answer = await askLogs(variables, (http) =>
    Promise.all([readTail(http, stderr, TAIL_BYTES), readTail(http, stdout, TAIL_BYTES)]),
  );
  if (answer.kind !== "said") {
    const unread = answer.kind === "failed" ? describe(answer.error) : answer.because;
    return { log: { ...stderr, lines: [], unread } };
  }
  const [errors, output] = answer.value;
  if (!errors.unread && errors.lines.length === 0) return { log: output };
  return { log: errors, ...(output.lines.length > 0 && { stdout: output }) };
}
