import { expect, it } from "vitest";
import { type AroundCall, aroundPortCalls, crashAtAnyCall } from "../helpers/crash.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const ZONES = ["eu-central-1a", "eu-central-1b"];

/** A group whose size Drover owns, with a replica on each node, and then a new image. */
async function outdated({ group = {}, policies = {}, image = {}, ...options } = {}) {
  const { instances = 2 } = group;
  const world = await Runbooks.atWork(
    {
      group: { instances, maxSize: 20, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK], ...group },
      policies: { capacity: { shrink: "never" }, join: { timeoutSeconds: 300 }, ...policies },
      config: WHOLE_CLUSTER,
      ...options,
    },
    { id: "web", count: instances, stopTakesSeconds: 3 },
  );
  world.cluster.releaseImage(GROUP, image);
  const { autoScaling, ec2 } = world.cluster.aws;
  const members = () => [...autoScaling.group(GROUP).members.values()];
  const seen = { fewestHosts: instances };
  world.cluster.nomad.onChange(() => {
    const undrained = [...world.cluster.nomad.state.nodes.values()].filter(
      ({ status, lastDrain }) => status === "ready" && !lastDrain,
    );
    seen.fewestHosts = Math.min(seen.fewestHosts, undrained.length);
  });
  return Object.assign(world, {
    seen,
    autoScaling,
    roll: (detail = {}) => world.ask("Roll Group", { group: GROUP, settle: "10s", ...detail }),
    size: () => autoScaling.group(GROUP).desiredCapacity,
    state: () => ({
      size: autoScaling.group(GROUP).desiredCapacity,
      members: members().length,
      old: members().filter(({ instanceId }) => world.instances.includes(instanceId)).length,
      protected: members().filter((each) => each.protectedFromScaleIn).length,
      launched: ec2.list().length - instances,
      zones: new Set(members().map(({ zone }) => zone)).size,
      killed: world.cluster.killed,
    }),
  });
}

const whole = (size) => ({ size, members: size, protected: 0, killed: [] });

it.each([
  ["two clients", { group: {} }, 2],
  ["two clients without the setting capacity", { group: {}, policies: { capacity: undefined } }, 2],
  ["two clients in two zones", { group: { zones: ZONES } }, 2],
  ["two clients at their minimum", { group: { minSize: 2 } }, 2],
  [
    "eight clients, three at a time",
    { group: { instances: 8 }, policies: { budget: { pool: 3, zone: "100%" } } },
    8,
  ],
])("new nodes join before old ones drain: %s", async (_, options, size) => {
  const world = await outdated(options);
  expect(await world.ended(world.roll())).toMatchObject({
    outcome: "done",
    why: `${size} instances were replaced, and none is outdated`,
  });
  const zones = options.group.zones?.length ?? 1;
  expect(world.state()).toMatchObject({ ...whole(size), old: 0, zones });
  expect(world.seen.fewestHosts).toBe(size);
  expect(
    new Set(world.cluster.nomad.serving("web").map(({ nodeId }) => nodeId)).size,
  ).toBeGreaterThan(1);
  expect(world.state().launched).toBeLessThan(size + zones);
});

it.each([
  [20, 8],
  [7, 7],
])(
  "with a maximum of %i, the instance for the next node joins during a drain",
  async (maxSize, peak) => {
    const world = await outdated({ group: { instances: 6, maxSize } });
    const seen = { size: 0, draining: 0, drainsBesideLaunch: false };
    world.cluster.nomad.onChange(() => {
      const nodes = [...world.cluster.nomad.state.nodes.values()];
      const { length } = nodes.filter(({ drain }) => drain);
      const members = [...world.autoScaling.group(GROUP).members.values()];
      seen.size = Math.max(seen.size, world.size());
      seen.draining = Math.max(seen.draining, length);
      seen.drainsBesideLaunch ||=
        nodes.some(({ drain }) => drain && +drain.startedAt === +world.clock.now()) &&
        members.some(({ lifecycleState }) => lifecycleState.startsWith("Pending"));
    });
    expect(await world.ended(world.roll())).toMatchObject({ outcome: "done" });
    expect(seen).toEqual({ size: peak, draining: 1, drainsBesideLaunch: peak === 8 });
    expect(world.state()).toMatchObject({ ...whole(6), old: 0, launched: 6 });
    expect(world.seen.fewestHosts).toBe(6);
  },
);

