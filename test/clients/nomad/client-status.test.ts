import { expect, it } from "vitest";
import { clientStatusOf } from "../../../core/clients/nomad/allocations.ts";

const STARTED = { TaskStates: { t: { StartedAt: new Date() } } };
const UNSTARTED = { TaskStates: { t: { StartedAt: undefined } } };
/** The list of a large node's allocations has no task states. */
const judged = (Healthy) => ({ TaskStates: null, DeploymentStatus: { Healthy } });

it.each([
  ["stop", "a task that has started", STARTED, "running"],
  ["stop", "a task that has never started", UNSTARTED, "pending"],
  ["stop", "only a healthy verdict", judged(true), "running"],
  ["stop", "only an unhealthy verdict", judged(false), "pending"],
  ["run", "a task that awaits its restart", STARTED, "pending"],
])("a pending allocation that is to %s, with %s", (DesiredStatus, _, body, status) => {
  expect(clientStatusOf({ ClientStatus: "pending", DesiredStatus, ...body })).toBe(status);
});
