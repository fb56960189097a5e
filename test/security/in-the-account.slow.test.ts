import { describe, expect, it } from "vitest";
import { HINT_REASONS, HINTS_FOR, type HintReason } from "../../core/contracts/events/messages.ts";
import { FLOW_NAMES, type FlowName } from "../../core/contracts/names.ts";
import { SPOT_SECONDS } from "../../core/nodes/intents.ts";
import { plusSeconds } from "../../local/clock.ts";
import { Launches } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { sampleEvent, terminateEvent } from "../helpers/samples.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

// The attacker has a role in the account, and has got a message into a queue or an event onto Drover's bus. What keeps
// others from that is in policies.ts. Here is what Drover makes of the lies that get through.

interface Lie {
  readonly reason: HintReason;
  readonly group?: string;
  readonly hook?: string;
  readonly run?: string;
}

/** It outlasts the shortest time that a lie could leave, counted from a scale-in after 50 s. */
const LONG = { id: "long", type: "batch", runsSeconds: 50 + SPOT_SECONDS + 20 } as const;

let lies = 0;

/** Puts a forged hint into the queue of a flow: it is long ago, and its time is over. */
function forge(
  world: Scenario,
  flow: FlowName,
  id: string,
  { reason, group, hook, run }: Lie,
): void {
  const longAgo = plusSeconds(world.clock.now(), -86_400).toISOString();
  const hint = {
    key: `forged/${lies++}`,
    reason,
    group: group ?? GROUP,
    occurredAt: longAgo,
    deadlineAt: longAgo,
    why: "so says the attacker",
    ...(hook && { hook: { group: group ?? GROUP, name: hook } }),
    ...(run && { run }),
  };
  world.queuesOf.get(flow)?.queue.send(JSON.stringify({ nodeId: id, hint }));
}

/** What speaks against a forged hint about a healthy node in service. */
const CHECKED: readonly (readonly [flow: FlowName, reason: HintReason, how: string])[] = [
  ["drain-client", "terminate-hook", "Auto Scaling says that it is in service"],
  ["drain-client", "root-volume-hook", "Auto Scaling says that it is in service"],
  ["drain-client", "spot-interruption", "EC2 says that it is no Spot instance"],
  ["drain-client", "rebalance", "EC2 says that it is no Spot instance"],
  ["drain-client", "state-change", "EC2 says that it runs"],
  ["drain-client", "health", "EC2 has nothing scheduled"],
  ["drain-client", "retained", "Auto Scaling says that it is in service"],
  ["drain-client", "gone", "EC2 knows the instance"],
  ["drain-client", "left-over", "Nomad says that Drover has not drained it"],
  ["drain-client", "replace", "heal-node has not handed it over"],
  ["drain-client", "asked", "no run asks for it"],
  ["join-client", "launch-hook", "Auto Scaling says that it is in service"],
  ["join-client", "new-root-volume", "drain-client has seen no new root volume"],
  ["join-client", "late-join", "Nomad says that it has joined"],
  ["heal-node", "unhealthy", "heal-node finds nothing wrong"],
  ["heal-node", "asked-to-heal", "no run asks for it"],
];

