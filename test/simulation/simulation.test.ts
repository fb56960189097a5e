import { expect, it } from "vitest";
import { nodeKey } from "../../core/clients/aws/records.ts";
import { plusSeconds } from "../../local/clock.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import { rowsToTry } from "../helpers/crash.ts";
import { ask } from "../helpers/runbooks.ts";
import type { INVARIANTS } from "./invariants.ts";
import type { Happening } from "./operations.ts";
import { askFor } from "./runbooks.ts";
import { SERVER_INVARIANTS, simulateServers } from "./servers.ts";
import { play, simulate, tellStory } from "./simulate.ts";
import type { Between, World } from "./world.ts";

it.each(rowsToTry([1, 2, 3, 4, 5]))(
  "Drover keeps its promises in the story of seed %i",
  async (seed) => {
    const played = await simulate(seed);
    expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
  },
);

/** Has a call of Drover's not be carried out, and answered like this. */
const answering = (call: string, answer: unknown): Happening =>
  between(async (carryOut, name) => (name === call ? (answer as never) : carryOut()));

const between =
  (each: Between): Happening =>
  (world) => {
    world.between.add(each);
    return undefined;
  };

const toNodes =
  (count: number, change: (world: World, id: string) => void): Happening =>
  (world) => {
    for (const id of world.members().slice(0, count)) change(world, id);
    return undefined;
  };

const cordon = (world: World, id: string) => {
  const node = world.findNode(id);
  if (node) world.cluster.nomad.writes.setEligibility(node, false);
};

/** Runs a job, and does something to its instance once it has been healthy for a while. */
const withJob =
  (job: Omit<JobInput, "id">, act: (world: World, id: string) => void): Happening =>
  (world) => {
    const { nomad } = world.cluster;
    world.later(200, () => nomad.registerJob({ id: "victim", ...job }));
    world.later(300, () => act(world, nomad.serving("victim")[0]?.nodeName ?? ""));
    return undefined;
  };

/** Drains a node by force, and gives it work again after a minute. */
function drain(world: World, id: string): void {
  const node = world.findNode(id) ?? expect.fail();
  const { writes } = world.cluster.nomad;
  const by = { markEligible: true, meta: null };
  writes.drain(node, { deadlineNanoseconds: -1, ignoreSystemJobs: false }, by);
  world.later(60, () => writes.drain(node, null, by));
}

/** Hides from Drover that allocations and their disks are being moved, and has the instance replaced. */
function replaceBlindly(world: World, id: string): void {
  world.between.add(async (carryOut, name) => {
    const answer = await carryOut();
    if (name !== "nomad.allocations") return answer;
    return answer.map((each) => ({
      ...each,
      isMigrating: false,
      outline: { ...each.outline, disk: "plain" },
    }));
  });
  world.cluster.aws.autoScaling.terminateInstance(id, false);
}

/** Shows the invariants a call as if Drover made it. */
function asDrover(world: World, name: string, ...args: unknown[]) {
  return Promise.all(
    [...world.between].reverse().map((each) => each(async () => undefined, name, args)),
  );
}

