import { readFileSync } from "node:fs";
import { describe, expect, it } from "vitest";
import * as z from "zod";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { Hint } from "../../core/contracts/events/messages.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { parseYaml } from "../../core/contracts/util/text-file.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { aroundPortCalls } from "../helpers/crash.ts";
import { Delays } from "../helpers/delays.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { capacityOf, NODE, Scaling, type ScalingOptions } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

/** Four nodes with one allocation of a service each. */
async function halfEmpty(options: ScalingOptions = {}, job = {}): Promise<Scaling> {
  const world = new Scaling({ instances: 4, ...options });
  world.run({ id: "web", count: 4, ...job });
  await world.clock.advance(30);
  return world;
}

it("removes empty nodes after a while, within the budget and down to the minimum", async () => {
  const world = new Scaling({ instances: 5, group: { minSize: 2 } });
  world.run({ id: "agent", type: "system" });
  await world.clock.advance(295);
  expect(world.size()).toBe(5);
  let mostAway = 0;
  world.cluster.nomad.onChange(() => {
    const nodes = [...world.cluster.nomad.state.nodes.values()];
    mostAway = Math.max(mostAway, nodes.filter(({ eligible }) => !eligible).length);
  });
  await world.clock.advance(1_200);
  expect(world.members()).toHaveLength(2);
  expect(mostAway).toBe(1);
  expect(world.launched).toBe(5);
  expect(world.cluster.killed).toEqual([]);
  expect(world.ports.told.map(({ outcome }) => outcome)).toEqual(Array(3).fill("drained"));
  expect((await world.history())[0]).toMatch(/^asked: it has been empty since /);
});

it.each([
  [0, 2],
  [10, 2],
  [60, 3],
])(
  "with a headroom of %i percent, a half-empty pool shrinks to %i",
  async (headroomPercent, size) => {
    const world = await halfEmpty({ capacity: { headroomPercent } });
    let fewest = 4;
    world.cluster.nomad.onChange(() => {
      fewest = Math.min(fewest, world.cluster.nomad.serving("web").length);
    });
    await world.clock.advance(2_400);
    expect(world.members()).toHaveLength(size);
    expect(world.launched).toBe(4);
    expect(fewest).toBe(3);
    expect(world.count("web")).toBe(4);
  },
);

it("removes the emptiest node first", async () => {
  const world = new Scaling({ instances: 3, group: { minSize: 2 } });
  world.run({ id: "web", count: 3 });
  world.run({ id: "api", count: 2 });
  await world.clock.advance(30);
  const emptiest = world.instances.filter((id) => world.running(id).length === 1);
  await world.until(() => world.members().length === 2);
  expect(world.instances.filter((id) => !world.members().includes(id))).toEqual(emptiest);
});

it.each([
  ["a job forbids it", {}, { meta: { drover_keep_node: "true" } }],
  ["a batch job runs", {}, { type: "batch", runsSeconds: 5_000 }],
  ["the allocations need distinct hosts", {}, { distinctHosts: true }],
  ["they have sticky disks", {}, { disk: { sticky: true } }],
  ["only empty nodes may go", { capacity: { shrink: "empty" } }, {}],
] as const)("moves nothing if %s", async (_, options, job) => {
  const world = await halfEmpty(options, job);
  await world.clock.advance(900);
  expect(world.size()).toBe(4);
  expect(world.witness.ineligibleAt.size).toBe(0);
});

// drain-client has guards of its own, so the size of the group alone would prove nothing.
it.each([
  ["the only replica of a service", ["web", "api"], { count: 1 }],
  ["a service with a writable host volume", ["web"], { count: 2, hostVolume: "db" }],
])("never asks to remove a node with %s", async (_, ids, job) => {
  const world = new Scaling({
    instances: 2,
    aws: { clientIntroduction: { enforcement: "none" } },
    group: { client: ({ id }) => ({ instanceId: id, resources: NODE, hostVolumes: ["db"] }) },
  });
  for (const id of ids) world.run({ id, ...job });
  await world.clock.advance(900);
  expect(world.decisions("did")).toEqual([]);
  expect(world.instances.map((id) => world.running(id).length)).toEqual([1, 1]);
});

