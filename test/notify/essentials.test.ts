import { expect, it } from "vitest";
import { Notifying } from "../helpers/notifying.ts";

const nodeId = "i-00000000000000001";
const restart = { job: "wiki", group: "g" };
const node = (outcome: string, more = {}) =>
  [
    "Outcome",
    { nodeId, flow: "drain-client", why: "so it was", seen: [], outcome, ...more },
  ] as const;
const run = (id: string, outcome: string, more = {}) =>
  ["Run", { run: id, runbook: "Roll Group", why: "so it was", outcome, ...more }] as const;
const restarted = {
  restarts: [{ ...restart, allocationId: "a", stoppedAt: "2026-01-01T00:00:00.000Z" }],
};
const PATCH = "patch:nomad-clients:2026-01-01T06:00";

it.each([
  ["a drain that harms nothing", [node("drained")], 0],
  ["a drain that restarts a service", [node("drained", restarted)], 1],
  [
    "an instance whose data is left in a snapshot",
    [node("instance-gone", { snapshots: ["snap-1"] })],
    1,
  ],
  ["a launch that Auto Scaling repeats", [node("abandoned")], 0],
  ["launches that keep failing", [node("abandoned"), node("let-in-unproven")], 1],
  [
    "patching that harms nothing",
    [run(PATCH, "started"), node("drained", { run: PATCH }), run(PATCH, "done")],
    0,
  ],
  [
    "patching that restarts a service",
    [
      run(PATCH, "started"),
      node("drained", { run: PATCH, ...restarted }),
      run(PATCH, "done", { restarts: [{ ...restart, nodeId }] }),
    ],
    1,
  ],
  [
    "patching that is blocked",
    [run(PATCH, "started"), node("held-off", { run: PATCH }), run(PATCH, "incomplete")],
    1,
  ],
  [
    "patching that leaves data in a snapshot",
    [node("drained", { run: PATCH, snapshots: ["snap-1"] }), run(PATCH, "done")],
    1,
  ],
  ["the return to a former image", [run("revert:nomad-clients:1", "done")], 0],
  [
    "an operator's roll",
    [run("mine", "started"), node("drained", { run: "mine", ...restarted }), run("mine", "done")],
    2,
  ],
  ["harm during an operator's roll", [node("cut-short", { run: "mine" })], 1],
])("essentials, for %s", async (_, events, messages) => {
  const world = new Notifying();
  for (const [type, detail] of events) world.tell(type, detail);
  await world.clock.advance(120);
  expect(world.titles()).toHaveLength(messages);
  expect(world.queues.queue.bodies()).toEqual([]);
});