/** For each invariant what a Drover would do that breaks it. */
const SABOTAGE: Readonly<Record<keyof typeof INVARIANTS, Happening>> = {
  "chosen work takes no service down": withJob({}, drain),
  "chosen work stops nothing that fits nowhere": withJob({ count: 4, distinctHosts: true }, drain),
  "chosen work ends no batch job": withJob({ type: "batch" }, drain),
  "no disk is lost while there is time to copy it": withJob(
    { disk: { migrate: true, copySeconds: 100 } },
    replaceBlindly,
  ),
  "chosen work leaves no data behind": withJob({ count: 2, disk: { sticky: true } }, drain),
  "no local data ends without a snapshot": withJob(
    { dockerVolumes: ["/srv:/srv"] },
    (world, id) => {
      answering("snapshots.create", [{ id: "snap-0", state: "completed" }])(world);
      world.cluster.aws.autoScaling.terminateInstance(id, false);
    },
  ),
  "no action of Drover loses a shard": withJob(
    { count: 2, dockerVolumes: ["/srv:/srv"] },
    (world, id) => ask(world, "Replace Nodes", { nodes: [id], acceptDataLoss: ["victim"] }),
  ),
  "no termination by Drover loses data that nobody has given up": withJob(
    { count: 2, dockerVolumes: ["/srv:/srv"] },
    (world, id) => {
      // EC2 drops the tags, and Drover takes a request for the owner's consent.
      const { volumes } = world.cluster.aws.ec2;
      for (const { tags } of volumes.of(id)) delete tags["drover:recycle-bin"];
      answering("disks.tag", "done")(world);
      answering("snapshots.create", [{ id: "snap-0", state: "completed" }])(world);
      ask(world, "Replace Nodes", { nodes: [id], acceptDataLoss: ["victim"] });
    },
  ),
  "a roll's cordon costs no disk": (world) => {
    const { nomad, aws } = world.cluster;
    // Drover takes every node for eligible.
    world.between.add(async (carryOut, name) => {
      const answer = await carryOut();
      if (name !== "nomad.pool") return answer;
      return (answer as object[]).map((each) => ({ ...each, eligible: true })) as never;
    });
    return withJob({ disk: { migrate: true } }, (_world, id) => {
      const others = world.members().filter((each) => each !== id);
      for (const each of others) cordon(world, each);
      const nodes = others.map((nodeId) => ({ nodeId, nomadNodeId: world.findNode(nodeId)?.id }));
      world.unfinishedRuns = () =>
        nomad.serving("victim")[0]?.nodeName === id ? [{ cordon: { nodes } }] : [];
      aws.autoScaling.terminateInstance(id, true);
    })(world);
  },
  "a second copy blocks others only while a drain needs it": withJob(
    { count: 2, meta: { drover_surge: "true" } },
    (world, id) => {
      const { nomad } = world.cluster;
      nomad.scaleJob(nomad.job("victim"), 2, { drover: "over", drover_node: "gone" });
      // Drover finds that drain at work.
      const surges = [{ namespace: "default", jobId: "victim", group: "g" }];
      world.between.add(async (carryOut, name, [nodeId]) =>
        name === "nodes.get" && nodeId === "gone"
          ? ({ drainId: "over", progress: { surges } } as never)
          : carryOut(),
      );
      askFor(world, id, { runbook: "Replace Nodes" });
    },
  ),
  "a pause suspends chosen drains": withJob({}, (world, id) => {
    world.turn("pause");
    world.later(60, () => drain(world, id));
    world.later(120, () => world.turn("act"));
  }),
  "an outcome names the jobs that were harmed": withJob(
    { type: "batch", reschedule: { attempts: 0 } },
    replaceBlindly,
  ),
  "a batch run that may be rescheduled completes, or its owner is told": withJob(
    { type: "batch" },
    (world, id) => {
      answering("nomad.stopAllocation", "done")(world);
      replaceBlindly(world, id);
    },
  ),
  "an outcome names exactly the restarts that happened": withJob(
    { meta: { drover_single_replica: "restart" } },
    (world, id) => {
      world.between.add((carryOut, name, [outcome]) => {
        if (name === "outcomes.tell") Object.assign(outcome, { restarts: undefined });
        return carryOut();
      });
      askFor(world, id, { runbook: "Replace Nodes" });
    },
  ),
  "a run is done only when its node is empty": withJob({ type: "batch" }, (world, id) => {
    askFor(world, id, { runbook: "Drain Nodes" });
    // Nomad loses sight of it, and its task runs on.
    for (const each of world.cluster.nomad.serving("victim"))
      world.cluster.nomad.state.remove(each);
  }),
  "in the end every job has its owner's count": ({ cluster: { nomad } }) => {
    nomad.scaleJob(nomad.job("web"), 5);
    return undefined;
  },
  "every run ends, or stops for an operator": toNodes(1, (world, id) => {
    world.turn("pause");
    askFor(world, id, { runbook: "Replace Nodes" });
  }),
  "no task is killed before its deadline": toNodes(1, (world, id) => {
    world.cluster.aws.ec2.terminate(id);
  }),
  "no hook runs into its timeout": answering("autoScaling.complete", "done"),
  "no instance is let in before it works": answering("nomad.setEligibility", "done"),
  "no deadline is extended": (world) => {
    world.later(20, () => {
      const { table } = world.ports;
      for (const { nodeId, finished, deadlineAt } of world.nodes.all()) {
        const later = plusSeconds(deadlineAt, 60).toISOString();
        if (!finished) table.put({ ...table.get(nodeKey(nodeId)), deadlineAt: later });
      }
    });
    return undefined;
  },
  "no node loses its work without a reason": toNodes(1, cordon),
  "voluntary work keeps to the budget": toNodes(2, (world, id) => {
    world.giveChoice(id, "replace");
    cordon(world, id);
  }),
  "observe and pause change nothing": (world) => {
    world.turn("observe");
    world.control.turn("act");
    return undefined;
  },
  "in the end every node works": toNodes(1, cordon),
  "in the end nothing is left of instances that are gone": answering("nomad.purge", "done"),
  "every wait ends": answering("control.modes", () => "pause"),
  "no action is stronger than a reason that is true, due and allowed": toNodes(1, (world, id) => {
    // Drover takes the policy for `replace`.
    Object.assign(world.setting, { health: "drain" });
    world.later(120, () => world.maintenance.schedule(id, "system-reboot", 900));
  }),
  "what could not be read has not passed": withJob(
    { count: 2, disk: { migrate: true, copySeconds: 100 } },
    (world, id) => {
      world.giveChoice(id, "replace");
      drain(world, id);
      world.later(20, () => asDrover(world, "autoScaling.setUnhealthy", id));
    },
  ),
  "a voluntary drain begins with a fresh check, and gives way to forced work": withJob(
    { count: 2, stopTakesSeconds: 60, killTimeoutSeconds: 30, warmUpSeconds: 60, check: true },
    (world, id) => {
      const { nomad } = world.cluster;
      const other = nomad.serving("victim")[1]?.nodeName ?? "";
      // Nomad moves nothing of a job that lacks a healthy replica, so the forced drain lasts.
      nomad.setFailing(nomad.serving("victim")[1]);
      world.later(30, () => asDrover(world, "nomad.drain", world.findNode(id)?.id));
      world.giveReason(other);
    },
  ),
  "no voluntary drain begins while its replacements lack Consul or Vault": withJob(
    { count: 4, needs: ["vault"] },
    (world, id) => {
      // Drover's Vault works, and that of the tasks does not.
      world.failingSince.set("vault", world.clock.now());
      world.later(30, () => askFor(world, id, { runbook: "Drain Nodes" }));
    },
  ),
  "observe takes voluntary drains back": withJob(
    { count: 4, check: true, warmUpSeconds: 90 },
    (world, id) => {
      const spec = { deadlineNanoseconds: 0, ignoreSystemJobs: false };
      world.turn("observe");
      world.cluster.nomad.registerJob({ id: "endless", type: "batch", count: 8 });
      world.later(5, () =>
        world.cluster.nomad.writes.drain(world.findNode(id), spec, { meta: null }),
      );
    },
  ),
  "no invocation runs into its timeout": between((carryOut, name) =>
    name === "nomad.drain" ? new Promise(() => {}) : carryOut(),
  ),
  "no message is given up": (world) => {
    world.queues.queue.send("no message of anybody's");
    return undefined;
  },
};

