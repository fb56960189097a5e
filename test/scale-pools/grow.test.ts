import { expect, it } from "vitest";
import { METRICS } from "../../lambdas/contracts/names.ts";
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
    { nodeHelps: "no", detail: `group ${GROUP}: its newest node has taken none of it` },
  ]);
});

it("tries one node at a time for a job that needs a certain zone", async () => {
  const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
  const world = new Scaling({ instances: 1, group: { zones } });
  const constraints = [{ attribute: ZONE, operator: "=", value: "eu-central-1b" }] as const;
  world.run({ id: "db", count: 12, constraints });
  await world.clock.advance(1_200);
  expect(world.count("db")).toBe(4);
  expect(world.launched).toBe(3);
});

it("tries another group when EC2 has no instances for the first, and takes its request back", async () => {
  const world = new Scaling({ instances: 1, second: { name: "on-demand" } });
  world.cluster.aws.autoScaling.setLacksCapacity(GROUP);
  world.run({ id: "web", count: 12 });
  await world.until(() => world.count("web") === 12, 600);
  await world.clock.advance(240);
  expect([world.size(), world.size("on-demand")]).toEqual([1, 2]);
  expect(world.decisions("did").join()).toContain("Auto Scaling gets no instances for it");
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

it("gives a voluntary drain that lacks room a node first", async () => {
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
