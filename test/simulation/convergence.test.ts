import { describe, expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { capacity } from "../../local/aws/auto-scaling/group.ts";
import { outsideGate } from "../helpers/gate.ts";
import { agentsDie, FROM_INIT, launchesFail } from "./convergence.ts";
import { DATA_JOB, hostHangs } from "./hangs.ts";
import { play, tellStory } from "./simulate.ts";
import { badImage, dependencyFails, nodeFailsTasks } from "./task-faults.ts";

const setting = {
  ...FROM_INIT,
  seed: 1,
  instances: 3,
  jobs: [{ id: "web", count: 3, memoryMb: 35_000 }],
  capacity: { minSize: 1, maxSize: 6 },
};

/** Two of three nodes break for good, launches fail for a while, and a batch job needs two more nodes. */
const scenes = [
  agentsDie(2, "nomad", true),
  launchesFail("no-nomad", 600),
  ({ cluster: { nomad } }) =>
    void nomad.registerJob({
      id: "render",
      type: "batch",
      count: 2,
      memoryMb: 35_000,
      runsSeconds: 600,
    }),
].map((happening) => ({ at: 0, happening }));

const SECONDS = 4_500;

it("a cluster from drover init converges", async () => {
  const played = await play({ setting, scenes }, SECONDS);
  expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
});

outsideGate(() => {
  it("a service returns soon after 90 minutes in which no node could start its tasks", async () => {
    const jobs = [
      { id: "web", count: 3, memoryMb: 14_000, check: true },
      { id: "db", count: 1, memoryMb: 14_000, disk: { sticky: true } },
    ];
    const replaceOthers = (world) => {
      const others = world.members().filter((id) => id !== world.first);
      for (const id of others) world.cluster.aws.autoScaling.terminateInstance(id, false);
    };
    // By then the pool has shrunk to two nodes. The database keeps the broken one, on which `web` fails after each probe.
    const scenes = [
      { at: 1, happening: nodeFailsTasks({ how: "setup" }, (world) => world.first) },
      { at: 27, happening: launchesFail("no-nomad", 5_400) },
      { at: 36, happening: replaceOthers },
      { at: 55, happening: (world) => void world.launch(1) },
    ];
    const asFound = {
      isNamedAfterHost: true,
      hasConsul: true,
      pools: [],
      withoutLaunchHook: { bootSeconds: 177 },
    };
    const played = await play(
      { setting: { ...setting, seed: 708_822, binPacking: false, jobs, asFound }, scenes },
      3 * 3_600,
    );
    expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
  });

  it("it converges when a zone returns, and Auto Scaling evens the group out", async () => {
    const sizes: number[][] = [];
    const happening = (world) => {
      const { group, cluster } = world;
      const count = () =>
        sizes.push(
          group.zones.map((zone) => capacity(group).filter((each) => each.zone === zone).length),
        );
      cluster.aws.autoScaling.setExhaustedZones(group.name, group.zones.slice(2));
      cluster.nomad.registerJob({ id: "api", count: 3, memoryMb: 35_000 });
      world.later(600, () => {
        count();
        cluster.aws.autoScaling.setExhaustedZones(group.name, []);
      });
      world.later(1_500, count);
      return "the pool grows while a zone has no instances";
    };
    const played = await play({ setting, scenes: [{ at: 0, happening }] }, SECONDS);
    expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
    expect(sizes).toEqual([
      [3, 2, 1],
      [2, 2, 2],
    ]);
  });

  it.each([
    [
      "healing",
      /^hints.send .*"replace"|^commands.restart/,
      undefined,
      "in the end every node works",
    ],
    ["growing", /^groups.setSize/, undefined, "in the end no job waits that a node would help"],
    ["shrinking", /^hints.send .*"scaleIn"/, undefined, "in the end no instance is needless"],
    ["the breakers' retry", /^trials.ask/, new Date("2030-01-01"), "in the end every node works"],
  ])("it does not converge without %s", async (_, call, answer, invariant) => {
    const disable = (world) =>
      void world.between.add(async (carryOut, name, args) =>
        call.test(name === "hints.send" ? `${name} ${JSON.stringify(args)}` : name)
          ? answer
          : carryOut(),
      );
    const { breaches } = await play(
      { setting, scenes: [{ at: 0, happening: disable }, ...scenes] },
      SECONDS,
    );
    expect(breaches.map((each) => each.invariant)).toEqual(
      expect.arrayContaining(["the cluster converges, and stays so", invariant]),
    );
  });

  it.each([
    ["is dropped", async () => "done", "in the end a host that a reboot cures is back"],
    [
      "is repeated",
      (carryOut) => carryOut().then(carryOut),
      "Drover reboots only a hung host, once, and never gives up its data",
    ],
  ])("it notices if the reboot of a hung host %s", async (_, sabotage, invariant) => {
    const happening = (world) => {
      world.between.add((carryOut, name) =>
        name === "compute.reboot" ? sabotage(carryOut) : carryOut(),
      );
      return hostHangs("curable")(world);
    };
    const story = { setting: { ...setting, jobs: [DATA_JOB] }, scenes: [{ at: 0, happening }] };
    const { breaches } = await play(story, SECONDS);
    expect(breaches.map((each) => each.invariant)).toContain(invariant);
  });

  describe("faults that only tasks show", () => {
    const jobs = [
      { id: "web", count: 3, memoryMb: 35_000, check: true },
      { id: "wiki", count: 1, memoryMb: 24_000, check: true },
      { id: "ingress", type: "system", memoryMb: 100 },
    ];
    const broken = async (...happenings) => {
      const happening = (world) => happenings.map((each) => each(world)).at(-1);
      const { breaches } = await play(
        {
          setting: { ...setting, jobs, capacity: { minSize: 3, maxSize: 6 } },
          scenes: [{ at: 0, happening }],
        },
        SECONDS,
      );
      return breaches.map((each) => each.invariant);
    };
    const withoutCondition = (world) =>
      world.between.add(async (carryOut, name) =>
        /^nomad.outcomesO/.test(name) ? [] : carryOut(),
      );
    const withoutTrial = (world) => {
      world.nomadOfRuns = () => Promise.reject(new PortError("vault", "denied", "no login"));
    };

    it("a node that fails them is repaired, and only by the condition about tasks", async () => {
      const fault = nodeFailsTasks({ how: "setup" }, (world) => world.hostsOf("web")[0]);
      expect(await broken(fault)).toEqual([]);
      expect(await broken(withoutCondition, fault)).toContain(
        "in the end no service fails because of its node",
      );
    });

    it("a service leaves a node on which running tasks fail their checks, and only if Drover reads those", async () => {
      const fault = nodeFailsTasks(
        { how: "check", hitsRunning: true },
        (world) => world.hostsOf("wiki")[0],
      );
      expect(await broken(fault)).toEqual([]);
      // It only pauses the count.
      const briefHindrance = (world) => {
        world.later(300, () => world.away.add("vault"));
        world.later(420, () => world.away.clear());
      };
      expect(await broken(withoutCondition, briefHindrance, fault)).toContain(
        "a node's fault leaves no service down for more than 30 minutes where the policy lets it move",
      );
    });

    it("an outage of a database costs no node, unless the probe fails with it", async () => {
      const outage = dependencyFails("crash", 2_400, (world) => world.hostsOf("wiki")[0]);
      // On one node only: if a new instance failed its probe too, healing would stop.
      const withFailingProbe = (world) => {
        const { id } = world.findNode(world.hostsOf("wiki")[0]);
        world.between.add(async (carryOut, name, [run]) =>
          name === "nomad.readProbe" && run.nodeId === id
            ? { kind: "failed", why: "it has exited" }
            : carryOut(),
        );
      };
      // The invariant about bad images judges stories of one scene, and this outage is no image's fault.
      const amongOthers = (world) => Object.assign(world, { scenes: 2 });
      expect(await broken(amongOthers, outage)).toEqual([]);
      expect(await broken(withFailingProbe, outage)).toContain(
        "trouble of a job or of a dependency terminates no node",
      );
    });

    it("a bad image costs a service one restart there and back", async () => {
      expect(await broken(badImage("check", 2_400))).toEqual([]);
    });

    it("a system job survives an image on which it fails, and only with the trial by tasks", async () => {
      const image = badImage("setup", 2_400, ["ingress"]);
      expect(await broken(image)).toEqual([]);
      expect(await broken(withoutTrial, image)).toContain(
        "a bad image takes no service down for longer than one restart there and back",
      );
    });
  });
});
