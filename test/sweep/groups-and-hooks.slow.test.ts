// An attached cluster's groups belong to the team's own code, which renames them and creates them again.
import { describe, expect, it } from "vitest";
import { CONTROL_ITEM, RUNS_PARTITION } from "../../core/contracts/stored/table.ts";
import { AS_FOUND, attachedWorld, coverageOf, reportOf, toldOf } from "../helpers/attached.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

type World = Awaited<ReturnType<typeof attachedWorld>>;

const IMAGE = { ...AS_FOUND.image, isNamedAfterHost: true };
const QUIET = { alarms: [], findings: [] };
const TOLD = { alarms: ["group-unmanaged ALARM"], findings: ["group-unmanaged"] };
const ENDED = {
  alarms: [...TOLD.alarms, "group-unmanaged OK"],
  findings: [...TOLD.findings, "resolved"],
};

const hooksOf = ({ cluster }: World, group = GROUP) => [
  ...cluster.aws.autoScaling.group(group).hooks.values(),
];

/** As Terraform replaces a group with `create_before_destroy`: it waits until the new instances are in service, not for Nomad. */
async function replaceGroup(world: World, old: string, name: string): Promise<void> {
  const { autoScaling } = world.cluster.aws;
  world.cluster.machines.setImage(name, IMAGE);
  const { members } = autoScaling.createGroup({ name, desiredCapacity: 3, maxSize: 6, hooks: [] });
  const serving = () => [...members.values()].filter((each) => each.lifecycleState === "InService");
  await world.until(() => serving().length === 3);
  autoScaling.destroyGroup(old);
  await world.until(() => !autoScaling.findGroup(old), 600);
}

describe("a group with a fixed name", () => {
  it.each([
    ["the only group", []],
    ["one of two groups", [{ name: "batch", instances: 1 }]],
  ])("reaches the owner when %s is replaced under a new name", async (_, others) => {
    const world = await attachedWorld({ others });
    await replaceGroup(world, GROUP, `${GROUP}-2`);
    await world.clock.advance(600);
    expect(toldOf(world)).toEqual(QUIET);
    await world.clock.advance(600);
    expect(toldOf(world)).toEqual(TOLD);
    expect(world.ports.findings[0].why).toMatch(/no group nomad-clients\..*prefix/);

    world.cluster.addGroup({ name: GROUP, instances: 1 });
    await world.clock.advance(420);
    expect(toldOf(world)).toEqual(ENDED);
  });

  it("reaches the owner while it lacks its terminate hook, although it has another tool's", async () => {
    const world = await attachedWorld();
    const { autoScaling, faults } = world.cluster.aws;
    const [hook] = hooksOf(world);
    await world.clock.advance(1_800);
    expect(toldOf(world)).toEqual(QUIET);

    autoScaling.deleteHook(GROUP, hook.name);
    autoScaling.putHook(GROUP, { name: "backup", transition: "terminating" });
    await world.clock.advance(1_020);
    expect(toldOf(world)).toEqual(TOLD);
    expect(world.ports.findings[0].command).toContain(
      `put-lifecycle-hook --auto-scaling-group-name ${GROUP} --lifecycle-hook-name drover-terminate`,
    );
    expect(hooksOf(world).map(({ name }) => name)).toEqual(["backup"]);

    faults.deny("autoscaling:DescribeLifecycleHooks", 1);
    await world.clock.advance(180);
    expect(toldOf(world).findings).toEqual(TOLD.findings);
    autoScaling.putHook(GROUP, { name: hook.name, transition: "terminating" });
    await world.clock.advance(420);
    expect(toldOf(world).findings).toEqual(ENDED.findings);
  });
});

describe("keepTerminateHook", () => {
  const start = (entry = {}, options = {}) =>
    attachedWorld({
      hooks: [],
      config: {
        groups: [{ name: GROUP, ...AS_FOUND.policies, keepTerminateHook: true, ...entry }],
      },
      ...options,
    });

  it("adds a hook that outlasts the longest drain", async () => {
    const world = await start({ drain: { timeoutSeconds: 86_400 } });
    expect(hooksOf(world)).toMatchObject([
      {
        name: "drover-terminate",
        transition: "terminating",
        heartbeatTimeoutSeconds: 864,
        defaultResult: "CONTINUE",
      },
    ]);
    expect(world.ports.table.partition("capacity").map(({ text }) => text)).toEqual([
      `added the terminate hook drover-terminate to ${GROUP}`,
    ]);
  });

  it.each(["terminating", "launching"])(
    "changes no existing %s hook of that name",
    async (transition) => {
      const hook = { name: "drover-terminate", transition, heartbeatTimeoutSeconds: 77 };
      expect(hooksOf(await start({}, { hooks: [hook] }))).toMatchObject([hook]);
    },
  );

  it.each([
    ["observe", 0],
    ["pause", 1],
  ] as const)("adds none in the mode %s, and sends %i findings", async (mode, count) => {
    const world = await start();
    world.control.turn(mode);
    world.cluster.aws.autoScaling.deleteHook(GROUP, "drover-terminate");
    await world.clock.advance(1_020);
    expect(hooksOf(world)).toEqual([]);
    expect(world.ports.findings).toHaveLength(count);
    expect(reportOf(world).missingHooks).toMatchObject([
      { why: expect.stringContaining("only in the mode act") },
    ]);
  });

  it("adds none to a group whose maximum is 0, and needs none there", async () => {
    const world = await start();
    const { autoScaling } = world.cluster.aws;
    autoScaling.updateGroup(GROUP, { min: 0, max: 0 });
    autoScaling.deleteHook(GROUP, "drover-terminate");
    await world.clock.advance(1_020);
    expect([hooksOf(world), toldOf(world).findings]).toEqual([[], []]);
  });
});

