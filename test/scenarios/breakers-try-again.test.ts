// An open breaker lets one instance through after a growing pause, and closes if that works.
import { describe, expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const join = {
  timeoutSeconds: 120,
  pollSeconds: 30,
  breaker: { abandons: 1, windowSeconds: 86_400 },
};

describe("instances that never joined", () => {
  /** Three nodes work, and three more instances are in service without having joined. */
  async function withUnjoined({ kind = "no-nomad", job = undefined, ...image } = {}) {
    const world = new HealWorld({ instances: 3, join });
    const { machines, aws } = world.cluster;
    machines.setImage(GROUP, { ...image, failure: { kind } });
    if (job) world.cluster.nomad.registerJob(job);
    world.launch(3);
    await world.clock.advance(420);
    const unjoined = world.members().filter((id) => !world.instances.includes(id));
    expect(unjoined.map((id) => world.lifecycleState(id))).toEqual(Array(3).fill("InService"));
    const launches: number[] = [];
    aws.ec2.onStateChange(({ state }) => state === "running" && launches.push(+world.clock.now()));
    return { world, unjoined, launches };
  }

  it("are replaced one at a time while the fault lasts, and all together once a new one joins", async () => {
    const { world, launches } = await withUnjoined();
    await world.until(() => launches.length === 4, 7_200);
    const pauses = launches.slice(1).map((at, n) => 5 * Math.floor((at - launches[n]) / 300_000));
    expect(pauses, "minutes, rounded down to five").toEqual([20, 40, 40]);
    world.cluster.machines.setImage(GROUP, {});
    await world.until(() => launches.length >= 5, 2_700);
    await world.until(
      () => world.outcomes("join-client").filter((each) => each === "joined").length === 3,
      420,
    );
    expect(world.members()).toEqual(expect.arrayContaining(world.instances));
  });

  it("stay while their group can't launch, although the launch template changes", async () => {
    const { world, unjoined } = await withUnjoined();
    world.cluster.aws.autoScaling.suspendProcesses(GROUP, ["Launch"]);
    world.cluster.releaseImage(GROUP, {});
    await world.clock.advance(120);
    expect(unjoined.map((id) => world.lifecycleState(id))).toEqual(Array(3).fill("InService"));
  });

  it("are reported and left to healing if they are protected from scale-in", async () => {
    const { world, unjoined } = await withUnjoined();
    world.cluster.aws.autoScaling.protectInstances(GROUP, unjoined);
    expect(await world.finished(unjoined[0], 3_600)).toBe("let-in-unproven");
  });

  outsideGate(() => {
    it("are replaced at once when the launch template changes, unless an operator keeps them", async () => {
      const { world, unjoined } = await withUnjoined({ kind: "no-consul" });
      const { aws, nomad } = world.cluster;
      const [isProtected, isDrained] = unjoined;
      aws.autoScaling.protectInstances(GROUP, [isProtected]);
      const spec = { deadlineNanoseconds: 60e9, ignoreSystemJobs: false };
      nomad.writes.drain(world.node(isDrained), spec, { markEligible: false, meta: {} });
      world.cluster.releaseImage(GROUP, {});
      await world.until(() => world.serving().length === 4, 180);
      await world.clock.advance(900);
      expect(world.members().filter((id) => unjoined.includes(id))).toEqual([
        isProtected,
        isDrained,
      ]);
    });

    it.each([
      ["in the mode observe", {}, (world) => world.control.turn("observe")],
      ["in the mode pause", {}, (world) => world.control.turn("pause")],
      [
        "while they run a service",
        {
          kind: "no-consul",
          defaultIneligible: false,
          job: { id: "web", count: 6, distinctHosts: true },
        },
        (world) => expect(world.cluster.nomad.serving("web")).toHaveLength(6),
      ],
      [
        "while they hold data that a stopped job has left",
        {
          kind: "no-consul",
          defaultIneligible: false,
          job: { id: "db", count: 6, distinctHosts: true, dockerVolumes: ["/srv/db:/data"] },
        },
        async (world) => {
          await startSettledSweeping(world);
          world.cluster.nomad.stopJob("db");
        },
      ],
    ])("stay %s", async (_, options, happen) => {
      const { world, launches } = await withUnjoined(options);
      await happen(world);
      await world.clock.advance(1_200);
      expect(launches).toEqual([]);
    });

    it("do not keep a node from being healed", async () => {
      const { world } = await withUnjoined();
      world.stop(world.first, "nomad");
      await world.clock.advance(60);
      expect(await world.healed(world.first, 180)).toBe("recovered");
    });

    it("do not keep a pool from growing, even if they may not be replaced", async () => {
      const world = new Scaling({ instances: 1, policies: { join, heal: { enabled: false } } });
      const { machines } = world.cluster;
      machines.setImage(GROUP, { resources: NODE, failure: { kind: "no-nomad" } });
      world.run({ id: "render", type: "batch", count: 12 });
      await world.clock.advance(1_800);
      expect(world.size()).toBe(3);
      machines.setImage(GROUP, { resources: NODE });
      await world.until(() => world.count("render") === 12, 2_700);
      expect(world.size()).toBe(5);
    });
  });
});

describe("three of four nodes are down", () => {
  async function mostlyDown(restartHelps, job?) {
    const world = new HealWorld({ instances: 4, restartHelps, heal: { pollSeconds: 60 } });
    if (job) world.cluster.nomad.registerJob(job);
    await startSettledSweeping(world);
    for (const id of world.instances.slice(1)) world.stop(id, "nomad");
    // Nomad collects lost allocations, after which they no longer show their data.
    await world.until(() =>
      world.instances.slice(1).every((id) => world.node(id).status === "down"),
    );
    const { allocations } = world.cluster.nomad.state;
    for (const [id, each] of allocations) if (each.clientStatus === "lost") allocations.delete(id);
    await world.clock.advance(1_750);
    expect(world.restarts()).toEqual([]);
    return world;
  }
  const left = (world) => world.members().filter((id) => world.instances.includes(id));

  outsideGate(() => {
    it.each([
      ["a restart", true, 4],
      ["a replacement", false, 1],
    ])("the others follow when %s has healed one", async (_, restartHelps, kept) => {
      const world = await mostlyDown(restartHelps);
      await world.until(() => world.serving().length === 4 && left(world).length === kept, 1_800);
    });

    it("the others stay when the replacement fails, too", async () => {
      const world = await mostlyDown(false);
      world.cluster.machines.setImage(GROUP, { failure: { kind: "no-nomad" } });
      await world.clock.advance(3_000);
      expect([world.restarts().length, left(world).length]).toEqual([1, 3]);
    });

    it("the trial of an earlier outage does not count for the next", async () => {
      const world = await mostlyDown(false);
      const down = world.instances.slice(1);
      world.cluster.aws.faults.breakDown("ssm:SendCommand");
      await world.clock.advance(300);
      for (const id of down) world.start(id, "nomad");
      await world.clock.advance(300);
      world.cluster.aws.faults.heal();
      for (const id of down) world.stop(id, "nomad");
      await world.clock.advance(300);
      await world.finished(world.launchOne());
      await world.clock.advance(900);
      expect([world.restarts().length, left(world).length]).toEqual([0, 4]);
    });
  });

  it("none is replaced that may come back with local data", async () => {
    const world = await mostlyDown(false, {
      id: "db",
      count: 4,
      distinctHosts: true,
      disk: { sticky: true },
    });
    await world.clock.advance(1_500);
    expect([world.restarts().length, left(world).length]).toEqual([1, 4]);
  });
});

outsideGate(() => {
  it("a join in another zone does not close the breaker for a zone that is cut off", async () => {
    const world = new HealWorld({
      instances: 5,
      restartHelps: false,
      heal: { pollSeconds: 60 },
      group: { zones: ["a", "b"] },
    });
    const zoneOf = (id) => world.cluster.aws.ec2.get(id).zone;
    await startSettledSweeping(world);
    for (const id of world.instances) if (zoneOf(id) === "a") world.stop(id, "nomad");
    await world.until(() => world.restarts().length === 1, 2_400);
    world.cluster.aws.autoScaling.protectInstances(GROUP, world.instances);
    const id = world.launchOne();
    expect([await world.finished(id), zoneOf(id)]).toEqual(["joined", "b"]);
    await world.clock.advance(600);
    expect(world.restarts()).toHaveLength(1);
  });

  it("launches that fail for hours are one alarm and one mail, until a node has joined", async () => {
    const world = await WholeCluster.deployed(SHIPPED.init());
    const heard = () => [
      world.alarmStates("join-breaker-open"),
      world.mails.map(({ subject }) => subject),
    ];
    const start = "[shop] shop-default: new machines fail";
    world.setImage("default", { failure: () => ({ kind: "no-nomad" }) });
    world.aws.autoScaling.terminateInstance(world.serving()[0], false);
    await world.clock.advance(4 * 3_600);
    expect(heard()).toEqual([["ALARM"], [start]]);

    world.setImage("default");
    await world.clock.until(() => world.serving().length > 0, 3_600);
    await world.clock.advance(1_500);
    expect(heard()).toEqual([
      ["ALARM", "OK"],
      [start, "[shop] shop-default: a machine has joined, or the launch template has changed"],
    ]);
  });
});