it("moves the only replica of a service only if the job allows a surge", async () => {
  const world = new Scaling({ instances: 3 });
  world.run({ id: "alone" });
  world.run({ id: "also" });
  world.run({ id: "willing", meta: { drover_surge: "true" } });
  await world.clock.advance(30);
  let fewest = 1;
  world.cluster.nomad.onChange(() => {
    fewest = Math.min(fewest, world.cluster.nomad.serving("willing").length);
  });
  const kept = [...world.hostsOf("alone"), ...world.hostsOf("also")];
  await world.clock.advance(1_200);
  expect(world.members()).toEqual(kept);
  expect([fewest, world.count("willing")]).toEqual([1, 1]);
});

it("shrinks past services with one replica, and restarts each at most once a day", async () => {
  const world = new Scaling({ instances: 4, policies: { disruption: { singleReplica: "auto" } } });
  const jobs = ["wiki", "blog", "docs", "chat"];
  for (const id of jobs) world.run({ id, memoryMb: 1_000 });
  const restartsOf = (id) => world.count(id, "complete");
  await world.clock.advance(7_200);
  expect(world.size()).toBe(2);
  expect(Math.max(...jobs.map(restartsOf))).toBe(1);
  expect(world.decisions().join()).toContain("within the last 24 hours");
  await world.until(() => world.members().length === 1, 86_400);
  expect(jobs.map((id) => world.count(id))).toEqual([1, 1, 1, 1]);
});

it.each([
  ["shrink is never", { capacity: { shrink: "never" } }, () => {}],
  ["Drover is paused", {}, (world: Scaling) => world.control.turn("pause")],
  ["Nomad does not answer", {}, (world: Scaling) => world.cluster.nomad.faults.set("no-leader")],
  [
    "a namespace is hidden",
    { nomadToken: { ...DROVER_NOMAD_TOKEN, namespaces: { default: ["read-job"] } } },
    () => {},
  ],
  [
    "the group's size counts vCPUs",
    {},
    (world: Scaling) =>
      Object.assign(world.cluster.aws.autoScaling.group(GROUP), { desiredCapacityType: "vcpu" }),
  ],
  [
    "the instances are protected",
    {},
    (world: Scaling) => world.cluster.aws.autoScaling.protectInstances(GROUP, world.instances),
  ],
] as const)("keeps empty nodes if %s", async (_, options, change) => {
  const world = new Scaling({ instances: 2, ...options });
  await world.clock.advance(200);
  change(world);
  await world.clock.advance(900);
  expect(world.size()).toBe(2);
  expect(world.witness.ineligibleAt.size).toBe(0);
});

it("says once what it would remove in the mode observe", async () => {
  const world = new Scaling({ instances: 2 });
  world.control.turn("observe");
  await world.clock.advance(900);
  expect(world.size()).toBe(2);
  expect(world.decisions("would")).toEqual([
    `would have asked drain-client to remove ${world.first} from group ${GROUP}: it is empty`,
  ]);
});

it("keeps the zones balanced", async () => {
  const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
  const world = new Scaling({ instances: 6, group: { zones } });
  for (const id of [world.instances[0], world.instances[3]]) {
    world.run({ id: `on-${id}`, onlyNodeId: world.cluster.nodeId(id ?? "") });
  }
  await world.clock.advance(1_800);
  const left = world.staying().map(({ zone }) => zone.at(-1));
  expect(left.sort()).toEqual(["a", "a", "b", "c"]);
});