it.each([
  ["is at its maximum", { group: { maxSize: 2 } }],
  ["has a scaling policy", { policies: { capacity: undefined } }, (world) => world.autoscale()],
  [
    "lacks capacity, and no cordon is wanted",
    { policies: { capacity: undefined } },
    () => ({ cordon: "none" }),
  ],
])("old nodes drain first if the group %s", async (_, options, prepare = () => {}) => {
  const world = await outdated(options);
  expect(await world.ended(world.roll(prepare(world)))).toMatchObject({ outcome: "done" });
  expect(world.state()).toMatchObject({ ...whole(2), old: 0, launched: 2 });
  expect(world.seen.fewestHosts).toBe(1);
});

it.each([
  ["done", {}, 0],
  ["stopped", { failure: { kind: "no-nomad" } }, 2],
])("a full group exceeds its maximum until the roll is %s", async (outcome, image, old) => {
  const world = await outdated({ group: { maxSize: 2 }, image });
  await world.startWork({ id: "proxy", count: 2, staticPort: 80 });
  const id = world.roll();
  await world.until(() => world.size() === 3);
  expect(await world.ended(id)).toMatchObject({ outcome });
  await world.clock.advance(300);
  expect(world.state()).toMatchObject({ ...whole(2), old });
  expect([world.autoScaling.group(GROUP).maxSize, world.seen.fewestHosts]).toEqual([2, 2]);
});

it("a stale answer about the size adds no second extra instance", async () => {
  let before: unknown;
  let stale: unknown;
  const runPorts = (ports) => ({
    ...ports,
    sizes: {
      ...ports.sizes,
      async read(names) {
        const answer = stale ?? (await ports.sizes.read(names));
        [before, stale] = [answer, undefined];
        return answer;
      },
      async setSize(name, size) {
        stale = size === 3 ? before : undefined;
        return ports.sizes.setSize(name, size);
      },
    },
  });
  const world = await outdated({ runPorts });
  expect(await world.ended(world.roll())).toMatchObject({ outcome: "done" });
  expect(world.state()).toMatchObject({ ...whole(2), launched: 2 });
});

it("a dry run adds no instance", async () => {
  const world = await outdated();
  expect(await world.ended(world.roll({ dryRun: true }))).toMatchObject({ outcome: "done" });
  expect(world.state()).toMatchObject({ ...whole(2), launched: 0 });
});

it.each([
  ["the image does not work", { failure: { kind: "no-nomad" } }, false],
  ["EC2 has no instance", {}, true],
])("no old node is lost if %s", async (_, image, lacksCapacity) => {
  const world = await outdated({ image });
  world.autoScaling.setLacksCapacity(GROUP, lacksCapacity);
  expect(await world.ended(world.roll())).toMatchObject({
    outcome: "stopped",
    why: expect.stringContaining("no replacement became healthy"),
  });
  await world.clock.advance(600);
  expect(world.state()).toMatchObject({ ...whole(2), old: 2 });
  expect(world.witness.drainsBegun.has(world.cluster.nodeId(world.first))).toBe(false);
});

it("removes the extra instance if the last node stays", async () => {
  const world = await outdated({
    group: { instances: 3 },
    policies: { events: { patienceSeconds: 600 } },
  });
  await world.startWork({ id: "ledger" });
  const end = await world.ended(world.roll(), 7_200);
  expect(end).toMatchObject({ outcome: "incomplete", why: expect.not.stringContaining("raised") });
  expect(world.state()).toMatchObject({ ...whole(3), old: 1 });
});

/** One old node has local data, and a service arrives on the surplus node just as the roll decides to remove that. */
async function withBusySurplus(group, jobs = (_kept) => [], detail = {}) {
  const world = await outdated({ group, policies: { disruption: { singleReplica: "restart" } } });
  const { nomad } = world.cluster;
  const kept = world.cluster.nodeId(world.instances.at(-1));
  await world.startWork(...jobs(kept));
  const id = world.roll(detail);
  // The data comes when the roll has begun: for a single node with data it would launch nothing.
  await world.clock.advance(5);
  nomad.registerJob({ id: "db", disk: { sticky: true }, onlyNodeId: kept });
  await world.until(() => world.run(id)?.surge?.ending);
  const others = [...nomad.state.nodes.values()].slice(0, -1).filter(({ eligible }) => eligible);
  for (const node of others) nomad.state.updateNode(node, { eligible: false });
  nomad.registerJob({ id: "wiki", staticPort: 81 });
  await world.clock.advance(0.5);
  for (const node of others) nomad.state.updateNode(node, { eligible: true });
  const { why } = await world.ended(id);
  expect(nomad.node(kept).eligible).toBe(true);
  const isOnOldNode = nomad.serving("wiki").map(({ nodeId }) => nodeId === kept);
  return { world, why, isOnOldNode };
}

