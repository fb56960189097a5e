import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { Crashes } from "../helpers/crash.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { capacityOf, Scaling, type ScalingOptions } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";
import { API, readingApi } from "../helpers/templates.ts";

const ZONES = ["eu-central-1a", "eu-central-1b"];
const policies = { disruption: { rebalance: true } };

const nodesIn = (world: Scaling) => [...world.cluster.nomad.state.nodes.values()];
const cordoned = (world: Scaling) => nodesIn(world).filter(({ eligible }) => !eligible);
const moves = (world: Scaling) => world.decisions("did").filter((text) => text.startsWith("moved"));
const membersOf = (world: Scaling, job: string) =>
  world
    .staying()
    .filter(({ instanceId }) => world.running(instanceId).some((each) => each.job.id === job));
const zonesOf = (world: Scaling, job: string) =>
  new Set(membersOf(world, job).map(({ zone }) => zone)).size;

/** Runs jobs while only these members are eligible. */
async function crowd(
  world: Scaling,
  jobs: object[],
  isOpen = ({ zone }, _index) => zone === ZONES[0],
) {
  const { nomad } = await (await world.ports.scaler()).ports.servers();
  const closed = world.staying().filter((each, index) => !isOpen(each, index));
  const set = (eligible: boolean) =>
    Promise.all(
      closed.map(({ instanceId }) => nomad.setEligibility(world.node(instanceId).id, eligible)),
    );
  await set(false);
  for (const job of jobs) world.run({ id: "web", count: 2, memoryMb: 1_000, check: true, ...job });
  await world.clock.advance(50);
  await set(true);
}

async function crowded(jobs: object[] = [{}], options: ScalingOptions = {}) {
  const world = new Scaling({
    instances: 4,
    capacity: false,
    policies,
    group: { zones: ZONES },
    ...options,
  });
  await crowd(world, jobs);
  expect(zonesOf(world, "web")).toBe(1);
  return world;
}

const ZONE = `\${attr.platform.aws.placement.availability-zone}`;
const affinity = (RTarget, Weight) => ({
  preferences: { Affinities: [{ LTarget: ZONE, Operand: "=", RTarget, Weight }] },
});
const spread = (Percent) => ({
  preferences: {
    Spreads: [{ Attribute: ZONE, Weight: 50, SpreadTarget: [{ Value: ZONES[0], Percent }] }],
  },
});

function outdateOtherZone(world: Scaling) {
  for (const member of world.staying()) if (member.zone === ZONES[1]) member.templateVersion = 0;
}

it("spreads services over the zones, one at a time and without a new version", async () => {
  const world = await crowded([{}, { id: "api" }]);
  const { nomad } = world.cluster;
  let fewest = 4;
  nomad.onChange(() => {
    fewest = Math.min(fewest, nomad.serving("web").length + nomad.serving("api").length);
  });
  await world.clock.advance(300);
  expect([zonesOf(world, "web"), zonesOf(world, "api"), fewest]).toEqual([2, 2, 3]);
  expect([...nomad.state.jobs.values()].map(({ version }) => version)).toEqual([0, 0]);
  expect([moves(world).length, cordoned(world)]).toEqual([2, []]);
});

it("spreads a service over the nodes of a single zone, but only once a day", async () => {
  const world = new Scaling({ instances: 2, capacity: false, policies });
  for (const nodes of [2, 1]) {
    world.cluster.nomad.purgeJob("default/web");
    await crowd(world, [{}], (_member, index) => index === 0);
    await world.clock.advance(300);
    expect(membersOf(world, "web")).toHaveLength(nodes);
  }
  await world.clock.advance(86_400);
  expect(membersOf(world, "web")).toHaveLength(2);
});

it.each([
  ["restart", 1],
  ["signal", 2],
])(
  "with change_mode = %s in another job's template, a service ends in %i zones",
  async (mode, zones) => {
    const world = await crowded([{ id: "web", templates: readingApi(mode) }, API]);
    await world.clock.advance(400);
    expect([zonesOf(world, "api"), zonesOf(world, "web")]).toEqual([zones, 2]);
  },
);

it.each([
  ["the setting is missing", {}, { policies: {} }, () => {}],
  ["no list of services is stored", {}, { storesServices: false }, () => {}],
  ["the mode is observe", {}, { config: { mode: "observe" } }, () => {}],
  ["it has a sticky disk", { disk: { sticky: true } }, {}, () => {}],
  ["it has an affinity for its zone", affinity(ZONES[0], 100), {}, () => {}],
  ["it avoids the other zone", affinity(ZONES[1], -50), {}, () => {}],
  ["its spread wants all replicas there", spread(100), {}, () => {}],
  ["it forbids migrations", { migrate: { maxParallel: 0 } }, {}, () => {}],
  [
    "a replica fails its check",
    {},
    {},
    ({ cluster: { nomad } }) => nomad.setFailing(nomad.serving("web")[1]),
  ],
  [
    "the other zone is full",
    {},
    {},
    (world) => world.run({ id: "big", count: 2, memoryMb: 7_500 }),
  ],
  ["the other zone is outdated", {}, {}, outdateOtherZone],
  [
    "its pool is rolled",
    {},
    { config: { runbooks: { principals: ["arn:aws:iam::111111111111:root"] } } },
    (world) => {
      startRunbooks(world);
      outdateOtherZone(world);
      ask(world, "Roll Group", { group: GROUP, settle: "20m" });
    },
  ],
])("leaves a service alone if %s", async (_why, job, options, happen) => {
  const world = await crowded([job], options);
  happen(world);
  await world.clock.advance(300);
  // A roll keeps the node that it has drained.
  const undrained = cordoned(world).filter(({ lastDrain }) => !lastDrain);
  expect([zonesOf(world, "web"), moves(world), undrained]).toEqual([1, [], []]);
});