// kubernetes-sigs/karpenter#1256
it("stops no replica of a service that needs one node in each zone, and says why once", async () => {
  const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
  const attribute = "attr.platform.aws.placement.availability-zone";
  const world = new Scaling({ instances: 3, group: { zones } });
  const constraints = [{ attribute, operator: "distinct_property", value: "1" }] as const;
  world.run({ id: "db", count: 3, constraints });
  await world.clock.advance(1_800);
  expect(world.witness.ineligibleAt.size).toBe(0);
  expect(world.decisions().filter((text) => text.includes("shrink"))).toEqual([
    `group ${GROUP} does not shrink and stays at 3: ${world.instances.toSorted()[0]} and 2 more: job db fits on no other node (distinct_property \${${attribute}})`,
  ]);
});

it("keeps a node on which short batch jobs come and go between two passes", async () => {
  const world = new Scaling({ instances: 1 });
  await world.clock.advance(12);
  for (let n = 0; n < 8; n++) {
    world.run({ id: `cron-${n}`, type: "batch", runsSeconds: 5 });
    await world.clock.advance(240);
  }
  expect(world.members()).toEqual(world.instances);
  expect(world.witness.ineligibleAt.size).toBe(0);
});

it("keeps a node that gets a batch job just before it is made ineligible", async () => {
  const send = (hints) => async (flow, each) => {
    if (world.count("late", "complete") === 0 && each.length > 0)
      world.run({ id: "late", type: "batch", runsSeconds: 100 });
    return hints.send(flow, each);
  };
  const world = new Scaling({
    instances: 1,
    scalePorts: (ports) => ({ ...ports, hints: { ...ports.hints, send: send(ports.hints) } }),
  });
  expect(await world.finished()).toBe("cancelled");
  expect((await world.history()).at(-1)).toContain("Nomad has placed job late on the node");
  expect(world.node()?.eligible).toBe(true);
  await world.until(() => world.members().length === 0);
  expect(world.count("late", "complete")).toBe(1);
  expect(world.cluster.killed).toEqual([]);
});

it("drains no node that gets a job with drover_keep_node just before its cordon", async () => {
  const placeJob = async (carryOut, [nodeId], name) => {
    if (name === "nomad.setEligibility" && world.count("late") === 0) {
      world.run({ id: "late", count: 4, memoryMb: 100, meta: { drover_keep_node: "true" } });
      cordoned = world.instances.find((id) => world.cluster.nodeId(id) === nodeId);
      await delays.sleep(15);
    }
    return carryOut();
  };
  let cordoned: string;
  const world = await halfEmpty({ ports: (ports) => aroundPortCalls(ports, placeJob) });
  const delays = new Delays(world.clock);
  await world.until(() => cordoned !== undefined, 900);
  expect(await world.finished(cordoned, 300)).toBe("cancelled");
  expect(world.node(cordoned)).toMatchObject({ eligible: true, lastDrain: null });
  expect((await world.history(cordoned)).at(-1)).toContain("job late protects the node");
});

it("gives a draining node work again when a job waits, instead of adding another", async () => {
  const world = new Scaling({ instances: 3 });
  world.run({ id: "web", count: 3, shutdownDelaySeconds: 200 });
  await world.until(() => world.witness.drainsBegun.size > 0);
  world.run({ id: "api", count: 8 });
  await world.until(() => world.count("api") === 8, 30);
  await world.clock.advance(900);
  expect(world.members()).toEqual(world.instances);
  expect(world.decisions().join()).toContain("stays: a job or a drain waits");
});

it("calls no node unneeded while the jobs can't be read", async () => {
  let isFailing = false;
  const jobsOf = (nomad) => async (wanted) => {
    if (isFailing && wanted.length > 0) throw new PortError("nomad", "unavailable", "no answer");
    return nomad.jobs(wanted);
  };
  const world = await halfEmpty({
    scalePorts: (ports) => ({ ...ports, nomad: { ...ports.nomad, jobs: jobsOf(ports.nomad) } }),
  });
  await world.until(() => capacityOf(world).unneeded.length > 0);
  isFailing = true;
  await world.clock.advance(70);
  expect(capacityOf(world).unneeded).toEqual([]);
});

