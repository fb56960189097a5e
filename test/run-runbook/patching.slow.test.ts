import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { RUNS_PARTITION, TABLE } from "../../core/contracts/stored/table.ts";
import { outsideGate } from "../helpers/gate.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { BAD, HOUR, NEW, OLD, OPENS_SECONDS, PATCHING, Patched } from "../helpers/patching.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const WEB = { id: "web", count: 4, stopTakesSeconds: 3 };
const between = (from: string, to: string) => ({ maxAgeDays: 21, windows: [{ from, to }] });
const timeOf = (at?: Date) => at?.toISOString().slice(11, 16);

it("replaces the servers and then the clients from the newest image, inside the window", async () => {
  const world = new Patched({ servers: { patching: PATCHING } });
  world.nomad.registerJob(WEB);
  world.publish(NEW);
  await world.clock.advance(OPENS_SECONDS - 60);
  expect([world.launches("servers"), world.launches()]).toEqual([OLD, OLD]);

  const servers = await world.ended("servers");
  expect(servers).toMatchObject({
    id: "patch:local-servers:2026-01-01T00:10",
    asked: {
      by: "patching",
      why: `image ${OLD} would be older than 21 days at the next maintenance window`,
    },
    finished: { outcome: "done" },
  });
  expect(world.imagesOf("servers")).toEqual([NEW, NEW, NEW]);
  expect(world.imagesOf()).toEqual([OLD, OLD]);

  const clients = await world.ended();
  expect(clients.finished?.why).toBe("2 instances were replaced, and none is outdated");
  expect(world.said(clients.id)).toMatch(
    new RegExp(
      `run ${servers.id} has to finish first.*image to ${NEW} instead of ${OLD}.*passed its trial`,
      "s",
    ),
  );
  expect(world.imagesOf()).toEqual([NEW, NEW]);
  expect(world.killed).toEqual([]);
  expect(world.isComplete).toBe(true);
});

