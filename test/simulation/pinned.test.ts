// Stories in which two things coincide. An earlier release breaks an invariant in each of them.
import { expect, it } from "vitest";
import { failReads } from "./faults.ts";
import { askFor } from "./runbooks.ts";
import { play, tellStory } from "./simulate.ts";

const SETTING = {
  seed: 1,
  instances: 4,
  spot: false,
  jobs: [{ id: "web", count: 4, check: true, needs: ["vault"] }],
  drainTimeoutSeconds: 120,
  rebalance: "ignore",
  launchesFirst: false,
  budget: 1,
  nomadAheadSeconds: 0,
};

const ask = (runbook) => (world) => askFor(world, world.first, { runbook, lasts: 1_800 });
const reboot = (world) => world.maintenance.schedule(world.first, "system-reboot", 900);

/** What happens to the first node, by the second at which it does. */
const STORIES = [
  {
    name: "a cordon and a reboot do not add up to a replacement",
    setting: { health: "drain" },
    scenes: { 0: ask("Cordon Nodes"), 10: reboot },
  },
  {
    name: "cancelled maintenance drains no cordoned node",
    scenes: {
      0: ask("Cordon Nodes"),
      10: reboot,
      20: (world) => world.maintenance.cancel(world.first),
    },
    setting: { window: "saturday" },
  },
  {
    name: "a disk is awaited when Nomad fails at the drain's timeout",
    setting: { jobs: [{ id: "queue", count: 3, disk: { migrate: true, copySeconds: 200 } }] },
    scenes: {
      0: ask("Replace Nodes"),
      118(world) {
        world.hasFault = true;
        world.later(20, failReads(world, "[a-zA-Z]+"));
        return "Nomad fails for 20 s";
      },
    },
  },
  {
    name: "a drain that has waited for a surge gives way to forced work",
    setting: {
      instances: 2,
      jobs: [
        { id: "pair", count: 2, check: true, warmUpSeconds: 90 },
        { id: "single", check: true, warmUpSeconds: 25, meta: { drover_surge: "true" } },
      ],
    },
    scenes: {
      0: (world) => void world.launch(2),
      300: ask("Replace Nodes"),
      305(world) {
        world.cluster.aws.autoScaling.terminateInstance(world.instances[1], false);
        return "Auto Scaling replaces the second instance";
      },
    },
  },
  {
    name: "no drain begins while Vault is sealed",
    scenes: {
      0(world) {
        world.later(80, world.fail("vault", "sealed"));
        return "Vault is sealed for 80 s";
      },
      30: ask("Replace Nodes"),
    },
  },
  {
    name: "an instance is replaced whose client loses its name before it has joined",
    scenes: {
      0: (world) => void world.launch(),
      10: (world) => void world.turn("observe"),
      150(world) {
        const id = world.members().at(-1);
        const address = world.cluster.aws.ec2.get(id).privateIpAddress;
        const name = `ip-${address.replaceAll(".", "-")}.corp.example.com`;
        expect(world.findNode(id).eligible).toBe(false);
        world.cluster.nomad.state.updateNode(world.findNode(id), {
          name,
          address,
          attributes: {},
          meta: {},
        });
        return "the new client is restarted without EC2's metadata";
      },
      600: (world) => void world.turn("act"),
    },
  },
  {
    name: "no good replica is moved beside a failing canary",
    scenes: {
      0(world) {
        const deploy = (changes) => {
          world.changeJob("web");
          world.cluster.nomad.registerJob({ ...SETTING.jobs[0], ...changes });
        };
        deploy({ image: "bad", canaries: 1, neverHealthy: true });
        world.later(300, () => deploy({}));
        return "web gets a failing canary, and is reverted after 300 s";
      },
      60: ask("Replace Nodes"),
    },
  },
  ...[true, false].map((launchesFirst) => ({
    name: `a retirement awaits the new node (${launchesFirst ? "launch" : "terminate"} first)`,
    setting: {
      jobs: [{ id: "shop", count: 4, check: true, memoryMb: 35_000 }],
      drainTimeoutSeconds: 900,
      launchesFirst,
      asFound: { hasConsul: false, pools: [], withoutLaunchHook: { bootSeconds: 101 } },
    },
    scenes: { 0: (world) => world.maintenance.schedule(world.first, "instance-retirement", 1_265) },
  })),
  {
    name: "a down node that an operator makes eligible keeps its deadline",
    setting: { health: "drain" },
    scenes: {
      0(world) {
        const { autoScaling } = world.cluster.aws;
        autoScaling.suspendProcesses(world.group.name, ["ReplaceUnhealthy"]);
        world.later(900, () => autoScaling.resumeProcesses(world.group.name, ["ReplaceUnhealthy"]));
        return world.maintenance.schedule(world.first, "instance-retirement", 120);
      },
      500(world) {
        expect(world.findNode(world.first).status).toBe("down");
        world.byOperator(world.first, (node) =>
          world.cluster.nomad.writes.setEligibility(node, true),
        );
        return "an operator makes the down node eligible";
      },
    },
  },
  {
    name: "observe takes a drain back",
    setting: { jobs: [{ id: "report", type: "batch", count: 4, runsSeconds: 1_000 }] },
    scenes: {
      0: ask("Drain Nodes"),
      30(world) {
        world.turn("observe");
        world.later(300, () => world.turn("act"));
        return "Drover observes for 300 s";
      },
    },
  },
];

it.each(STORIES)("$name", async ({ setting, scenes }) => {
  const played = await play({
    setting: { ...SETTING, ...setting },
    scenes: Object.entries(scenes).map(([at, happening]) => ({ at: Number(at), happening })),
  });
  expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
});
