// An exception of an invariant applies only while its reason holds.
import { describe, expect, it } from "vitest";
import { INGRESS } from "../helpers/load-balancer.ts";
import { FROM_INIT } from "./convergence.ts";
import { DATA_JOB, hostHangs } from "./hangs.ts";
import { play } from "./simulate.ts";

/** Longer than a service may be down. */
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

  const downAfter = (happening) =>
    breachesOf(
      INVARIANT,
      { ...FROM_INIT, jobs: JOBS, capacity: { minSize: 3, maxSize: 3 } },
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
  const goesDown = (nomad, node) => nomad.stopAgent(node.id);

  /** Shows the invariants a drain as if Drover had ordered it, 60 s after the change to the first node. */
  const breachesAfter = (change) =>
    breachesOf("no drain stops the ingress of a registered target", SETTING, (world) => {
      const node = world.findNode(world.first);
      const request = { ignoreSystemJobs: false, meta: {} };
      change(world.cluster.nomad, node, world);
      world.later(60, async () => {
        for (const each of world.between)
          await each(async () => undefined, "nomad.drain", [node.id, request]);
      });
    });

  it("is excused while the node's ingress is lost", async () => {
    expect(await breachesAfter(goesDown)).toEqual([]);
  });

  it.each([
    ["the ingress runs", () => undefined],
    [
      "Nomad has replaced a lost ingress",
      (nomad, node, world) => {
        goesDown(nomad, node);
        world.later(35, () => nomad.startAgent(node.id));
        // The lost ingress holds the static port until its task has stopped.
        world.later(55, () => nomad.evaluateNode(node));
      },
    ],
    [
      "an earlier drain has stopped the ingress",
      (nomad, node) =>
        nomad.writes.drain(
          node,
          { deadlineNanoseconds: -1, ignoreSystemJobs: false },
          { meta: null },
        ),
    ],
  ])("is a breach if %s", async (_, change) => {
    expect(await breachesAfter(change)).toEqual([expect.stringMatching(/is InService$/)]);
  });
});
