// The events of Docker's driver, which the contract suite has no daemon for.
import { expect, it } from "vitest";
import { outcomeOf } from "../../../core/clients/nomad/task-outcomes.ts";
import { taskPhaseOf } from "../../../core/clients/nomad/task-phase.ts";
import { WithTasks } from "../../../core/clients/nomad/task-states.ts";

const PLACED_AT = Date.parse("2027-01-01T00:00:00Z");
const timeAfter = (seconds: number) => new Date(PLACED_AT + 1_000 * seconds).toISOString();

const PULL = { Type: "Driver", DisplayMessage: "Downloading image" };
const PROGRESS = { Type: "Driver", DisplayMessage: "Docker image pull progress: Pulled 1/5" };
const PULL_TIMED_OUT = [
  { Type: "Driver Failure", DisplayMessage: "Failed to pull `shop`: context deadline exceeded" },
  { Type: "Restarting", Details: { restart_reason: "Restart within policy" } },
];
const STARTED = { Type: "Started" };
const CRASH = [{ Type: "Terminated", Details: { exit_code: "1" } }, PULL_TIMED_OUT[1]];

function task(events: object[], startedAfter?: number) {
  return {
    State: startedAfter === undefined ? "pending" : "running",
    StartedAt: startedAfter === undefined ? null : timeAfter(startedAfter),
    Restarts: events.filter(({ Type }) => Type === "Restarting").length,
    Events: events.map((each) => ({ ...each, Time: PLACED_AT * 1e6 })),
  };
}

/** Nomad has marked it unhealthy after five minutes. */
function allocation(...tasks: ReturnType<typeof task>[]) {
  const id = "11111111-1111-4111-8111-111111111111";
  return WithTasks.parse({
    ...{ ID: id, NodeID: id, Name: "shop.g[0]", Namespace: "default", JobID: "shop" },
    ...{ TaskGroup: "g", JobType: "service", JobVersion: 0, DesiredStatus: "run" },
    ...{ CreateTime: PLACED_AT * 1e6, ModifyTime: PLACED_AT * 1e6 },
    ClientStatus: tasks.some(({ StartedAt }) => StartedAt) ? "running" : "pending",
    DeploymentStatus: { Healthy: false, Timestamp: timeAfter(300) },
    TaskStates: { ...tasks },
  });
}

it.each([
  ["a pull", [task([PULL, PROGRESS])], "downloading"],
  ["a pull that has timed out", [task([PULL, ...PULL_TIMED_OUT])], "downloading"],
  ["a pull beside a running sidecar", [task([STARTED], 2), task([PULL])], "downloading"],
  ["a missing secret", [task([{ Type: "Template" }])], undefined],
  ["a missing secret beside a late sidecar", [task([STARTED], 90), task([{ Type: "Template" }])]],
  ["a prompt start", [task([PULL, STARTED], 20)], undefined],
  ["a late start", [task([PULL, STARTED], 90)], "started"],
  ["a start after a second pull", [task([PULL, ...PULL_TIMED_OUT, PULL, STARTED], 400)], "started"],
  ["a restart after a crash", [task([PULL, STARTED, ...CRASH, STARTED], 400)], undefined],
])("%s: is it a slow start?", (_, tasks, slowStart?) => {
  expect(outcomeOf(allocation(...tasks)).slowStart).toBe(slowStart);
});

it.each([
  ["long before the verdict", task([PULL, STARTED], 200), "recovered"],
  ["too late for its minimum healthy time", task([PULL, STARTED], 295), "started-late"],
  ["after a second pull", task([PULL, ...PULL_TIMED_OUT, PULL, STARTED], 400), "started-late"],
  ["again after a crash", task([PULL, STARTED, ...CRASH, STARTED], 400), "recovered"],
])("the phase of a task that has started %s", (_, started, phase) => {
  expect(taskPhaseOf(allocation(started))).toBe(phase);
});
