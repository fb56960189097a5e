// An exception of an invariant applies only while its reason holds.
import { describe, expect, it } from "vitest";
import { isFallback } from "../../core/contracts/stored/node-item.ts";
import { INGRESS } from "../helpers/load-balancer.ts";
import { ask } from "../helpers/runbooks.ts";
import { FROM_INIT } from "./convergence.ts";
import { DATA_JOB, hostHangs } from "./hangs.ts";
import { askFor } from "./runbooks.ts";
import { play } from "./simulate.ts";

/** How long a story goes on after its last event: longer than a service may be down. */
const SECONDS = 700;

async function breachesOf(invariant, setting, happening) {
  const story = { setting: { seed: 1, instances: 3, ...setting }, scenes: [{ at: 0, happening }] };
  const { breaches } = await play(story, SECONDS);
  return breaches.filter((each) => each.invariant === invariant).map(({ how }) => how);
}

/** Shows a call to the invariants as if Drover had made it, without carrying it out. */
async function showCall(world, name, ...args) {
  for (const each of world.between) await each(async () => undefined, name, args);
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

  it.each([
    ["is a breach if the ingress runs", () => undefined, ["run"]],
    ["is a breach while the node is down, since it may return", goesDown, ["stop"]],
  ])("%s", async (_, change, desiredStatuses) => {
    let atDrain: unknown;
    const breaches = await breachesOf(
      "no drain stops the ingress of a registered target",
      SETTING,
      (world) => {
        const node = world.findNode(world.first);
        change(world, node);
        world.later(60, async () => {
          atDrain = {
            isTarget: Boolean(world.group.members.get(world.first).target),
            desiredStatuses: [...world.cluster.nomad.state.onNode(node.id)].map(
              (each) => each.desiredStatus,
            ),
          };
          await showCall(world, "nomad.drain", node.id, { ignoreSystemJobs: false, meta: {} });
        });
      },
    );
    expect(atDrain).toEqual({ isTarget: true, desiredStatuses });
    expect(breaches).toHaveLength(1);
  });
});

const PLAIN = {
  jobs: [],
  spot: false,
  drainTimeoutSeconds: 300,
  rebalance: "ignore",
  launchesFirst: false,
  budget: 1,
  nomadAheadSeconds: 0,
};

describe("a voluntary drain while a server fails", () => {
  const INVARIANT = "no voluntary drain begins while its replacements lack Consul or Vault";
  const jobs = [{ id: "api", count: 3, check: true, needs: ["consul", "vault"] }];

  it.each(["vault", "consul"])("is excused if the file has no section %s", async (server) => {
    let isDrained = false;
    const setting = { ...PLAIN, jobs, asFound: { hasConsul: false, pools: [] } };
    const breaches = await breachesOf(INVARIANT, setting, (world) => {
      world.later(80, world.fail(server, "away"));
      world.later(30, () => askFor(world, world.first, { runbook: "Replace Nodes" }));
      world.later(60, () => {
        isDrained = Boolean(world.findNode(world.first).lastDrain);
      });
    });
    expect({ isDrained, breaches }).toEqual({ isDrained: true, breaches: [] });
  });

  it.each([
    ["vault", undefined],
    ["consul", { hasConsul: true, pools: [] }],
  ])("is a breach if the file has the section %s", async (server, asFound) => {
    const breaches = await breachesOf(INVARIANT, { ...PLAIN, jobs, asFound }, (world) => {
      world.later(80, world.fail(server, "away"));
      world.later(30, () =>
        showCall(world, "nomad.drain", world.findNode(world.first).id, { meta: {} }),
      );
    });
    expect(breaches).toEqual([expect.stringContaining(`api needs ${server}`)]);
  });
});

describe("the last replica on an instance that Drover has asked Auto Scaling to replace", () => {
  const INVARIANT = "chosen work takes no service down";
  // Each node is full.
  const jobs = [
    { id: "shop", check: true, memoryMb: 35_000 },
    { id: "web", count: 2, check: true, memoryMb: 35_000 },
  ];
  const SETTING = { ...PLAIN, jobs, singleReplica: "block", drainTimeoutSeconds: 900 };

  it("may stop at the terminate hook if a retirement had forced the replacement", async () => {
    let stateAtDrain: unknown;
    const breaches = await breachesOf(INVARIANT, SETTING, (world) => {
      const [id] = world.hostsOf("shop");
      world.cluster.nomad.onAllocationChange(({ job, migrate }) => {
        if (job.id === "shop" && migrate)
          stateAtDrain ??= [world.lifecycleState(id), world.replaced.has(id)];
      });
      return world.maintenance.schedule(id, "instance-retirement", 900);
    });
    expect({ stateAtDrain, breaches }).toEqual({
      stateAtDrain: ["Terminating:Wait", true],
      breaches: [],
    });
  });

  it("may not stop if the retirement was still far away", async () => {
    const breaches = await breachesOf(INVARIANT, SETTING, async (world) => {
      const [id] = world.hostsOf("shop");
      world.maintenance.schedule(id, "instance-retirement", 1_800);
      await showCall(world, "autoScaling.terminate", id);
      world.cluster.aws.autoScaling.terminateInstance(id, false);
    });
    expect(breaches).toEqual([expect.stringContaining("the last copy of shop")]);
  });
});

describe("a roll's drained node in the disruption budget", () => {
  /** Another node is cordoned as soon as the record of the roll's first node fulfils the condition. */
  async function cordonBeside(isReached) {
    let atCordon: unknown;
    const breaches = await breachesOf("voluntary work keeps to the budget", PLAIN, (world) => {
      // The roll waits for the budget, and meanwhile looks less often.
      askFor(world, world.instances[2], { runbook: "Cordon Nodes", lasts: 600 });
      for (const id of world.instances) world.giveChoice(id, "replace");
      world.later(10, () =>
        ask(world, "Roll Group", { group: world.group.name, instances: "all" }),
      );
      world.between.add(async (carryOut, name, [record]) => {
        const answer = await carryOut();
        if (name !== "nodes.put" || atCordon || !isReached(record)) return answer;
        const [roll] = world.unfinishedRuns().filter(({ surge }) => surge);
        atCordon = {
          isFallback: isFallback(record),
          isKnownToRoll: Boolean(roll.nodes[0].isFallback ?? roll.surge.trial?.movedAt),
        };
        const other = world.instances.find((id) => world.findNode(id).eligible);
        world.cluster.nomad.writes.setEligibility(world.findNode(other), false);
        world.cluster.nomad.writes.setEligibility(world.findNode(other), true);
        return answer;
      });
    });
    return { atCordon, count: breaches.length };
  }

  it("does not count as a fallback, even before the roll has learnt of that", async () => {
    expect(await cordonBeside(isFallback)).toEqual({
      atCordon: { isFallback: true, isKnownToRoll: false },
      count: 0,
    });
  });

  it("counts while its drain is in progress", async () => {
    expect(await cordonBeside(({ progress }) => progress.drain)).toEqual({
      atCordon: { isFallback: false, isKnownToRoll: false },
      count: 1,
    });
  });
});