describe("a bad image", () => {
  it("costs one trial node, and no scale-out, healing, other pool or later window gets it", async () => {
    const windows = [
      { from: "00:10", to: "00:45" },
      { from: "00:50", to: "01:05" },
      { from: "01:10", to: "02:00" },
    ];
    const patching = { maxAgeDays: 21, windows };
    const world = new Patched({ pools: { default: { patching }, other: { size: 1, patching } } });
    world.nomad.registerJob(WEB);
    world.publish(BAD);
    const run = await world.ended();
    expect(run.finished?.outcome).toBe("stopped");
    expect(run.finished?.why).toContain(`image ${BAD} is rejected, since i-`);
    expect(world.said(run.id)).toContain(`image to ${OLD} again, since ${BAD} was rejected`);

    const { autoScaling } = world.aws;
    const healthy = [...world.groupOf("default").members.values()].find((each) => each.healthy);
    autoScaling.setInstanceHealth(healthy?.instanceId ?? "", false, false);
    autoScaling.setDesiredCapacity("local-default", 3);
    await world.clock.until(() => timeOf(world.clock.now()) === "01:06", HOUR);
    expect(world.imagesOf()).toEqual([OLD, OLD, OLD]);
    expect(world.groupOf("other").launchTemplate.latest).toBe(1);
    expect(world.runsOf()).toHaveLength(1);
    expect(world.counted).toContain(METRICS.imageRejected);
    expect(world.killed).toEqual([]);
    // The rejection outlives the history.
    const item = world.table.get({ [TABLE.partitionKey]: RUNS_PARTITION, [TABLE.sortKey]: run.id });
    expect(Number(item?.[TABLE.expiresAt]) * 1_000).toBeGreaterThan(Date.parse("2026-12-31"));

    world.publish(NEW);
    expect((await world.ended("default", 2)).finished?.outcome).toBe("done");
    expect(new Set(world.imagesOf())).toEqual(new Set([NEW]));
  });

  outsideGate(() => {
    it("leaves every server in place, and reaches no client", async () => {
      const world = new Patched({ servers: { patching: PATCHING } });
      world.publish(BAD);
      await world.clock.advance(OPENS_SECONDS - 60);
      const old = world.serverIds();
      expect((await world.ended("servers")).patch?.verdict).toBe("rejected");
      expect(world.launches("servers")).toBe(OLD);
      expect(world.said((await world.ended()).id)).toContain(
        `the newest image, ${BAD}, was rejected`,
      );
      await world.settle();
      expect(world.imagesOf("servers")).toEqual([OLD, OLD, OLD]);
      expect(world.serverIds().filter((id) => old.includes(id)).length).toBeGreaterThanOrEqual(2);
      expect(world.groupOf("default").launchTemplate.latest).toBe(1);
    });

    it("is rejected although a deployment has set it, and taken back when one sets it again, after a pause", async () => {
      const world = new Patched();
      world.publish(BAD);
      world.deploy("default", BAD);
      expect((await world.ended()).patch?.verdict).toBe("rejected");
      expect(world.launches()).toBe(OLD);

      world.turn("pause");
      world.deploy("default", BAD);
      await world.clock.advance(600);
      expect(world.launches()).toBe(BAD);
      world.turn("act");
      const run = await world.ended("default", 2, 120);
      expect(world.said(run.id)).toMatch(/mode of the group is pause.*image to ami-\w+ again/s);
      expect(world.launches()).toBe(OLD);
    });

    it("is not blamed if EC2 launches no machine", async () => {
      const world = new Patched({ pools: { default: { size: 3 } } });
      world.publish(NEW);
      await world.clock.until(() => world.runsOf()[0]?.patch?.verdict === "passed", 2 * HOUR);
      world.machines.setImage("local-default", { failure: { kind: "no-nomad" } });
      world.aws.autoScaling.setLacksCapacity("local-default", true);
      const run = await world.ended();
      expect(run.finished?.why).toContain("no replacement became healthy");
      expect([run.patch?.verdict, world.launches()]).toEqual(["passed", NEW]);
    });

    it("is rejected after its trial if later machines fail, but the former one is not if they go on failing", async () => {
      const windows = [
        { from: "00:10", to: "01:05" },
        { from: "01:20", to: "02:15" },
      ];
      const world = new Patched({
        pools: { default: { size: 3, patching: { maxAgeDays: 21, windows } } },
      });
      const image = { introductionPath: "/drover/local/nodes", datacenter: world.aws.region };
      const broken = { ...image, failure: { kind: "no-nomad" } } as const;
      world.publish(NEW);
      await world.clock.until(() => world.runsOf()[0]?.patch?.verdict === "passed", 2 * HOUR);
      world.machines.setImage("local-default", broken);
      const run = await world.ended();
      expect(run.finished?.why).toContain("no replacement became healthy");
      expect([run.patch?.verdict, world.launches()]).toEqual(["rejected", OLD]);

      world.machines.setImage("local-default", image);
      await world.clock.until(() => world.runsOf().length === 2, HOUR);
      world.machines.setImage("local-default", broken);
      const { patch, finished } = await world.ended("default", 2);
      expect([patch?.image, patch?.verdict]).toEqual([OLD, undefined]);
      expect(finished?.why).toContain("no replacement became healthy");
    });

    it("does not stay in a warm pool", async () => {
      const world = new Patched({ pools: { default: { size: 1, warmPool: 1 } } });
      world.publish(BAD);
      const run = await world.ended();
      expect(run.patch?.verdict).toBe("rejected");
      expect(world.said(run.id)).toContain("in the warm pool, since their image was rejected");
      await world.clock.advance(HOUR / 2);
      expect(world.imagesOf()).toEqual([OLD, OLD]);
    });

    it("gets another trial when an operator continues the run", async () => {
      const world = new Patched({ pools: { default: { size: 1 } } });
      world.publish(BAD);
      const { id } = await world.ended();
      await world.clock.advance(HOUR / 2);
      // The cause lay elsewhere.
      const image = { introductionPath: "/drover/local/nodes", datacenter: world.aws.region };
      world.machines.setImage("local-default", image);
      world.ask("Continue Run", { run: id });
      await world.clock.advance(60);
      expect(await world.ended()).toMatchObject({ patch: { verdict: "passed" } });
      expect(world.imagesOf()).toEqual([BAD]);
    });
  });
});

