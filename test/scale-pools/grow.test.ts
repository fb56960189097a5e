import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { Crash } from "../helpers/crash.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "../helpers/launches.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const ZONE = "attr.platform.aws.placement.availability-zone";

it("a pool at zero grows for a batch job, finishes it and returns to zero", async () => {
  const world = new Scaling();
  world.run({ id: "report", type: "batch", count: 10, runsSeconds: 400 });
  await world.until(() => world.count("report", "complete") === 10);
  await world.until(() => world.members().length === 0);
  expect(world.decisions("did").slice(0, 2)).toEqual([
    `raised the size of group ${GROUP} from 0 to 1 for job report`,
    `raised the size of group ${GROUP} from 1 to 3 for job report`,
  ]);
  expect(world.launched).toBe(3);
  expect(world.cluster.killed).toEqual([]);

  // It remembers what its nodes were like.
  world.run({ id: "again", type: "batch", count: 10, runsSeconds: 400 });
  await world.clock.advance(11);
  expect(world.size()).toBe(3);
});

it("counts the nodes on their way, and what system jobs take of each", async () => {
  const world = new Scaling({ instances: 1, image: { bootSeconds: 200 } });
  world.run({ id: "agent", type: "system" });
  await world.clock.advance(5);
  world.run({ id: "web", count: 7 });
  await world.clock.advance(60);
  expect(world.size()).toBe(3);
  expect(world.waiting).toMatchObject([
    { jobId: "web", count: 4, reason: "memory exhausted", nodeHelps: "yes" },
  ]);
  world.run({ id: "api", count: 2 });
  await world.until(() => world.count("api") + world.count("web") === 9);
  expect(world.launched).toBe(3);
  await world.clock.advance(60);
  expect(world.waiting).toEqual([]);
});

it.each([
  ["distinct_hosts", { distinctHosts: true }],
  ["a static port", { staticPort: 443 }],
])("adds a node for each allocation with %s", async (_, job) => {
  const world = new Scaling({ instances: 1 });
  world.run({ id: "web", count: 4, ...job });
  await world.clock.advance(11);
  expect(world.size()).toBe(4);
});

it("counts dispatched runs under their parent", async () => {
  const world = new Scaling({ instances: 1 });
  for (let n = 0; n < 12; n++) world.run({ id: `render/dispatch-${n}`, type: "batch" });
  await world.clock.advance(11);
  expect(world.waiting).toMatchObject([{ jobId: "render", count: 8 }]);
  expect(world.size()).toBe(3);
});

it("stays within the maximum, and says so", async () => {
  const world = new Scaling({ instances: 1, group: { maxSize: 2 } });
  world.run({ id: "web", count: 20 });
  await world.clock.advance(300);
  expect(world.size()).toBe(2);
  expect(world.waiting).toMatchObject([
    { count: 12, nodeHelps: "yes", detail: expect.stringContaining("its maximum of 2") },
  ]);
});

it.each([
  ["is larger than a node", { memoryMb: NODE.memoryMb + 1 }, "not enough memory"],
  [
    "has a constraint that no node meets",
    { constraints: [{ attribute: "meta.gpu", operator: "=", value: "yes" }] },
    "meta.gpu",
  ],
  ["needs a volume that no node has", { hostVolume: "data" }, "no host volume data"],
] as const)("a job that %s adds no node, or one from zero", async (_, job, why) => {
  for (const instances of [1, 0]) {
    const world = new Scaling({ instances });
    world.run({ id: "hopeless", type: "batch", count: 5, ...job });
    await world.clock.advance(1_500);
    expect(world.launched).toBe(1);
    expect(world.size()).toBe(0);
    expect(world.waiting).toMatchObject([
      { nodeHelps: "no", detail: expect.stringContaining(why) },
    ]);
  }
});