describe("somebody who can send messages into the queues", async () => {
  /** A node that has joined by its introduction, with work, in a group whose policies allow to replace it. */
  async function serving() {
    const events = { rebalance: "replace", leftOver: "replace", retained: "terminate" } as const;
    const world = new Launches({ policies: { events } });
    const id = world.launchOne();
    expect(await world.finished(id)).toBe("joined");
    world.cluster.nomad.registerJob({ id: "every", type: "system", stopTakesSeconds: 2 });
    await world.clock.advance(30);
    return { world, id };
  }

  it("has each reason of a hint checked", () => {
    const checked = CHECKED.map(([flow, reason]) => `${flow} ${reason}`);
    const taken = FLOW_NAMES.flatMap((flow) => HINTS_FOR[flow].map((each) => `${flow} ${each}`));
    expect(checked.sort()).toEqual(taken.sort());
  });

  it.each(CHECKED)("harms no healthy node: %s, %s (%s)", async (flow, reason) => {
    const { world, id } = await serving();
    const state = () => ({
      node: world.node(id),
      lifecycle: world.lifecycleState(id),
      traces: world.traces(id).sort(),
      running: world.running(id).length,
      completed: world.witness.completions.length,
    });
    const before = state();
    let wasIneligible = false;
    world.cluster.nomad.onChange((change) => {
      if (change.kind === "node" && !change.node.eligible) wasIneligible = true;
    });
    forge(world, flow, id, { reason, ...(/hook/.test(reason) && { hook: "drover-terminate" }) });
    await world.clock.advance(900);
    expect(state()).toEqual(before);
    expect(world.cluster.killed).toEqual([]);
    expect(wasIneligible).toBe(false);
  });

  it("gets nothing for what a flow takes no hints for, except dead letters", async () => {
    const { world, id } = await serving();
    const refused = FLOW_NAMES.flatMap((flow) =>
      HINT_REASONS.filter((reason) => !HINTS_FOR[flow].includes(reason)).map(
        (reason) => [flow, reason] as const,
      ),
    );
    const before = await world.record(id);
    for (const [flow, reason] of refused) forge(world, flow, id, { reason });
    await world.clock.advance(900);
    const dead = [...world.queuesOf.values()].flatMap(({ deadLetters }) => deadLetters.bodies());
    expect(dead).toHaveLength(refused.length);
    expect(await world.record(id)).toEqual(before);
  });

  it.each(HINTS_FOR["drain-client"])(
    "takes no time from an instance that ends, before it or while it lasts: %s",
    async (reason) => {
      const world = await Scenario.atWork({}, LONG);
      const [id = ""] = world.hostsOf("long");
      const lie = { reason, ...(/hook/.test(reason) && { hook: "drover-terminate" }) };
      forge(world, "drain-client", id, lie);
      await world.clock.advance(20);
      world.scaleIn(id);
      const soonest = plusSeconds(world.clock.now(), 800);
      await world.clock.advance(1);
      forge(world, "drain-client", id, lie);
      expect(await world.finished(id)).toBe("drained");
      expect(world.drainEnds(id).filter((end) => end < soonest)).toEqual([]);
      expect(world.cluster.killed).toEqual([]);
    },
  );

  it.each(["retained", "terminate-hook"])(
    "takes none either if Drover sees the end before its event arrives: %s",
    async (reason) => {
      const world = await Scenario.atWork({ drain: { timeoutSeconds: 300 } });
      world.cluster.aws.eventBridge.delivery = () => [10];
      const lie = { reason, ...(/hook/.test(reason) && { hook: "drover-terminate" }) };
      forge(world, "drain-client", world.first, lie);
      await world.clock.advance(50);
      const endsAt = plusSeconds(world.clock.now(), 300);
      world.scaleIn();
      await world.until(() => world.node().drain !== null);
      expect(+(await world.record()).deadlineAt).toBeGreaterThanOrEqual(+endsAt);
    },
  );

  it("takes none even if the real event is lost, by another group's policies or another tool's hook", async () => {
    const hasty = { name: "hasty", drain: { timeoutSeconds: 30 } };
    const hooks = ["drover-terminate", "another-tool"].map((name) => ({
      name,
      transition: "terminating" as const,
    }));
    const world = await Scenario.atWork(
      {
        group: { hooks },
        config: { groups: [{ name: GROUP, terminateHooks: ["drover-terminate"] }, hasty] },
      },
      LONG,
    );
    const [id = ""] = world.hostsOf("long");
    world.loseEvents();
    world.scaleIn(id);
    await world.clock.advance(5);
    for (const hook of ["drover-terminate", "another-tool"]) {
      forge(world, "drain-client", id, { reason: "terminate-hook", group: "hasty", hook });
    }
    await world.until(() => world.witness.completions.length > 0, 1_200);
    await world.clock.advance(60);
    expect(world.cluster.killed).toEqual([]);
    expect(world.witness.completions.map(({ hook }) => hook)).toEqual(["drover-terminate"]);
  });

  it.each(HINTS_FOR["join-client"])(
    "gives no node work from which an operator has taken it: %s",
    async (reason) => {
      const { world, id } = await serving();
      const node = world.node(id);
      if (node) world.cluster.nomad.writes.setEligibility(node, false);
      forge(world, "join-client", id, { reason, hook: "drover-launch" });
      await world.clock.advance(900);
      expect(world.node(id)?.eligible).toBe(false);
    },
  );

  it("can't have a node worked on again for what a run has asked for before", async () => {
    const world = await Runbooks.atWork({});
    const run = world.ask("Restart Agents", { nodes: [world.first] });
    await world.ended(run);
    for (let times = 0; times < 3; times++) {
      forge(world, "heal-node", world.first, { reason: "asked-to-heal", run });
      await world.clock.advance(3_700);
    }
    const restarts = (await world.history()).filter((text) => text.startsWith("ordered a restart"));
    expect(restarts).toHaveLength(1);
    expect((await world.history()).join()).not.toContain("so says the attacker");
  });

  it("has no instance abandoned that joins", async () => {
    const world = new Launches();
    const id = world.launchOne();
    await world.clock.advance(8);
    forge(world, "join-client", id, { reason: "launch-hook", hook: "drover-launch" });
    expect(await world.finished(id)).toBe("joined");
  });

  it("has no living node of another account removed, which shares the cluster", async () => {
    const world = new Launches({ aws: { clientIntroduction: { enforcement: "none" } } });
    const id = "i-0fedcba9876543210";
    const { nomad, consul } = world.cluster;
    const node = nomad.addNode({ instanceId: id, name: id });
    consul.startAgent({ name: id, address: "10.9.9.9" });
    await world.clock.advance(30);
    forge(world, "drain-client", id, { reason: "gone" });
    expect(await world.finished(id)).toBe("cancelled");
    expect(nomad.node(node.id)).toMatchObject({ status: "ready", eligible: true });
    expect(consul.nodes().map(({ name }) => name)).toContain(id);
  });

  it("can have a Spot instance drained by an unverifiable warning, and the node becomes eligible again", async () => {
    const world = await Scenario.atWork({ group: { template: { spot: true } } });
    const now = world.clock.now().toISOString();
    const hint = { key: "forged", reason: "spot-interruption", occurredAt: now, why: "a lie" };
    world.queues.queue.send(JSON.stringify({ nodeId: world.first, hint }));
    expect(await world.finished()).toBe("cancelled");
    expect(world.node()?.eligible).toBe(true);
    expect(world.letGoAt()).toBeUndefined();
  });
});