outsideGate(() => {
  describe("at the end of the window", () => {
    it("the trial is finished, and the other machines wait for the next window", async () => {
      const world = new Patched({ pools: { default: { patching: between("00:10", "00:22") } } });
      world.publish(NEW);
      const run = await world.ended();
      expect(run).toMatchObject({ patch: { verdict: "passed" }, finished: { outcome: "stopped" } });
      await world.clock.advance(HOUR);
      expect(world.imagesOf()).toEqual([OLD, NEW]);
      expect(world.launches()).toBe(NEW);
    });

    it("an image that no node could try is taken back, and not rejected", async () => {
      const pools = { default: { size: 1, patching: between("00:10", "00:40") } };
      const world = new Patched({ pools });
      world.nomad.registerJob({ id: "ledger" });
      world.publish(NEW);
      const run = await world.ended();
      expect(timeOf(run.finished?.at)).toMatch(/^00:1/);
      expect(world.said(run.id)).toContain(`${NEW} has not finished its trial`);
      expect([world.launches(), ...world.imagesOf()]).toEqual([OLD, OLD]);
      expect(world.counted).not.toContain(METRICS.imageRejected);
    });
  });

  it("an image whose trial an outage has ended is taken back afterwards", async () => {
    const world = new Patched({ pools: { default: { size: 1 } } });
    world.publish(NEW);
    await world.clock.until(() => world.launches() === NEW, 2 * HOUR);
    world.aws.faults.breakDown("ec2:DescribeImages");
    expect((await world.ended()).finished?.outcome).toBe("incomplete");
    world.aws.faults.heal();
    await world.clock.advance(900);
    expect(world.launches()).toBe(OLD);
    expect(world.runsOf()).toHaveLength(2);
  });

  it("an image that was taken back without a verdict stays when a deployment brings it", async () => {
    const world = new Patched({ pools: { default: { size: 1 } } });
    world.aws.autoScaling.protectInstances("local-default", [
      ...world.groupOf("default").members.keys(),
    ]);
    world.publish(NEW);
    expect([(await world.ended()).finished?.outcome, world.launches()]).toEqual([
      "incomplete",
      OLD,
    ]);
    world.deploy("default", NEW);
    await world.clock.advance(600);
    expect(world.launches()).toBe(NEW);
  });

  it("an empty pool gets an image only when it has passed in another group", async () => {
    const world = new Patched({ pools: { batch: { size: 0 }, default: { size: 1 } } });
    world.publish(NEW);
    await world.clock.advance(OPENS_SECONDS + 600);
    expect([world.launches(), world.launches("batch")]).toEqual([NEW, OLD]);
    await world.ended("batch");
    expect(world.launches("batch")).toBe(NEW);
  });

  it("a warm pool's old instances prove nothing, and are replaced, too", async () => {
    const world = new Patched({ pools: { default: { size: 2, warmPool: 1 } } });
    world.publish(NEW);
    expect((await world.ended()).finished?.outcome).toBe("done");
    expect(world.imagesOf()).toEqual([NEW, NEW, NEW]);
  });

  it("a run stops, and leaves the image alone, when a deployment sets another", async () => {
    const world = new Patched();
    world.publish(NEW);
    await world.clock.advance(OPENS_SECONDS + 600);
    world.age("ami-0123", 0);
    world.deploy("default", "ami-0123");
    expect((await world.ended()).finished?.why).toContain("somebody else has changed the image");
    expect(world.launches()).toBe("ami-0123");
  });

  it("a run that had no image to set leaves that of a deployment alone, too", async () => {
    const world = new Patched();
    world.publish(NEW);
    world.deploy("default", NEW);
    await world.clock.advance(OPENS_SECONDS + 600);
    world.age("ami-0123", 0);
    world.deploy("default", "ami-0123");
    expect((await world.ended()).finished?.why).toContain("somebody else has changed the image");
    expect(world.launches()).toBe("ami-0123");
  });

  it("attempts that Auto Scaling refuses add only one version to the launch template", async () => {
    const world = new Patched();
    world.aws.faults.deny("autoscaling:UpdateAutoScalingGroup");
    world.publish(NEW);
    expect((await world.ended()).finished?.outcome).toBe("incomplete");
    expect(world.groupOf("default").launchTemplate.latest).toBe(2);
  });

  it.each([
    ["observe", `would have set the group's image to ${NEW}`],
    ["pause", "the mode of the group is pause"],
  ] as const)("in the mode %s nothing changes, and the history says so", async (mode, text) => {
    const world = new Patched({ pools: { default: { patching: between("00:10", "00:40") } } });
    await world.clock.advance(OPENS_SECONDS - 60);
    world.turn(mode);
    world.publish(NEW);
    const members = [...world.groupOf("default").members.keys()];
    expect(world.said((await world.ended()).id)).toContain(text);
    await world.clock.advance(1_800);
    expect(world.runsOf()).toHaveLength(1);
    expect(world.groupOf("default").launchTemplate.latest).toBe(1);
    expect([...world.groupOf("default").members.keys()]).toEqual(members);
  });

  it.each<[string, (world: Patched) => void]>([
    ["nothing is published", () => {}],
    ["the newest is the same", (world) => world.publish(OLD)],
    [
      "the newest can't be launched yet",
      (world) => {
        world.publish(NEW);
        world.aws.ec2.images.set(NEW, { createdAt: world.clock.now(), state: "pending" });
      },
    ],
  ])("an old image raises the alarm, and young machines stay, if %s", async (_what, prepare) => {
    const world = new Patched();
    prepare(world);
    world.age(OLD, 50);
    await world.clock.advance(OPENS_SECONDS + 300);
    expect(world.counted).not.toContain(METRICS.imageTooOld);
    const createdAt = new Date("2025-09-01");
    world.aws.ec2.images.set(OLD, { createdAt, isDeprecated: true });
    await world.clock.advance(300);
    expect(world.counted).toContain(METRICS.imageTooOld);
    expect(world.runsOf()).toEqual([]);
  });

  it("a pinned image stays", async () => {
    const world = new Patched({ pools: { default: { imageId: OLD }, other: { size: 1 } } });
    world.publish(NEW);
    await world.ended("other");
    expect(world.runsOf()).toEqual([]);
  });

  describe("an attached group", () => {
    const group = { instances: 2, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
    const attached = (patching?: { maxAgeDays: number; windows?: object[] }) =>
      Runbooks.atWork({ group, policies: { patching }, config: WHOLE_CLUSTER }, WEB);

    it("has its machines replaced in the last window before their maximum age, from its own template", async () => {
      const windows = [{ from: "22:00", to: "02:00" }];
      const scenario = await attached({ maxAgeDays: 2, windows });
      // Launched on Thursday the 1st at midnight, they can wait for Friday's window. Their successors
      // can wait for Sunday's.
      await scenario.clock.advance(4 * 24 * HOUR);
      expect(scenario.runs()).toMatchObject([
        { id: `patch:${GROUP}:2026-01-02T22:00`, finished: { outcome: "done" } },
        { id: `patch:${GROUP}:2026-01-04T22:00`, finished: { outcome: "done" } },
      ]);
      expect(scenario.cluster.aws.autoScaling.group(GROUP).launchTemplate.latest).toBe(1);
      expect(scenario.cluster.killed).toEqual([]);
      expect(scenario.metric(METRICS.patchingOverdue)).toBe(0);
    });

    it("raises the alarm for a machine that can't be replaced", async () => {
      const scenario = await attached({ maxAgeDays: 1 });
      scenario.cluster.aws.autoScaling.protectInstances(GROUP, [scenario.first]);
      await scenario.clock.advance(47 * HOUR);
      expect(scenario.runs()[0]?.finished?.why).toContain("is protected from scale-in");
      expect(scenario.metric(METRICS.patchingOverdue)).toBe(0);
      await scenario.clock.advance(2 * HOUR);
      expect(scenario.metric(METRICS.patchingOverdue)).toBeGreaterThan(1);
    });

    it("is left alone without the setting", async () => {
      const scenario = await attached(undefined);
      scenario.cluster.aws.ec2.images.set(OLD, { createdAt: new Date("2020-01-01") });
      await scenario.clock.advance(49 * HOUR);
      expect(scenario.runs()).toEqual([]);
      expect(scenario.metric(METRICS.imageTooOld)).toBe(0);
    });
  });

  it.each([
    [NEW, "done", [NEW, NEW]],
    [BAD, "stopped", [OLD, OLD]],
  ])(
    "with capacity, a machine from %s joins first, and the run ends as %s",
    async (image, outcome, images) => {
      const world = new Patched({ pools: { default: { capacity: { shrink: "never" } } } });
      const [first] = world.groupOf("default").members.keys();
      world.publish(image);
      await world.clock.until(() => world.imagesOf().length === 3, HOUR);
      expect(world.nomad.state.nodes.values().some(({ lastDrain }) => lastDrain)).toBe(false);
      const run = await world.ended();
      await world.clock.advance(600);
      expect(run).toMatchObject({
        finished: { outcome },
        patch: { verdict: image === NEW ? "passed" : "rejected" },
      });
      expect([world.imagesOf(), world.launches()]).toEqual([images, images[0]]);
      expect(world.groupOf("default").members.has(first)).toBe(image === BAD);
    },
  );

  it("a machine with local data stays, and the outcome names the job and the rule that would allow it", async () => {
    const world = new Patched({ pools: { default: { events: { patienceSeconds: 600 } } } });
    world.nomad.registerJob({ id: "db", dockerVolumes: ["/srv/db:/data"] });
    world.publish(NEW);
    const { finished, stayed } = await world.ended();
    expect([finished?.outcome, stayed?.length]).toEqual(["incomplete", 1]);
    expect(finished?.why).toContain('{ namespace: "default", job: "db", leaveData: true }');
    expect(world.imagesOf()).toEqual([OLD, NEW]);
  });

  // A clean-up deregisters old images (CloudSnorkel/cdk-github-runners#992), and the group can launch nothing.
  it("a group whose image is deleted launches the newest one at once", async () => {
    const world = new Patched();
    world.publish(NEW);
    world.aws.ec2.images.delete(OLD);
    await world.clock.advance(OPENS_SECONDS - 60);
    expect(world.launches()).toBe(NEW);
    expect(world.said((await world.ended()).id)).toContain(`${OLD} no longer exists`);
  });

  it("a deleted image for which there is no other raises the alarm", async () => {
    const world = new Patched();
    world.age(OLD, 1);
    world.publish(OLD);
    await world.clock.advance(400);
    expect(world.counted).not.toContain(METRICS.imageTooOld);
    world.aws.ec2.images.delete(OLD);
    await world.clock.advance(400);
    expect(world.counted).toContain(METRICS.imageTooOld);
  });
});