it("adds no node for a system job that does not fit", async () => {
  const world = new Scaling({
    instances: 1,
    // The model's scheduler blocks no system job.
    scalePorts: (ports) => ({
      ...ports,
      nomad: {
        ...ports.nomad,
        blocked: async () =>
          (await ports.nomad.blocked()).map((each) => ({ ...each, isSystem: true })),
      },
    }),
  });
  world.run({ id: "agent", count: 5 });
  await world.clock.advance(120);
  expect(world.size()).toBe(1);
  expect(world.waiting).toMatchObject([{ jobId: "agent", nodeHelps: "no" }]);
});

it("tries one node again when the group launches something else", async () => {
  const world = new Scaling();
  world.run({ id: "large", type: "batch", memoryMb: 2 * NODE.memoryMb });
  await world.clock.advance(900);
  world.cluster.releaseImage(GROUP, { resources: { memoryMb: 2 * NODE.memoryMb } });
  const { launchTemplate } = world.cluster.aws.autoScaling.group(GROUP);
  launchTemplate.pinned = launchTemplate.latest;
  await world.until(() => world.count("large") === 1, 300);
  expect(world.launched).toBe(2);
});

it("stops when a new node has taken nothing for a reason that Drover can't see", async () => {
  const world = new Scaling({
    instances: 1,
    scalePorts: (ports) => ({
      ...ports,
      nomad: {
        ...ports.nomad,
        async jobs(refs) {
          const jobOf = await ports.nomad.jobs(refs);
          return (ref) => {
            const job = jobOf(ref);
            return job && { ...job, groups: job.groups.map((each) => ({ ...each, volumes: [] })) };
          };
        },
      },
    }),
  });
  world.run({ id: "stuck", type: "batch", count: 3, hostVolume: "data" });
  await world.clock.advance(1_800);
  expect(world.launched).toBe(2);
  expect(world.size()).toBe(0);
  expect(world.waiting).toMatchObject([
    {
      nodeHelps: "no",
      detail: `group ${GROUP}: Nomad placed none of these allocations on the group's newest node`,
    },
  ]);
});

const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
const inZone = (value: string) => [{ attribute: ZONE, operator: "=", value }] as const;

// Auto Scaling fills the emptiest zone first (kubernetes/autoscaler#1431).
it.each([
  ["eu-central-1c", 1, 3],
  ["eu-central-1b", 8, 5],
])("adds one node at a time until %s has capacity for %i", async (zone, count, launched) => {
  const world = new Scaling({ instances: 1, group: { zones } });
  world.run({ id: "web" });
  await world.clock.advance(90);
  world.run({ id: "db", count, constraints: inZone(zone) });
  await world.clock.advance(1_200);
  expect([world.count("db"), world.launched]).toEqual([count, launched]);
});

it("gives up on a zone in which no instance comes", async () => {
  const world = new Scaling({
    group: { zones: zones.slice(0, 2) },
    scalePorts: (ports) => ({
      ...ports,
      groups: {
        ...ports.groups,
        read: async (names) => (await ports.groups.read(names)).map((each) => ({ ...each, zones })),
      },
    }),
  });
  world.run({ id: "db", type: "batch", constraints: inZone("eu-central-1c") });
  await world.clock.advance(2_400);
  expect([world.launched, world.size()]).toEqual([5, 0]);
  expect(world.waiting).toMatchObject([{ nodeHelps: "no" }]);
});

it.each([
  [ZONE, 3],
  ["node.unique.id", 4],
])("adds a node for each free value of the distinct_property %s", async (attribute, count) => {
  const world = new Scaling({ instances: 1, group: { zones } });
  const constraints = [{ attribute, operator: "distinct_property", value: "1" }] as const;
  world.run({ id: "db", count: 4, constraints });
  await world.clock.advance(1_200);
  expect([world.count("db"), world.launched]).toEqual([count, count]);
});

