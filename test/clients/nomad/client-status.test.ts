import { expect, it } from "vitest";
import { clientStatusOf } from "../../../core/clients/nomad/allocations.ts";

const STARTED = { TaskStates: { t: { State: "pending", StartedAt: new Date() } } };
const UNSTARTED = { TaskStates: { t: { State: "pending" } } };
const AFTER_PRESTART = {
  TaskStates: { ...UNSTARTED.TaskStates, prestart: { State: "dead", StartedAt: new Date() } },
};
/** The list of a large node's allocations has no task states. */
const judged = (Healthy) => ({ TaskStates: null, DeploymentStatus: { Healthy } });

it.each([
  ["stop", "a task that has started", STARTED, "running"],
  ["stop", "a task that has never started", UNSTARTED, "pending"],
  ["stop", "a start that hangs after a prestart task", AFTER_PRESTART, "pending"],
  ["stop", "only a healthy verdict", judged(true), "running"],
  ["stop", "only an unhealthy verdict", judged(false), "pending"],
  ["run", "a task that awaits its restart", STARTED, "pending"],
])("a pending allocation that is to %s, with %s", (DesiredStatus, _, body, status) => {
  expect(clientStatusOf({ ClientStatus: "pending", DesiredStatus, ...body })).toBe(status);
});
