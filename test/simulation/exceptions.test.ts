// An exception of an invariant applies only while its reason holds.
import { describe, expect, it } from "vitest";
import { INGRESS } from "../helpers/load-balancer.ts";
import { FROM_INIT } from "./convergence.ts";
import { DATA_JOB, hostHangs } from "./hangs.ts";
import { play } from "./simulate.ts";

/** How long a story goes on after its last event: longer than a service may be down. */
const SECONDS = 700;

async function breachesOf(invariant, setting, happening) {
  const story = { setting: { seed: 1, instances: 3, ...setting }, scenes: [{ at: 0, happening }] };
  const { breaches } = await play(story, SECONDS);
  return breaches.filter((each) => each.invariant === invariant).map(({ how }) => how);
}

describe("a hung host with local data in a pool at its maximum", () => {
  const INVARIANT = "a bad image takes no service down for longer than one restart there and back";
  // The replicas of web fill two nodes, so wiki runs beside the data.
  const JOBS = [
    { id: "web", count: 2, memoryMb: 55_000, check: true },
    DATA_JOB,
    { id: "wiki", memoryMb: 25_000 },
  ];

  const downAfter = (happening, maxSize = 3) =>
    breachesOf(
      INVARIANT,
      { ...FROM_INIT, jobs: JOBS, capacity: { minSize: 3, maxSize } },
      (world) => {
        expect(world.hostsOf("wiki")).toEqual(world.hostsOf(DATA_JOB.id));
        happening(world);
        return hostHangs("curable")(world);
      },
    );

  it("excuses the host's services that fit nowhere else, and no other service", async () => {
    const failWeb = ({ cluster: { nomad } }) => {
      for (const each of nomad.serving("web")) nomad.setFailing(each);
    };
    expect(await downAfter(failWeb)).toEqual(["web is down"]);
  });

  it("excuses no service that would fit on a cordoned node", async () => {
    const cordonFreeNode = (world) => {
      const { nomad } = world.cluster;
      for (const id of world.hostsOf("web")) nomad.writes.setEligibility(world.findNode(id), false);
      nomad.registerJob({ ...JOBS[0], count: 1 });
    };
    expect(await downAfter(cordonFreeNode)).toContain("wiki is down");
  });

  it("excuses no service if the pool could grow", async () => {
    const neverGrows = (world) =>
      world.between.add(async (carryOut, name) =>
        name === "groups.setSize" ? undefined : carryOut(),
      );
    expect(await downAfter(neverGrows, 4)).toContain("wiki is down");
  });

  it("excuses no service once the host is terminated", async () => {
    const endsWithoutReplacement = (world) => {
      const { autoScaling, ec2 } = world.cluster.aws;
      const [id] = world.hostsOf("wiki");
      autoScaling.suspendProcesses(world.group.name, ["Launch"]);
      world.later(60, () => ec2.terminate(id));
    };
    expect(await downAfter(endsWithoutReplacement)).toContain("wiki is down");
  });
});

describe("a drain of a registered target's system jobs", () => {
  const SETTING = {
    ...FROM_INIT,
    isFromInit: undefined,
    jobs: [INGRESS],
    asFound: {
      hasConsul: false,
      pools: [],
      loadBalancer: { delaySeconds: 300, healthCheckType: "EC2" },
    },
  };
  const goesDown = ({ cluster }, node) => cluster.nomad.stopAgent(node.id);
  const returns = (world, node) => {
    goesDown(world, node);
    world.later(35, () => world.cluster.nomad.startAgent(node.id));
  };

  it.each([
    ["is excused while the node is down", goesDown, ["stop"], 0],
    [
      "is excused if the node has returned with a cordon",
      (world, node) => {
        returns(world, node);
        world.cluster.nomad.writes.setEligibility(node, false);
      },
      ["stop"],
      0,
    ],
    ["is a breach if the ingress runs", () => undefined, ["run"], 1],
    [
      "is a breach if Nomad has replaced a lost ingress",
      (world, node) => {
        returns(world, node);
        // The lost ingress holds the static port until its task has stopped.
        world.later(55, () => world.cluster.nomad.evaluateNode(node));
      },
      ["stop", "run"],
      1,
    ],
    [
      "is a breach if an earlier drain has stopped the ingress",
      ({ cluster }, node) =>
        cluster.nomad.writes.drain(
          node,
          { deadlineNanoseconds: -1, ignoreSystemJobs: false },
          { meta: null },
        ),
      ["stop"],
      1,
    ],
  ])("%s", async (_, change, desiredStatuses, count) => {
    let atDrain: unknown;
    const breaches = await breachesOf(
      "no drain stops the ingress of a registered target",
      SETTING,
      (world) => {
        const node = world.findNode(world.first);
        change(world, node);
        // The invariants see the drain as if Drover had ordered it.
        world.later(60, async () => {
          atDrain = {
            isTarget: Boolean(world.group.members.get(world.first).target),
            desiredStatuses: [...world.cluster.nomad.state.onNode(node.id)].map(
              (each) => each.desiredStatus,
            ),
          };
          const request = { ignoreSystemJobs: false, meta: {} };
          for (const each of world.between)
            await each(async () => undefined, "nomad.drain", [node.id, request]);
        });
      },
    );
    expect(atDrain).toEqual({ isTarget: true, desiredStatuses });
    expect(breaches).toHaveLength(count);
  });
});
