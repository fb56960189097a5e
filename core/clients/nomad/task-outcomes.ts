import type { TaskFailure, TaskOutcome, TaskOutcomes } from "../../cluster/ports/tasks.ts";
import { oneLine } from "../../contracts/util/text.ts";
import { secondsBetween } from "../../contracts/util/time.ts";
import type { ApiHttp } from "../http/api.ts";
import { filtersFor, listAll } from "./lists.ts";
import { summarize, type TaskEvent, timeOf, WithTasks } from "./task-states.ts";

/** Each call costs one filtered list of allocations. That needs `read-job`. */
export function createTaskOutcomes(http: ApiHttp): TaskOutcomes {
  async function list(filters: readonly string[]): Promise<TaskOutcome[]> {
    const pages = filters.map((filter) =>
      listAll(http, "/v1/allocations", { namespace: "*", filter }, WithTasks),
    );
    return (await Promise.all(pages)).flat().map(outcomeOf);
  }
  return {
    outcomesOn: (nodes) => list(filtersFor("NodeID", nodes)),
    outcomesOf: (jobs) =>
      list(
        filtersFor(
          "JobID",
          jobs.map(({ jobId }) => jobId),
          "(/(dispatch|periodic)-.*)?",
        ),
      ),
  };
}

function outcomeOf(body: WithTasks): TaskOutcome {
  const status = summarize(body);
  const { id, namespace, jobId, group, jobType, version, nodeId, createdAt, healthy } = status;
  const events = Object.values(body.TaskStates ?? {})
    .flatMap(({ Events }) => Events ?? [])
    .sort((a, b) => a.Time - b.Time);
  const started = events.findLast(({ Type }) => Type === "Started");
  return {
    ...{ id, namespace, jobId, group, jobType, version, nodeId, createdAt, healthy },
    changedAt: status.changedAt,
    startedAt: started && timeOf(started.Time),
    state: stateOf(body),
    failure: failureOf(status, events),
  };
}

function stateOf({ ClientStatus, DesiredStatus }: WithTasks): TaskOutcome["state"] {
  if (DesiredStatus !== "run") return "ended";
  if (ClientStatus === "complete") return "finished";
  return ClientStatus === "pending" || ClientStatus === "running" ? "live" : "ended";
}

/** What a start needs from outside the node. Nomad's events name the hook or the step that has failed. */
const DEPENDENCY = /pull|docker auth|artifact|vault|consul|template|identity|csi|volume/i;
/** Two exits that are further apart are no crash loop. */
const LOOP_SECONDS = 120;
const MAX_MESSAGE_LENGTH = 200;

function failureOf(
  { exits, healthy, isPending, clientStatus, changedAt }: ReturnType<typeof summarize>,
  events: readonly TaskEvent[],
): TaskFailure | undefined {
  const hasFailed = clientStatus === "failed";
  const [last, before] = exits.map(({ at }) => at).sort((a, b) => b.getTime() - a.getTime());
  const isLooping = isPending && last && before && secondsBetween(before, last) < LOOP_SECONDS;
  if (!hasFailed && healthy !== false && !isLooping) return undefined;
  const cause = events.find(isCause);
  if (!cause) return { kind: hasFailed ? "crash" : "check", at: changedAt, message: "" };
  const message = oneLine(cause.DisplayMessage ?? "", MAX_MESSAGE_LENGTH);
  return { kind: kindOf(cause), at: timeOf(cause.Time), message };
}

const START_FAILURES: Readonly<Record<string, "setup" | "driver">> = {
  "Setup Failure": "setup",
  "Driver Failure": "driver",
};

/** A task that Nomad stops is `Terminated`, too, but the exit comes after `Killing`. */
function isCause(
  { Type, Details }: TaskEvent,
  index: number,
  events: readonly TaskEvent[],
): boolean {
  if (Type === "Terminated")
    return events[index - 1]?.Type !== "Killing" && Details?.exit_code !== "0";
  return (
    Type in START_FAILURES || Type === "Task hook failed" || Type === "Failed Artifact Download"
  );
}

function kindOf({ Type, DisplayMessage = "" }: TaskEvent): TaskFailure["kind"] {
  if (Type === "Terminated") return "crash";
  return (!DEPENDENCY.test(DisplayMessage) && START_FAILURES[Type]) || "dependency";
}
