// A system job's new version never becomes healthy, and Nomad takes it to two nodes before its deployment fails.
// It stays on those, whatever Drover does by itself.
// Nomad evaluates a node's system jobs when the node becomes eligible again, and each evaluation updates one more node.
import { globSync, readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { outsideGate } from "../helpers/gate.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const RUNBOOKS = { principals: ["arn:aws:iam::111111111111:root"] };
const ZONES = ["eu-central-1a", "eu-central-1b"];
const ROUTER = {
  namespace: "platform",
  id: "traefik",
  type: "system",
  check: true,
  memoryMb: 100,
} as const;
const BROKEN = { ...ROUTER, image: "traefik:broken", neverHealthy: true } as const;

function onGoodVersion(world: Scaling | Runbooks): number {
  return world.instances
    .flatMap((id) => world.running(id))
    .filter(({ job }) => job.id === ROUTER.id && job.image !== BROKEN.image).length;
}

outsideGate(() => {
  it.each([false, true])(
    "with rebalance: %s, four of six nodes keep the good version",
    async (rebalance) => {
      const world = new Scaling({
        instances: 6,
        capacity: false,
        policies: { disruption: { rebalance } },
        group: { zones: ZONES },
      });
      const { nomad } = await (await world.ports.scaler()).ports.servers();
      const inB = world.staying().filter(({ zone }) => zone === ZONES[1]);
      const open = (isOpen: boolean) =>
        Promise.all(
          inB.map(({ instanceId }) => nomad.setEligibility(world.node(instanceId).id, isOpen)),
        );
      world.run(ROUTER);
      await world.clock.advance(60);
      // Both replicas land in one zone, as they often do. They need two minutes to become healthy.
      await open(false);
      world.run({ id: "pair", count: 2, check: true, warmUpSeconds: 120 });
      await world.clock.advance(10);
      await open(true);
      await world.clock.advance(10);
      world.run(BROKEN);
      await world.clock.advance(30);
      expect(onGoodVersion(world)).toBe(5);

      await world.clock.advance(600);
      expect(onGoodVersion(world)).toBe(4);
    },
  );

  it("a roll that replaces nothing leaves the good version where it runs", async () => {
    const world = await Runbooks.atWork(
      {
        group: { instances: 5, maxSize: 8, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
        policies: { capacity: { shrink: "never" }, disruption: { singleReplica: "auto" } },
        config: WHOLE_CLUSTER,
      },
      ROUTER,
      { id: "db", count: 5, distinctHosts: true, dockerVolumes: ["/srv/db:/data"] },
    );
    world.cluster.nomad.registerJob(BROKEN);
    await world.clock.advance(600);
    expect(onGoodVersion(world)).toBe(3);

    world.cluster.releaseImage(GROUP, {});
    await world.runToEnd("Roll Group", { group: GROUP });
    expect(onGoodVersion(world)).toBe(3);
  });
});

/** A roll of five nodes that has asked for the drain of this many. */
async function rolling(job, count = 1) {
  const world = await Runbooks.atWork(
    {
      group: { instances: 5, maxSize: 8, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: { capacity: { shrink: "never" } },
      config: WHOLE_CLUSTER,
    },
    job,
    { id: "web", count: 5, check: true, warmUpSeconds: 40 },
  );
  world.cluster.releaseImage(GROUP, {});
  const id = world.ask("Roll Group", { group: GROUP, settle: "3m" });
  await world.until(
    () => world.run(id)?.nodes?.length === count && world.run(id).cordon?.isSet,
    1_800,
  );
  const cordoned = () => world.instances.slice(count).filter((each) => !world.node(each).eligible);
  return { world, id, cordoned, nomad: world.cluster.nomad };
}

outsideGate(() => {
  it("the nodes on which an update has stopped a job get it back within seconds", async () => {
    const { world, id, nomad, cordoned } = await rolling(ROUTER);
    await world.clock.advance(4);
    nomad.registerJob({ ...ROUTER, image: "traefik:new" });
    await world.clock.advance(4);
    expect(cordoned()).toEqual([]);
    expect(await world.ended(id, 7_200)).toMatchObject({ outcome: "done" });
  });

  it.each([
    ["an ingress", ROUTER, 0],
    ["another system job", { id: "exporter", type: "system", staticPort: 9100 }, 3],
  ])(
    "between its moves, a pool with %s keeps its cordon only if an update is harmless",
    async (_, job, count) => {
      const { world, id, cordoned } = await rolling(job, 2);
      await world.until(() => world.run(id).nodes[1].phase === "empty");
      await world.clock.advance(10);
      expect(cordoned()).toHaveLength(count);
    },
  );
});

it("a roll waits for an update in progress, and stops for one that has failed", async () => {
  const { world, id, nomad } = await rolling(ROUTER);
  await world.until(() => !world.run(id).cordon);
  nomad.registerJob(BROKEN);
  expect(await world.ended(id)).toMatchObject({
    outcome: "stopped",
    why: expect.stringContaining("system job platform/traefik has failed"),
  });
  expect(world.said(id).join()).toContain("waits: system job platform/traefik is being updated");
  expect(world.run(id).nodes).toHaveLength(1);
});

/** Empty Group has cordoned three nodes beside five others when an update arrives that fails at once. */
async function heldByUpdate(config = {}) {
  const groups = [{ name: GROUP }, { name: "apps" }];
  const web = { id: "web", count: 3, check: true, warmUpSeconds: 40 };
  const world = await Runbooks.atWork(
    { group: { instances: 3, minSize: 0 }, config: { groups, ...config } },
    ROUTER,
    web,
  );
  const { nomad } = world.cluster;
  world.cluster.addGroup({ name: "apps", instances: 5, hooks: [] });
  await world.clock.advance(60);
  const id = world.ask("Empty Group", { group: GROUP });
  await world.until(() => world.run(id)?.nodes?.[0]?.phase === "moving", 60);
  nomad.registerJob({ ...ROUTER, image: "traefik:broken", fault: "setup" });
  await world.clock.advance(1_800);
  const serving = () => nomad.serving(ROUTER.id, ROUTER.namespace).length;
  const cordoned = () => world.instances.slice(1).filter((each) => !world.node(each).eligible);
  return { world, id, nomad, serving, cordoned };
}

outsideGate(() => {
  it("a run's cordon stays for a failed update until the job is corrected", async () => {
    const { world, id, nomad, serving, cordoned } = await heldByUpdate();
    expect([serving(), cordoned().length]).toEqual([3, 2]);
    expect(world.ports.counted.get(METRICS.heldOff)).toBeGreaterThan(0);
    nomad.registerJob({ ...ROUTER, image: "traefik:corrected" });
    expect(await world.ended(id)).toMatchObject({ outcome: "stopped" });
    expect(cordoned()).toEqual([]);
  });

  it("a held cordon gives way to a service that has no other node, one node at a time", async () => {
    const { world, nomad, cordoned } = await heldByUpdate();
    const onlyNodeId = world.node(cordoned()[1]).id;
    nomad.registerJob({ id: "report", type: "batch", onlyNodeId });
    await world.clock.advance(120);
    expect(cordoned()).toHaveLength(2);
    nomad.registerJob({ id: "shop", onlyNodeId });
    await world.clock.advance(120);
    expect([nomad.serving("shop").length, cordoned().length]).toEqual([1, 1]);
  });

  it("Stop Run ends the wait for a held cordon, with a command that Drover accepts", async () => {
    const { world, id, cordoned } = await heldByUpdate({ runbooks: { ...RUNBOOKS, maxNodes: 1 } });
    world.ask("Stop Run", { run: id });
    const { why } = await world.ended(id, 120);
    const commands = cordoned().map(
      (each) => `drover run release-nodes ${each} --reason "updated"`,
    );
    expect(why).toContain(commands.join(" && "));
  });

  it("a roll that accepts a failed job's downtime sets no cordon that it could not lift", async () => {
    const world = await Runbooks.atWork({ group: { instances: 4, minSize: 0 } }, ROUTER, {
      id: "web",
      count: 4,
    });
    world.cluster.nomad.registerJob(BROKEN);
    await world.clock.advance(600);
    const id = world.ask("Empty Group", { group: GROUP, acceptDowntime: ["platform/traefik"] });
    await world.clock.advance(600);
    expect(world.said(id).join()).toContain("next: ");
    expect(world.said(id).join()).not.toContain("outdated nodes ineligible");
  });

  it("after a day the run ends, and names the command that lifts its cordon", async () => {
    const { world, id, cordoned } = await heldByUpdate();
    const { why } = await world.ended(id, 25 * 3_600);
    expect(why).toContain(`drover run release-nodes ${cordoned().join(" ")} --reason`);
  });

  it("a drain waits for a failed update, unless the request accepts the job's downtime", async () => {
    const world = await Runbooks.atWork({ group: { instances: 4 } }, ROUTER);
    world.cluster.nomad.registerJob(BROKEN);
    await world.clock.advance(600);
    const nodes = [world.instances.at(-1)];
    const id = world.ask("Drain Nodes", { nodes });
    await world.clock.advance(600);
    expect(world.run(id).nodes[0].state).toContain("has failed");
    expect(world.node(nodes[0]).eligible).toBe(true);
    const accepted = { nodes, acceptDowntime: ["platform/traefik"] };
    expect(await world.runToEnd("Drain Nodes", accepted)).toMatchObject({ outcome: "done" });
  });

  it("a drain that is cancelled during an update keeps its cordon until that may go on", async () => {
    const world = await Runbooks.atWork({ group: { instances: 5 } }, ROUTER, {
      id: "api",
      count: 5,
      check: true,
    });
    const { nomad } = world.cluster;
    const last = world.instances.at(-1);
    nomad.registerJob({ id: "report", type: "batch", onlyNodeId: world.node(last).id });
    await world.clock.advance(10);
    world.ask("Replace Nodes", { nodes: [last] });
    await world.until(() => world.node(last).drain, 60);
    nomad.registerJob(BROKEN);
    await world.until(() => !world.node(last).drain, 30 * 3_600);
    await world.clock.advance(600);
    expect([onGoodVersion(world), world.node(last).eligible]).toEqual([2, false]);
    expect((await world.record(last)).progress.slot).toBeUndefined();
    await world.runToEnd("Release Nodes", { nodes: [last] });
    expect(world.node(last).eligible).toBe(true);
  });
});

it("only one module changes the eligibility of nodes", () => {
  const files = globSync("{core,lambdas}/**/*.ts", { cwd: REPOSITORY }).filter((file) =>
    /\.(setEligibility|endDrain)\(/.test(readFileSync(`${REPOSITORY}/${file}`, "utf8")),
  );
  expect(files).toEqual(["core/nodes/cordons.ts"]);
});
