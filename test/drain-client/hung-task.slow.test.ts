// Docker does not report the end of a container whose log it can't flush. The allocation stays `running`, Nomad's drain
// does not end, and the replacement does not start.
import { describe, expect, it } from "vitest";
import { createAllocations } from "../../core/clients/nomad/allocations.ts";
import { isHung } from "../../lambdas/drain-client/empty.ts";
import { Services } from "../helpers/services.ts";

const NAMED = "a task was still running long after its kill timeout: web";
const WEB = { id: "web", count: 1, check: true };

async function withHangingTask(job = {}) {
  const world = await Services.packed({
    ...WEB,
    meta: { drover_single_replica: "restart" },
    ...job,
  });
  await world.startWork({ id: "ingress", type: "system" });
  const ingress = world.running().find((each) => each.job.id === "ingress");
  world.nomad.hangStop(world.nomad.serving("web")[0]);
  return { world, ingress };
}

describe("a task that does not stop", () => {
  it.each([
    ["a replacement", (world) => world.askFor("Replace")],
    ["a scale-in", (world) => world.scaleIn()],
    ["a retirement", (world) => world.retireIn(3_600)],
  ])("holds %s up for some minutes, and is named", async (_, begin) => {
    const { world, ingress } = await withHangingTask();
    begin(world);
    await world.clock.advance(200);
    expect([world.letGoAt(), ingress.clientStatus]).toEqual([undefined, "running"]);
    await world.clock.advance(100);
    expect(world.letGoAt()).toBeDefined();
    expect(ingress.clientStatus).toBe("complete");
    await world.finished();
    expect((await world.record()).finished.why).toContain(NAMED);
    // The last release knows this kind.
    expect((await world.record()).progress.harm).toMatchObject([{ kind: "unhealthy" }]);
    await world.clock.advance(60);
    expect(world.nomad.serving("web")).toHaveLength(1);
  });

  it("does not keep the node of a job that was stopped before", async () => {
    const { world } = await withHangingTask();
    world.nomad.stopJob("web");
    await world.clock.advance(600);
    world.askFor("Replace");
    await world.clock.advance(60);
    expect(world.letGoAt()).toBeDefined();
  });

  it.each([
    ["its disk has yet to migrate", { disk: { migrate: true } }, 0],
    ["another replica waits for its turn", { count: 2 }, 1],
  ])("keeps its node while %s, and is named", async (_, job, serving) => {
    const { world } = await withHangingTask(job);
    world.askFor("Replace");
    await world.finished();
    expect(world.letGoAt()).toBeUndefined();
    expect((await world.record()).finished.why).toContain(NAMED);
    expect(world.nomad.serving("web").length).toBeGreaterThanOrEqual(serving);
  });
});

it.each([
  ["a default task", {}, {}, "ready", true],
  ["a task that Nomad has not marked to stop", { DesiredStatus: "run" }, {}, "ready", false],
  ["a task that has stopped", { ClientStatus: "complete" }, {}, "ready", false],
  ["a task with a long kill timeout", {}, { KillTimeout: 500e9 }, "ready", false],
  ["a poststop task", {}, { Lifecycle: { Hook: "poststop" } }, "ready", false],
  ["a group that its job no longer has", { TaskGroup: "removed" }, {}, "ready", false],
  ["a task on a disconnected node", {}, {}, "disconnected", false],
])("%s, ten minutes after its last change", async (_, fields, task, status, expected) => {
  const body = {
    ...{ ID: "a", Name: "web.g[0]", Namespace: "default", JobID: "web", TaskGroup: "g" },
    ...{ ClientStatus: "running", DesiredStatus: "stop", ModifyTime: 0, ...fields },
    Job: { Type: "service", TaskGroups: [{ Name: "g", Tasks: [{ Name: "t", ...task }] }] },
  };
  const http = { read: async (_request, schema) => ({ value: schema.parse([body]) }) };
  const [allocation] = await createAllocations(http)("node");
  const pass = { node: { status }, policy: { maxKillTimeoutSeconds: 30 }, now: new Date(600_000) };
  expect(isHung(pass, allocation)).toBe(expected);
});