describe("somebody who can put events on Drover's bus", () => {
  /** A warning that the capacity of an instance ends. */
  function warn(world: Scenario, id: string, endsAt: Date): void {
    const event = sampleEvent("capacity-block-interruption");
    const detail = { "instance-id": id, "instance-termination-time": endsAt.toISOString() };
    const time = world.clock.now().toISOString();
    const forged = { ...event, id: `forged-${id}`, account: world.config.account, time };
    world.queues.queue.send(
      JSON.stringify({ ...forged, detail: { ...(event.detail as object), ...detail } }),
    );
  }

  it("drains no pool by warnings about reserved capacity that it does not have", async () => {
    const world = await Scenario.atWork();
    for (const id of world.instances) warn(world, id, plusSeconds(world.clock.now(), 600));
    await world.clock.advance(700);
    expect([...world.witness.ineligibleAt.keys()]).toEqual([]);
  });

  it("ends no drain at once by an event that is older than any wait at the hook", async () => {
    const world = await Scenario.atWork();
    world.loseEvents();
    world.scaleIn();
    await world.clock.advance(5);
    const time = plusSeconds(world.clock.now(), -3 * 86_400).toISOString();
    const event = { ...terminateEvent({ EC2InstanceId: world.first }), time };
    world.queues.queue.send(JSON.stringify(event));
    expect(await world.finished()).toBe("drained");
    // Not at once: tasks get the time that they need to stop.
    const [end] = world.drainEnds();
    expect(end?.getTime()).toBeGreaterThan(world.lastStopAt()?.getTime() ?? 0);
  });

  it("keeps no node from work until 2099", async () => {
    const world = await Scenario.atWork({ group: { template: { reserved: true } } });
    warn(world, world.first, new Date("2099-01-01T00:00:00Z"));
    expect(await world.finished(world.first, 3_600)).toBe("cancelled");
    expect(world.node()?.eligible).toBe(true);
  });
});