it.each([
  ["an affinity for the other zone", affinity(ZONES[1], 100)],
  ["a spread target of half", spread(50)],
])("moves a replica of a service with %s", async (_, job) => {
  const world = await crowded([job]);
  await world.clock.advance(300);
  expect(zonesOf(world, "web")).toBe(2);
});

it("a deployment that arrives during a move finds a healthy replica", async () => {
  const web = { id: "web", count: 2, memoryMb: 1_000, check: true, warmUpSeconds: 15 };
  // The first node that the pass lists must not have the first replica.
  const world = await crowded([web]);
  const { nomad } = world.cluster;
  const [first, second] = nomad.serving("web");
  [first.number, second.number] = [second.number, first.number];
  await world.until(() => moves(world).length === 1, 120);
  await world.clock.advance(3);
  let fewest = 2;
  nomad.onChange(() => {
    fewest = Math.min(fewest, nomad.serving("web").length);
  });
  world.run({ ...web, image: "2" });
  await world.clock.advance(180);
  expect([fewest, nomad.serving("web").map(({ job }) => job.image)]).toEqual([1, ["2", "2"]]);
});

it("keeps its cordon while a system job's update that has come meanwhile is failing", async () => {
  const router = { id: "router", type: "system", check: true, memoryMb: 100, cpu: 10 };
  const world = await crowded([{}], { instances: 8 });
  const { nomad } = world.cluster;
  world.run(router);
  await world.until(() => cordoned(world).length === 4, 120);
  world.run({ ...router, image: "broken", fault: "setup" });
  await world.clock.advance(900);
  expect([nomad.serving("router").length, cordoned(world).length]).toEqual([2, 4]);
  world.run({ ...router, image: "corrected" });
  await world.clock.advance(600);
  expect([nomad.serving("router").length, cordoned(world)]).toEqual([8, []]);
});

it("keeps the last replica of an ingress in a pool that may shrink to zero", async () => {
  const world = new Scaling({ instances: 2, group: { minSize: 0 } });
  world.run({ id: "haproxy", type: "system", staticPort: 443, memoryMb: 100 });
  await world.clock.advance(3_600);
  expect(world.size()).toBe(1);
  expect(world.decisions().join()).toContain("the last replica of ingress haproxy");
});

it.each(["is refused", "kills the function"])("uncordons the nodes if the stop %s", async (how) => {
  const crashes = new Crashes();
  let seen = 0;
  const stopAllocation = async () => {
    seen = cordoned(world).length;
    if (how === "is refused") throw new PortError("nomad", "denied", "Permission denied");
    crashes.dieIn(1);
    return crashes.around(async () => {});
  };
  const world = await crowded([{}], {
    invoke: crashes.invoke,
    scalePorts: (ports) => ({
      ...ports,
      servers: async () => {
        const servers = await ports.servers();
        return seen ? servers : { ...servers, nomad: { ...servers.nomad, stopAllocation } };
      },
    }),
  });
  await world.clock.advance(200);
  expect([seen, cordoned(world)]).toEqual([2, []]);
});

it("does not uncordon a node that begins to leave during the move", async () => {
  const world = await crowded([{}, { id: "slow", type: "batch", count: 2, runSeconds: 600 }]);
  await world.until(() => cordoned(world).length === 2, 60);
  const { instanceId } = world.staying().find(({ zone }) => zone === ZONES[0]);
  world.cluster.aws.autoScaling.terminateInstance(instanceId, true);
  await world.clock.advance(10);
  expect(cordoned(world)).toEqual([world.node(instanceId)]);
  await world.clock.advance(1_200);
  expect([cordoned(world), capacityOf(world).rebalancing.cordon]).toEqual([[], undefined]);
});

it("leaves the cordon of an operator who comes between the plan and the move", async () => {
  const world = await crowded();
  await world.until(() => capacityOf(world).rebalancing?.cordon !== undefined, 60);
  const { nomad } = await (await world.ports.scaler()).ports.servers();
  const node = world.node(membersOf(world, "web")[0].instanceId);
  await nomad.setEligibility(node.id, false);
  await world.clock.advance(120);
  expect([cordoned(world), moves(world)]).toEqual([[node], []]);
});

it("spare: zone does not keep empty nodes in a pool with one zone", async () => {
  const world = new Scaling({ instances: 2, capacity: { spare: "zone" } });
  world.run({ id: "web", count: 1 });
  await world.clock.advance(900);
  expect(world.size()).toBe(1);
});

it("keeps the spread while the pool shrinks", async () => {
  const world = await crowded([{}], { capacity: {} });
  await world.clock.advance(3_600);
  expect([world.size(), zonesOf(world, "web"), moves(world).length]).toEqual([2, 2, 1]);
});

it.each([
  ["50%", 3, 4],
  ["zone", 3, 3],
  ["zone", 2, 4],
  ["zone", 1, 2],
])(
  "a full pool of two with spare: %s in %i zones settles at %i nodes",
  async (spare, count, size) => {
    const zones = [...ZONES, "eu-central-1c"].slice(0, count);
    const world = new Scaling({ instances: 2, capacity: { spare }, group: { zones } });
    world.run({ id: "web", count: 8 });
    await world.clock.advance(3_600);
    expect([world.size(GROUP), world.launched]).toEqual([size, size]);
  },
);
