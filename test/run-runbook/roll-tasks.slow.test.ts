import { describe, expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { wrap } from "../helpers/crash.ts";
import {
  LAUNCH_HOOK,
  startSettledSweeping,
  TERMINATE_HOOK,
  WHOLE_CLUSTER,
} from "../helpers/launches.ts";
import { NEW, OLD, Patched } from "../helpers/patching.ts";
import { ask, Runbooks, startRunbooks } from "../helpers/runbooks.ts";
import { NODE, poolFromInit, Scaling, startScaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const WEB = { id: "web", count: 3, check: true };
const INGRESS = { id: "ingress", type: "system", check: true };
const OWNED = { capacity: { shrink: "never" } };

function pool(policies, ...jobs) {
  return Runbooks.atWork(
    {
      group: { instances: 3, maxSize: 6, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: { ...policies, disruption: { singleReplica: "auto" } },
      config: WHOLE_CLUSTER,
    },
    ...jobs,
  );
}

function roll(world, fault, more = {}) {
  world.cluster.releaseImage(GROUP, fault ? { failure: { kind: "tasks-fail", ...fault } } : {});
  return world.ask("Roll Group", { group: GROUP, ...more });
}

const oldNodesLeft = (world) => world.instances.filter((id) => !world.letGoAt(id)).length;

describe("a system job", () => {
  it.each([
    ["platform", "traefik", "check", "platform/traefik has not become healthy"],
    ["default", "ingress", "check", "ingress has not become healthy"],
    ["default", "ingress", "crash", "ingress has crashed"],
    ["default", "ingress", "pull", "ingress could not be started"],
  ])("%s/%s that fails on new nodes by %s stops the roll", async (namespace, id, how, why) => {
    const world = await pool(OWNED, { ...INGRESS, namespace, id }, WEB);
    const finished = await world.ended(roll(world, { how, jobs: [id] }));
    expect(finished).toMatchObject({ outcome: "stopped", why: expect.stringContaining(why) });
    expect(world.cluster.nomad.serving(id, namespace)).toHaveLength(3);
    expect(oldNodesLeft(world)).toBe(3);
  });

  it("that fails on new nodes costs one node where the group can't grow", async () => {
    const world = await pool({}, INGRESS, WEB);
    world.autoscale();
    const finished = await world.ended(roll(world, { how: "check", jobs: ["ingress"] }));
    expect([finished?.outcome, oldNodesLeft(world)]).toEqual(["stopped", 2]);
  });

  it.each([
    [["other"], "stopped", 3],
    [["ingress"], "done", 0],
  ])("that fits on no new node, with acceptDowntime %s", async (acceptDowntime, outcome, left) => {
    const world = await pool(OWNED, { ...INGRESS, cpu: 1_500 });
    world.cluster.releaseImage(GROUP, { resources: { cpu: 1_000, memoryMb: 8_000 } });
    const finished = await world.runToEnd("Roll Group", { group: GROUP, acceptDowntime });
    expect([finished?.outcome, oldNodesLeft(world)], finished?.why).toEqual([outcome, left]);
  });

  it("that fails on the old nodes, too, holds no roll up", async () => {
    const world = await pool(OWNED, { ...INGRESS, fault: "crash" }, WEB);
    expect((await world.ended(roll(world)))?.outcome).toBe("done");
  });
});

it("a service returns from a new node that the roll has not launched", async () => {
  const world = await Runbooks.atWork(
    {
      group: { instances: 1, maxSize: 6, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: { disruption: { singleReplica: "auto" } },
      config: WHOLE_CLUSTER,
    },
    { id: "wiki", check: true },
  );
  world.cluster.releaseImage(GROUP, {
    failure: { kind: "tasks-fail", how: "check", sparesProbe: true },
  });
  world.cluster.aws.autoScaling.setDesiredCapacity(GROUP, 2);
  await world.clock.advance(300);
  const finished = await world.runToEnd("Roll Group", { group: GROUP });
  expect(finished?.why).toContain("wiki has not become healthy, but it works on the old nodes");
  await world.clock.advance(60);
  expect([world.hostsOf("wiki"), world.cluster.nomad.serving("wiki").length]).toEqual([
    [world.first],
    1,
  ]);
});

describe("services", () => {
  const counts = { web: 3, api: 2, wiki: 1, blog: 1, mail: 1 };

  it.each(["crash", "setup", "check"])(
    "return to the old nodes after a %s failure",
    async (how) => {
      const world = new Scaling({
        instances: 3,
        ...poolFromInit(12),

        aws: { binPacking: true },
      });
      const { clock, cluster } = world;
      startRunbooks(world);
      for (const [id, count] of Object.entries(counts))
        world.run({ id, count, check: true, warmUpSeconds: 20 });
      await startSettledSweeping(world);

      cluster.releaseImage(GROUP, {
        resources: NODE,
        failure: { kind: "tasks-fail", how, sparesProbe: true },
      });
      ask(world, "Roll Group", { group: GROUP, id: "new-image" });
      const minutesDown = new Map();
      for (let minute = 0; minute < 50; minute++) {
        await clock.advance(60);
        for (const id of Object.keys(counts))
          if (cluster.nomad.serving(id).length === 0)
            minutesDown.set(id, (minutesDown.get(id) ?? 0) + 1);
      }

      // Nomad calls a replica with a failing check unhealthy only after its healthy_deadline of five minutes.
      const limit = how === "check" ? 10 : 5;
      expect([...minutesDown].filter(([, minutes]) => minutes > limit)).toEqual([]);
      expect(Object.keys(counts).map((id) => cluster.nomad.serving(id).length)).toEqual(
        Object.values(counts),
      );
      const left = world.members().filter((id) => world.instances.includes(id));
      expect(left.length).toBeGreaterThanOrEqual(2);
    },
  );

  it("return although the size was never raised, and only one job fails", async () => {
    const world = await pool({}, { ...WEB, count: 6 });
    const id = roll(world, { how: "check", jobs: ["web"] });
    expect((await world.ended(id))?.outcome).toBe("stopped");
    await world.clock.advance(300);
    expect(world.said(id).join("\n")).toContain("so that its services return to old nodes");
    expect(world.cluster.nomad.serving("web")).toHaveLength(6);
  });

  it("that can't leave a new node are named in the outcome", async () => {
    const world = await pool({}, { ...WEB, count: 6 });
    const id = roll(world, { how: "check", jobs: ["web"] });
    await world.until(() => world.run(id)?.stopped !== undefined, 3_600);
    const { failedInstance } = world.run(id).stopped;
    world.cluster.aws.autoScaling
      .group(GROUP)
      .members.get(failedInstance).protectedFromScaleIn = true;
    expect((await world.ended(id))?.why).toContain(`services may still fail on ${failedInstance}`);
  });

  it("do not stop a roll with a version that fails everywhere", async () => {
    const world = await pool(OWNED, WEB);
    const id = roll(world);
    world.cluster.nomad.registerJob({ id: "broken", count: 3, fault: "crash" });
    await world.clock.advance(3_600);
    expect(world.run(id)?.stopped?.failedInstance).toBeUndefined();
    expect(world.said(id).join("\n")).toContain("is new in the group");
  });
});

describe("a service that has started well on the new image", () => {
  /** A roll in which the first moved replica has served for 200 s. */
  async function rolling() {
    const world = await pool(OWNED, WEB);
    startScaling(world, { storesServices: true });
    await startSettledSweeping(world);
    const id = roll(world);
    const { nomad } = world.cluster;
    const findMoved = () =>
      nomad.serving("web").find((each) => each.health && !world.instances.includes(each.nodeName));
    await world.until(findMoved);
    await world.clock.advance(200);
    return { world, nomad, id, moved: findMoved() };
  }

  it("stops the roll when it fails its checks later, and leaves the node", async () => {
    const { world, nomad, id, moved } = await rolling();
    nomad.setFailing(moved);
    expect((await world.ended(id))?.why).toContain("web fails its health checks, but it works");
    await world.clock.advance(60);
    expect([oldNodesLeft(world), nomad.serving("web").length]).toEqual([3, 3]);
  });

  it("rejects no image if all its replicas fail their checks, as without their database", async () => {
    const { world, nomad, id } = await rolling();
    nomad.setJobFault("web", { how: "check", hitsRunning: true });
    await world.clock.advance(400);
    nomad.setJobFault("web", undefined);
    expect((await world.ended(id))?.outcome).toBe("done");
  });

  it("rejects no image if a replica passes its checks again", async () => {
    const { world, nomad, id, moved } = await rolling();
    nomad.setFailing(moved);
    await world.until(
      async () => (await world.record(moved.nodeName)).progress.heal?.failingChecks,
    );
    await world.clock.advance(30);
    nomad.setFailing(moved, false);
    expect((await world.ended(id))?.outcome).toBe("done");
  });

  it("rejects no image if it crashes now and then on all nodes", async () => {
    const world = await pool(OWNED, { ...WEB, crash: { afterSeconds: 400 } });
    await world.clock.advance(500);
    expect((await world.ended(roll(world)))?.outcome).toBe("done");
  });
});

it("a roll stops if the jobs of a batch pool fail on its new nodes", async () => {
  const world = await pool(OWNED);
  const submit = (number) =>
    world.cluster.nomad.registerJob({
      id: `report/periodic-${number}`,
      type: "batch",
      count: 2,
      runsSeconds: 40,
    });
  for (let minute = 0; minute < 40; minute++) world.clock.in(minute * 60, () => submit(minute));
  await world.clock.advance(180);
  const finished = await world.ended(roll(world, { how: "crash", jobs: ["report"] }));
  expect(finished).toMatchObject({
    outcome: "stopped",
    why: expect.stringContaining("report has crashed"),
  });
  expect(oldNodesLeft(world)).toBeGreaterThanOrEqual(2);
});

it.each([
  ["denied", "done", "the tasks on the new nodes could not be read"],
  ["unavailable", "incomplete", "no login"],
])("a roll for which Nomad is %s ends as %s", async (kind, outcome, why) => {
  const nomad = () => Promise.reject(new PortError("vault", kind, "no login"));
  const world = await Runbooks.atWork({
    group: { instances: 2, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
    config: WHOLE_CLUSTER,
    runPorts: (ports) => ({ ...ports, nomad }),
  });
  expect(await world.ended(roll(world))).toMatchObject({
    outcome,
    why: expect.stringContaining(why),
  });
});

it.each([
  ["one fallback", false, 1],
  ["another fallback for a node whose allocations can't be read", true, 2],
])("the trial of a pool without services keeps %s", async (_what, timesOut, fallbacks) => {
  const unread = new Set();
  const around = (carryOut, [nodeId] = [], name = "") =>
    name === "allocations" && unread.has(nodeId)
      ? Promise.reject(new PortError("nomad", "unavailable", "timed out"))
      : carryOut();
  const world = await Runbooks.atWork({
    group: { instances: 2, maxSize: 4, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
    config: WHOLE_CLUSTER,
    runPorts: (ports) => ({ ...ports, nomad: async () => wrap(await ports.nomad(), around) }),
  });
  world.cluster.nomad.stopJob("web");
  const id = roll(world);
  await world.until(() => world.run(id)?.nodes?.length > 0);
  const other = world.instances.find((each) => each !== world.run(id).nodes[0].nodeId);
  if (timesOut) unread.add(world.cluster.nodeId(other));
  await world.clock.advance(600);
  expect(world.run(id).nodes.filter(({ isFallback }) => isFallback)).toHaveLength(fallbacks);
});

it("patching rejects an image on which a job fails, and takes it back", async () => {
  const world = new Patched();
  world.nomad.registerJob({ ...INGRESS, check: true });
  world.nomad.onChange(({ kind, node }) => {
    const isNew = kind === "node" && world.aws.ec2.find(node.name)?.imageId === NEW;
    if (isNew) world.nomad.setFault(node.id, { how: "crash" });
  });
  world.publish(NEW);
  const run = await world.ended();
  expect([run.finished?.outcome, run.patch?.verdict]).toEqual(["stopped", "rejected"]);
  expect(run.finished?.why).toContain("ingress has crashed");
  expect(world.launches()).toBe(OLD);
});

it("a corrected roll begins with the node that the failed roll has left", async () => {
  const world = await pool({}, WEB, INGRESS);
  world.autoscale();
  await world.ended(roll(world, { how: "check", jobs: ["ingress"] }));
  const [leftOver] = world.cluster.aws.autoScaling
    .group(GROUP)
    .members.keys()
    .filter((id) => !world.instances.includes(id));
  const id = roll(world);
  await world.until(() => world.run(id)?.nodes?.length > 0);
  expect(world.run(id).nodes[0].nodeId).toBe(leftOver);
});