it("removes nothing while its pool is rolled", async () => {
  const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };
  const world = new Scaling({ instances: 2, config: { runbooks } });
  startRunbooks(world);
  await world.clock.advance(5);
  ask(world, "Roll Group", { group: GROUP, instances: "all", settle: "20m" });
  await world.clock.advance(1_000);
  expect([world.size(), world.decisions("did")], "with the roll's extra instance").toEqual([3, []]);
  await world.until(() => world.members().length === 0);
});

it("takes no request back that a roll at the group's maximum waits for", async () => {
  const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };
  const world = new Scaling({
    instances: 3,
    group: { launchesFirst: false, maxSize: 3 },
    config: { runbooks },
  });
  startRunbooks(world);
  await world.clock.advance(5);
  world.cluster.aws.autoScaling.setLacksCapacity(GROUP);
  ask(world, "Roll Group", { group: GROUP, instances: "all" });
  await world.clock.advance(800);
  expect([world.size(), world.members().length]).toEqual([3, 2]);
});

it("refuses a pool for ingress that could shrink to zero", () => {
  const file = parseYaml(readFileSync("examples/production.yaml", "utf8"), "production.yaml");
  const { cluster } = file as { cluster: { pools: { name: string }[] } };
  const ingress = cluster.pools.find(({ name }) => name === "ingress") ?? expect.fail();
  Object.assign(ingress, { minSize: 0, capacity: {}, scaling: undefined });
  expect(() => parseWritten(file, "production.yaml")).toThrow("could shrink to zero");
});

describe("the termination of a drained node", () => {
  /** Two empty nodes, of which the first is to go. `calls` lists the requests that would end an instance. */
  function shrinking(around) {
    const calls: string[] = [];
    const record = (carryOut, args, name) => {
      if (/^autoScaling\.(terminate|setUnhealthy)$/.test(name)) calls.push(name);
      return around(carryOut, args, name);
    };
    const ports = (all) => aroundPortCalls(all, record);
    return { calls, world: new Scaling({ instances: 2, group: { minSize: 1 }, ports }) };
  }

  it.each([
    ["is awaited if Auto Scaling shows it after 20 s", 20, "drained"],
    ["is given up if Auto Scaling does not show it within two minutes", 600, "held-off"],
  ])("is requested only once, and %s", async (_, seconds, outcome) => {
    const { world, calls } = shrinking((carryOut, _args, name) => {
      if (name !== "autoScaling.terminate") return carryOut();
      world.clock.in(seconds, carryOut);
      return "done";
    });
    await world.until(() => calls.length > 0, 600);
    expect(await world.finished(world.first, 150)).toBe(outcome);
    expect(calls).toEqual(["autoScaling.terminate"]);
    expect(world.node()?.eligible ?? false).toBe(outcome === "held-off");
  });

  it.each([
    ["protects the instance", (aws, id) => aws.protectInstances(GROUP, [id]), "is protected"],
    ["raises the minimum", (aws) => aws.updateGroup(GROUP, { min: 2 }), "is at its minimum size"],
    ["terminates the instance", (aws, id) => aws.terminateInstance(id, false), "is gone"],
  ])("is not requested if somebody %s at the last moment", async (_, change, why) => {
    let isChanged = false;
    const { world, calls } = shrinking((carryOut, _args, name) => {
      if (name === "autoScaling.group" && world.node()?.lastDrain && !isChanged) {
        isChanged = true;
        change(world.cluster.aws.autoScaling, world.first);
      }
      return carryOut();
    });
    await world.finished(world.first, 900);
    expect([calls, (await world.record()).finished.why]).toEqual([
      [],
      expect.stringContaining(why),
    ]);
  });
});

it("drain-client removes no node that scale-pools has not asked for", async () => {
  const world = new Scaling({ instances: 1 });
  const hint = {
    key: "forged",
    reason: "asked",
    scaleIn: true,
    occurredAt: world.clock.now(),
    why: "x",
  } as const;
  world.queues.queue.send(
    JSON.stringify(z.encode(Hint, { nodeId: NodeId.parse(world.first), hint })),
  );
  expect(await world.finished()).toBe("cancelled");
  expect(world.witness.ineligibleAt.size).toBe(0);
});