// kubernetes/autoscaler#4958
it("reaches the third group when EC2 has no instances for the first two, and prefers them again later", async () => {
  const names = [GROUP, "spot-b", "on-demand"];
  const world = new Scaling({ config: { groups: names.map((name) => ({ name, capacity: {} })) } });
  const { autoScaling } = world.cluster.aws;
  for (const name of names.slice(1)) {
    const hooks = [LAUNCH_HOOK, TERMINATE_HOOK];
    world.cluster.addGroup({ name, instances: 0, maxSize: 20, hooks, image: { resources: NODE } });
  }
  world.run({ id: "first", type: "batch", runsSeconds: 10 });
  await world.until(() => world.count("first", "complete") === 1 && world.size() === 0);
  for (const name of names.slice(0, 2)) autoScaling.setLacksCapacity(name);
  world.run({ id: "report", type: "batch", count: 8 });
  await world.until(() => world.count("report") === 8, 900);
  await world.clock.advance(1_900);
  expect(names.map((name) => world.size(name))).toEqual([0, 0, 2]);

  autoScaling.setLacksCapacity(GROUP, false);
  world.run({ id: "later", type: "batch" });
  await world.until(() => world.count("later") === 1, 300);
  expect(names.map((name) => world.size(name))).toEqual([1, 0, 2]);
});

it("waits for a large step as long as new members keep coming", async () => {
  const world = new Scaling({ instances: 1, second: { name: "on-demand" } });
  const { autoScaling } = world.cluster.aws;
  autoScaling.setLacksCapacity(GROUP);
  world.run({ id: "web", count: 20 });
  await world.until(() => world.size() === 5);
  const group = autoScaling.group(GROUP);
  for (let members = 2; members <= 5; members++) {
    await world.clock.advance(100);
    Object.assign(group, { desiredCapacity: members });
    autoScaling.setLacksCapacity(GROUP, false);
    autoScaling.setLacksCapacity(GROUP);
    Object.assign(group, { desiredCapacity: 5 });
  }
  await world.until(() => world.count("web") === 20, 300);
  expect(world.decisions("did")).toHaveLength(1);
});

// Auto Scaling would terminate instances of its own choice, here the oldest (kubernetes/autoscaler#10147).
it.each([
  ["just before", 0],
  ["after a crash", 1],
])("instances that arrive %s their request is taken back cost no batch job", async (_, crashes) => {
  let left = crashes;
  const world: Scaling = new Scaling({
    instances: 2,
    scalePorts: (ports) => ({
      ...ports,
      groups: {
        ...ports.groups,
        async setSize(name, size) {
          const isLower = size < world.size();
          if (isLower) world.cluster.aws.autoScaling.setLacksCapacity(GROUP, false);
          await ports.groups.setSize(name, size);
          if (isLower && left-- > 0) throw new Crash("after SetDesiredCapacity");
        },
      },
    }),
  });
  world.run({ id: "build", type: "batch", count: 6, runsSeconds: 3_600 });
  await world.clock.advance(30);
  world.cluster.aws.autoScaling.protectInstances(GROUP, [world.first]);
  world.cluster.aws.autoScaling.setLacksCapacity(GROUP);
  world.run({ id: "lint", type: "batch", count: 10, runsSeconds: 60 });
  await world.clock.advance(1_800);
  expect(world.launched).toBeGreaterThan(2);
  expect([world.count("build"), world.size()]).toEqual([6, 2]);
  expect(world.staying().map((each) => each.protectedFromScaleIn)).toEqual([true, false]);
});

it("tries another group when EC2 has no instances for the first, and takes its request back", async () => {
  const world = new Scaling({ instances: 1, second: { name: "on-demand" } });
  world.cluster.aws.autoScaling.setLacksCapacity(GROUP);
  world.run({ id: "web", count: 12 });
  await world.until(() => world.count("web") === 12, 600);
  await world.clock.advance(240);
  expect([world.size(), world.size("on-demand")]).toEqual([1, 2]);
  expect(world.decisions("did").join()).toContain(
    "Auto Scaling can't launch the group's instances",
  );
});

it("does not expect a dynamic host volume on a new node", async () => {
  const world = new Scaling({
    instances: 1,
    scalePorts: (ports) => ({
      ...ports,
      nomad: {
        ...ports.nomad,
        async nodes(...request) {
          const volumes = [{ name: "data", readOnly: false, isDynamic: true }];
          return (await ports.nomad.nodes(...request)).map((each) => ({ ...each, volumes }));
        },
      },
    }),
  });
  world.run({ id: "db", count: 8, hostVolume: "data" });
  await world.clock.advance(200);
  expect(world.launched).toBe(1);
  expect(world.waiting[0]?.detail).toContain("no host volume data");
});