const notOn = (value) => ({
  constraints: [{ attribute: "node.unique.id", operator: "!=", value }],
});

it("moves the services of a surplus node to new nodes", async () => {
  const { world, why, isOnOldNode } = await withBusySurplus({}, (kept) => [
    { id: "api", count: 4, ...notOn(kept) },
  ]);
  expect(isOnOldNode).toEqual([false]);
  expect(why).toContain("restarted: wiki");
  expect(world.state()).toMatchObject({ ...whole(2), old: 1 });
});

it("keeps a surplus node whose services fit only on an old node", async () => {
  const { world, why, isOnOldNode } = await withBusySurplus({ instances: 1 });
  expect(isOnOldNode).toEqual([false]);
  expect(why).toMatch(/the group's size stays raised by 1: i-\w+ .*wiki/);
  expect(world.state()).toMatchObject({ ...whole(2), old: 1 });
});

it("uses an old node's capacity with `cordon: none`", async () => {
  const { world, isOnOldNode } = await withBusySurplus({ instances: 1 }, () => [], {
    cordon: "none",
  });
  expect([isOnOldNode, world.size()]).toEqual([[true], 1]);
});

it("uses an old node's capacity to return to the group's maximum", async () => {
  const { world, isOnOldNode } = await withBusySurplus({ maxSize: 2 }, (kept) => [
    { id: "proxy", count: 2, staticPort: 80 },
    { id: "mail", staticPort: 81, ...notOn(kept) },
  ]);
  expect(isOnOldNode).toEqual([true]);
  expect([world.size(), world.autoScaling.group(GROUP).maxSize]).toEqual([2, 2]);
});

it.each([5, 30, 60, 90, 120, 150, 180, 210, 240])(
  "restores the size if it is stopped after %i s",
  async (seconds) => {
    const world = await outdated();
    const id = world.roll();
    await world.clock.advance(seconds);
    world.ask("Stop Run", { run: id });
    expect((await world.ended(id))?.why).not.toContain("raised");
    await world.clock.advance(600);
    expect(world.state()).toMatchObject(whole(2));
  },
);

it("says so if no new node can be removed", async () => {
  const world = await outdated();
  const id = world.roll({ settle: "1h" });
  await world.until(() => world.run(id)?.nodes?.[0]?.isFallback);
  for (const { id: instanceId } of world.run(id).surge.added) {
    world.cluster.nomad.registerJob({
      id: `on-${instanceId}`,
      onlyNodeId: world.cluster.nodeId(instanceId),
    });
  }
  await world.clock.advance(30);
  world.ask("Stop Run", { run: id });
  expect((await world.ended(id))?.why).toMatch(/the group's size stays raised by 1: i-\w+ .*on-i-/);
  await world.clock.advance(600);
  expect(world.state()).toMatchObject(whole(3));
  expect(world.witness.drainsBegun.size).toBe(1);
});

it("stops trying to remove the extra instance after three nodes have refused", async () => {
  const world = await outdated({ group: { instances: 4, maxSize: 5 } });
  const pinTo = (host) => ({ id: `on-${host}`, onlyNodeId: world.cluster.nodeId(host) });
  await world.startWork(pinTo(world.instances.at(-1)));
  const id = world.roll({ blocked: "wait" });
  const added = () => world.run(id)?.surge?.added ?? [];
  await world.until(() => added()[3]?.state === "healthy", 1_800);
  await world.startWork(...added().map((each) => pinTo(each.id)));
  world.ask("Stop Run", { run: id });
  expect((await world.ended(id)).why).toContain("the group's size stays raised by 1");
  expect(world.run(id).surge.surplus).toHaveLength(3);
});

it("lets the slow drain of an extra instance finish, and drains no further node", async () => {
  const world = await outdated();
  const id = world.roll({ settle: "1h" });
  await world.until(() => world.run(id)?.nodes?.[0]?.isFallback);
  const [{ id: extra }] = world.run(id).surge.added;
  const onlyNodeId = world.cluster.nodeId(extra);
  await world.startWork({ id: "report", type: "batch", runsSeconds: 330, onlyNodeId });
  world.ask("Stop Run", { run: id });
  expect((await world.ended(id, 900)).why).not.toContain("raised");
  expect(world.run(id).surge.surplus).toMatchObject([{ nodeId: extra, hasFailed: false }]);
  expect(world.state()).toMatchObject({ ...whole(2), old: 2 });
});

it("can't be continued while it still removes its extra instances, and says so", async () => {
  const world = await outdated();
  const id = world.roll({ settle: "1h" });
  await world.until(() => world.run(id)?.nodes?.[0]?.isFallback);
  world.ask("Stop Run", { run: id });
  await world.until(() => world.run(id)?.stopped !== undefined);
  expect(await world.runToEnd("Continue Run", { run: id })).toMatchObject({
    outcome: "refused",
    why: expect.stringContaining("is still stopping"),
  });
});

it("changes no size during a pause, and goes on afterwards", async () => {
  const world = await outdated();
  const id = world.roll();
  await world.until(() => world.size() === 3);
  world.ask("Set Mode", { mode: "pause", for: "3h" });
  await world.clock.advance(600);
  world.ask("Stop Run", { run: id });
  await world.clock.advance(7_200);
  expect(world.size()).toBe(3);
  await world.ended(id, 7_200);
  await world.clock.advance(600);
  expect(world.state()).toMatchObject({ ...whole(2), old: 2 });
});

it.each([
  [2, 5],
  [-1, 3],
])("keeps a change of the size by %i that somebody makes meanwhile", async (change, size) => {
  const world = await outdated({ group: { instances: 3 } });
  const id = world.roll({ settle: "10m" });
  await world.until(() => world.run(id)?.surge?.added[1]?.state === "healthy");
  world.autoScaling.setDesiredCapacity(GROUP, world.size() + change);
  expect(await world.ended(id)).toMatchObject({ outcome: "done" });
  expect(world.state()).toMatchObject({ ...whole(size), old: 0 });
});

it.each([
  ["done", false],
  ["stopped", true],
])("run-runbook dies after any single change of a roll that ends as %s", (outcome, lacksCapacity) =>
  crashAtAnyCall(async (crashes) => {
    const changes = lacksCapacity
      ? /^sizes\.(setSize|protect)/
      : /^(runs\.put|sizes\.setSize|hints)/;
    const around: AroundCall = (carryOut, args, name = "") =>
      changes.test(name) ? crashes.around(carryOut, args, name) : carryOut();
    const runPorts = (ports) => aroundPortCalls(ports, around);
    const world = await outdated({ runPorts, invoke: crashes.invoke });
    world.autoScaling.setLacksCapacity(GROUP, lacksCapacity);
    expect(await world.ended(world.roll())).toMatchObject({ outcome });
    expect(world.state()).toMatchObject({ ...whole(2), launched: lacksCapacity ? 0 : 2 });
  }),
);

it.each([
  ["removes another new node", ["wiki"], 2],
  ["leaves the extra instance to shrinking", ["wiki", "blog"], 3],
])("rather than restart a service on a new node, a roll %s", async (_, singles, size) => {
  const world = await outdated({
    policies: { capacity: {}, disruption: { singleReplica: "restart" } },
  });
  const { nomad } = world.cluster;
  const kept = world.cluster.nodeId(world.instances.at(-1));
  const id = world.roll({ settle: "2m" });
  await world.clock.advance(5);
  nomad.registerJob({ id: "db", disk: { sticky: true }, onlyNodeId: kept });
  const fresh = () =>
    [...nomad.state.nodes.values()].filter(
      (node) => node.eligible && !world.instances.includes(node.name),
    );
  await world.until(() => fresh().length === 2);
  const newestFirst = fresh().reverse();
  for (const [index, job] of singles.entries()) {
    const others = [...nomad.state.nodes.values()].filter(
      (node) => node.eligible && node !== newestFirst[index],
    );
    for (const node of others) nomad.state.updateNode(node, { eligible: false });
    nomad.registerJob({ id: job });
    await world.clock.advance(0.5);
    for (const node of others) nomad.state.updateNode(node, { eligible: true });
  }
  const { why } = await world.ended(id);
  expect(why).not.toMatch(/restarted|stays raised/);
  expect(world.state()).toMatchObject({ ...whole(size), old: 1 });
});