describe("a prefix", () => {
  const start = (hooks = []) =>
    attachedWorld(
      {
        hooks,
        image: IMAGE,
        config: { groups: [{ prefix: GROUP, ...AS_FOUND.policies, keepTerminateHook: true }] },
      },
      { id: "web", count: 2, check: true, warmUpSeconds: 20, stopTakesSeconds: 5 },
    );

  it("follows a group that is replaced twice, without a moment in which the service is down", async () => {
    const world = await start();
    const { nomad, killed } = world.cluster;
    let fewest = 2;
    const count = () => {
      fewest = Math.min(fewest, nomad.serving("web").length);
      world.clock.in(0.25, count);
    };
    count();
    for (const [old, name] of [
      [GROUP, `${GROUP}-green`],
      [`${GROUP}-green`, `${GROUP}-blue`],
    ]) {
      await replaceGroup(world, old, name);
      await world.clock.advance(1_800);
      expect(nomad.serving("web")).toHaveLength(2);
      expect(nomad.state.nodes.size).toBe(3);
      expect(coverageOf(world)).toEqual({ inService: 3, watched: 3, awaited: 0, gaps: [] });
    }
    expect([fewest, killed]).toEqual([1, []]);
    expect(toldOf(world)).toEqual(QUIET);
    expect(world.outcomes("drain-client")).toEqual(Array(6).fill("drained"));
  });

  it("has the nodes of a new group healed and drained on request", async () => {
    const world = await start();
    const [id, other] = world.cluster.addGroup({ name: `${GROUP}-2`, instances: 3, image: IMAGE });
    world.stop(id, "nomad");
    await world.clock.advance(600);
    expect(world.restarts(id)).toHaveLength(1);
    ask(world, "Drain Nodes", { nodes: [other] });
    await world.clock.advance(300);
    expect(world.node(other).lastDrain?.status).toBe("complete");
  });

  it("is no group for a roll", async () => {
    const world = await start();
    ask(world, "Roll Group", { group: `${GROUP}*`, instances: "all" });
    await world.clock.advance(600);
    expect(world.members()).toEqual(world.instances);
    expect(world.ports.table.partition(RUNS_PARTITION)).toMatchObject([
      { finished: { outcome: "refused" } },
    ]);
  });

  it("does not select a group that only contains it", async () => {
    const world = await start();
    world.cluster.addGroup({ name: `old-${GROUP}`, instances: 2, hooks: [] });
    await world.clock.advance(120);
    expect([coverageOf(world).inService, hooksOf(world, `old-${GROUP}`)]).toEqual([3, []]);
  });

  it("has one mode, so a replacement does not escape a group's pause", async () => {
    const world = await start();
    ask(world, "Set Mode", { mode: "pause", group: GROUP, for: "2h" });
    await world.clock.advance(30);
    const [id] = world.cluster.addGroup({
      name: `${GROUP}-2`,
      instances: 3,
      image: IMAGE,
      hooks: [],
    });
    world.stop(id, "nomad");
    await world.clock.advance(600);
    expect([world.restarts(), hooksOf(world, `${GROUP}-2`)]).toEqual([[], []]);
    ask(world, "Set Mode", { mode: "act", group: `${GROUP}-2` });
    await world.clock.advance(600);
    expect(world.restarts(id)).toHaveLength(1);
  });

  it("is not bound to the mode of a shorter prefix that the file had before", async () => {
    const world = await start();
    world.ports.table.put({ ...CONTROL_ITEM, groups: { "nomad-*": { mode: "act" } } });
    ask(world, "Set Mode", { mode: "pause", group: GROUP, for: "2h" });
    await world.clock.advance(30);
    world.stop(world.first, "nomad");
    await world.clock.advance(600);
    expect(world.restarts()).toEqual([]);
  });

  it("is reported without a group, and the nodes of a deleted group are still purged", async () => {
    const world = await start();
    const { autoScaling } = world.cluster.aws;
    world.loseEvents();
    autoScaling.deleteHook(GROUP, "drover-terminate");
    autoScaling.destroyGroup(GROUP);
    await world.clock.advance(1_200);
    expect(world.cluster.nomad.state.nodes.size).toBe(0);
    expect(world.ports.findings).toContainEqual(
      expect.objectContaining({
        subject: `${GROUP}*`,
        why: expect.stringContaining(`No Auto Scaling group begins with ${GROUP}`),
      }),
    );
  });
});