it("chooses the group whose nodes are large enough", async () => {
  const image = { resources: { memoryMb: 32_000 } };
  const world = new Scaling({ instances: 1, second: { name: "large", image } });
  world.run({ id: "cache", memoryMb: 20_000 });
  await world.until(() => world.count("cache") === 1, 300);
  expect([world.size(), world.size("large")]).toEqual([1, 1]);
});

it("adds no more while new instances do not join", async () => {
  const world = new Scaling({
    image: { failure: { kind: "no-nomad" } },
    policies: { join: { pollSeconds: 60 } },
  });
  world.run({ id: "web", type: "batch", count: 12 });
  await world.clock.advance(1_500);
  expect(world.size()).toBe(1);
  expect(world.waiting[0]?.detail).toContain("its new instances do not join");
});

it("adds a node first for a voluntary drain that lacks capacity", async () => {
  const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };
  const world = new Scaling({ instances: 2, config: { runbooks } });
  startRunbooks(world);
  world.run({ id: "web", count: 8 });
  await world.clock.advance(30);
  ask(world, "Drain Nodes", { nodes: [world.first] });
  await world.until(() => world.running().length === 0 && world.count("web") === 8, 600);
  expect(world.decisions("did")).toEqual([
    `raised the size of group ${GROUP} from 2 to 3 for the drain of ${world.first}`,
  ]);
});

it("only reports waiting jobs where no group has the setting", async () => {
  const world = new Scaling({ instances: 1, capacity: false });
  world.run({ id: "web", count: 6 });
  world.run({ id: "huge", type: "batch", memoryMb: 100_000 });
  world.run({ id: "lost", type: "batch", nodePool: "elsewhere" });
  const since = world.clock.now();
  await world.clock.advance(600);
  expect(world.waiting.toSorted((a, b) => a.jobId.localeCompare(b.jobId))).toMatchObject([
    { jobId: "huge", nodeHelps: "no" },
    { jobId: "lost", nodeHelps: "unknown", reason: "no eligible node" },
    {
      jobId: "web",
      count: 2,
      since,
      nodeHelps: "yes",
      detail: expect.stringContaining("capacity"),
    },
  ]);
  expect(world.size()).toBe(1);
  expect(world.metric(METRICS.jobWaitSeconds)).toBe(11);
});

it.each([
  ["observe", [`would have raised the size of group ${GROUP} from 1 to 2 for job web`]],
  ["pause", []],
] as const)("does not grow in the mode %s", async (mode, would) => {
  const world = new Scaling({ instances: 1 });
  world.control.turn(mode);
  world.run({ id: "web", count: 6 });
  await world.clock.advance(300);
  expect(world.size()).toBe(1);
  expect(world.decisions("would")).toEqual(would);
  expect(world.waiting).toHaveLength(1);
  world.control.turn("act");
  await world.until(() => world.count("web") === 6, 300);
});

it("says once that AWS refuses the size, and counts it for the alarm", async () => {
  const world = new Scaling({ instances: 1 });
  world.cluster.aws.faults.deny("autoscaling:SetDesiredCapacity");
  world.run({ id: "web", count: 6 });
  await world.clock.advance(120);
  expect(world.decisions().filter((text) => text.includes("could not be set"))).toHaveLength(1);
  expect(world.metric(METRICS.awsRefused)).toBeGreaterThan(0);
});

it("tries no node of an empty group that joins another datacenter than the job's", async () => {
  const world = new Scaling({ policies: { join: { datacenter: "dc1" } } });
  world.run({ id: "edge", datacenters: ["dmz"] });
  await world.clock.advance(120);
  expect([world.launched, world.waiting]).toMatchObject([0, [{ nodeHelps: "no" }]]);
  world.run({ id: "web", count: 1, datacenters: ["dc1"] });
  await world.until(() => world.count("web") === 1);
});