const setting = {
  seed: 1,
  instances: 4,
  spot: false,
  jobs: [{ id: "web", count: 4, stopTakesSeconds: 4 }],
  drainTimeoutSeconds: 300,
  rebalance: "ignore",
  launchesFirst: false,
  budget: 1,
  nomadAheadSeconds: 0,
} as const;

/** The invariants that are broken when an instance is replaced after this has happened. */
async function brokenAfter(happening: Happening): Promise<string[]> {
  const replace: Happening = (world) => {
    world.cluster.aws.autoScaling.terminateInstance(world.members()[2] ?? "", false);
    return undefined;
  };
  const scenes = [
    { at: 0, happening },
    { at: 10, happening: replace },
  ];
  const { breaches } = await play(
    { setting: { ...setting }, scenes },
    setting.drainTimeoutSeconds + 120,
  );
  return breaches.map(({ invariant }) => invariant);
}

it.each(Object.entries(SABOTAGE))("notices what breaks: %s", async (invariant, sabotage) => {
  expect(await brokenAfter(sabotage)).toContain(invariant);
});

it("notices a cordon for a failing replica that is not brief", async () => {
  const sabotage = withJob({ check: true }, (world, id) => {
    const { nomad } = world.cluster;
    nomad.setFailing(nomad.serving("victim")[0]);
    cordon(world, id);
  });
  expect(await brokenAfter(sabotage)).toContain("no node loses its work without a reason");
});

it("breaks nothing without sabotage", async () => {
  expect(await brokenAfter(() => undefined)).toEqual([]);
});

it.each(rowsToTry([1, 2, 3]))(
  "Drover keeps the quorum in the servers' story of seed %i",
  async (seed) => {
    const { broken, lines } = await simulateServers(seed);
    expect(broken, lines.join("\n")).toEqual([]);
  },
);

it("a second voter with a full disk leaves a cluster of one once an operator has made space", async () => {
  const { broken, lines } = await simulateServers(300_223);
  expect(lines.join("\n")).toContain("makes space on its disk");
  expect(broken).toEqual([]);
});

it("notices when all servers are stopped at once, and no replacement launches", async () => {
  // The story of this seed has three servers.
  const { broken } = await simulateServers(7, (world) => {
    const Parameters = { Action: ["stop"], Units: ["nomad consul"] };
    const command = { DocumentName: "retire", InstanceIds: world.serverIds(), Parameters };
    world.clock.in(10, () => world.aws.runCommand.send(command));
    world.group.suspended.add("Launch");
  });
  const { quorum, oneAtATime, complete } = SERVER_INVARIANTS;
  expect(broken.toSorted()).toEqual([quorum, oneAtATime, complete].toSorted());
});

it("notices when a server with a lasting fault is never replaced", async () => {
  const { broken } = await simulateServers(6, ({ aws }) =>
    aws.faults.deny("autoscaling:SetInstanceHealth"),
  );
  expect(broken).toContain(SERVER_INVARIANTS.healed);
});
