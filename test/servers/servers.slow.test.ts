import { describe, expect, it, vi } from "vitest";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { SERVER_HOOK_SECONDS } from "../../core/contracts/util/time.ts";
import { statusRow } from "../../views/work.ts";
import { stallLambda } from "../helpers/aws-outages.ts";
import { callsToTry } from "../helpers/crash.ts";
import { Servers } from "../helpers/servers.ts";

const LONGER_THAN_A_HOOK = SERVER_HOOK_SECONDS + 60;

const rafts = (world: Servers) => Object.values(world.servers.rafts);
const inName = (world: Servers) => [...world.aws.cloudMap.records.keys()].sort();
const release = (world: Servers, id: string) => world.aws.autoScaling.terminateInstance(id, false);

/** No quorum was lost, and no product has started again without its data. */
function expectUnharmed(world: Servers): void {
  expect(world.servers.lostByDrover).toEqual([]);
  expect(rafts(world).map((raft) => [raft.hasQuorum, raft.foundings])).toEqual(
    Array(3).fill([true, 1]),
  );
}

describe("a new server", () => {
  it("is in the name and stays alive for as long as the first start takes", async () => {
    const world = new Servers();
    world.servers.isSetUp = false;
    const first = world.serverIds();
    await world.clock.advance(LONGER_THAN_A_HOOK);
    expect(world.serverIds("Pending:Wait")).toEqual(first);
    expect(inName(world)).toEqual(first);
    expect(world.counted).toContain(METRICS.serverHeldUp);
    world.servers.isSetUp = true;
    await world.settle();
    expect(world.serverIds("InService")).toEqual(first);
    expect(world.journal.filter(({ flow }) => flow !== "join-server")).toEqual([]);
  });

  it("joins although its introduction has expired unread while Drover was away", async () => {
    const world = await Servers.started();
    const { parameters } = world.aws;
    const find = parameters.find.bind(parameters);
    const withoutNetwork = vi
      .spyOn(parameters, "find")
      .mockImplementation((name) => (name.endsWith("/introduction") ? undefined : find(name)));
    world.aws.autoScaling.setInstanceHealth(world.leader, false);
    const launching = () => world.serverIds("Pending:Wait")[0];
    await world.clock.until(
      () => launching() && world.record(launching())?.progress.join?.introduced,
      300,
    );
    const id = launching();
    const recover = stallLambda(world);
    await world.clock.advance(70 * 60);
    withoutNetwork.mockRestore();
    recover();
    await world.settle();
    expect(world.serverIds("InService")).toContain(id);
    expectUnharmed(world);
  });

  it("has snapshots taken when it has joined", async () => {
    const world = await Servers.started();
    const queue = world.aws.sqs.queue("snapshot-servers");
    await world.clock.advance(120);
    for (const { receiptHandle } of queue.receive(10)) queue.delete(receiptHandle);
    release(world, world.leader);
    await world.settle();
    await world.clock.advance(120);
    expect(queue.receive(10).map(({ body }) => parseMessage(body))).toEqual([
      { kind: "snapshots", message: { snapshots: ["consul", "vault", "nomad"], failures: 0 } },
    ]);
  });

  it("is replaced at the first start if an agent does not run", async () => {
    const world = new Servers({ count: 1 });
    world.servers.broken = ["nomad"];
    const [bad = ""] = world.serverIds();
    await world.clock.advance(300);
    const reason = "drover: nomad refuses its configuration: unexpected keys colour";
    world.aws.ec2.consoles.append(bad, `${reason}\n`);
    world.servers.broken = [];
    await world.settle();
    expect(world.history(bad)).toContain("finished, abandoned: its Nomad does not answer");
    expect(String(world.history(bad))).toContain(reason);
  });

  it.each([1, 3])(
    "that Auto Scaling ends before it was in service does not hold up a new cluster of %i",
    async (count) => {
      const world = new Servers({ count });
      world.servers.broken = ["nomad"];
      await world.clock.advance(300);
      world.servers.broken = [];
      for (const id of world.serverIds()) release(world, id);
      await world.settle();
    },
  );

  it("starts no second cluster while all servers are stopped", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    for (const id of old) world.aws.ec2.stop(id);
    await world.clock.advance(600);
    expect(world.serverIds("Pending")).toHaveLength(3);
    expect(rafts(world).map(({ foundings }) => foundings)).toEqual([1, 1, 1]);
    for (const id of old) world.aws.ec2.start(id);
    await world.settle();
    expectUnharmed(world);
  });

  it("replaces one whose Vault is unsealed but does not reach the others", async () => {
    const world = await Servers.started();
    const [id = ""] = world.serverIds();
    world.servers.rafts.vault.transfer();
    world.servers.cutOff.add(id);
    world.aws.autoScaling.setInstanceHealth(id, false, false);
    await world.clock.advance(600);
    expect(world.serverIds()).not.toContain(id);
    expect(world.counted).not.toContain(METRICS.serversWithoutLeader);
  });

  it.each([1, 3])(
    "that votes in only two products is given up without harm to %i",
    async (count) => {
      const world = await Servers.started({ count });
      const old = world.serverIds();
      world.servers.broken = ["vault"];
      release(world, world.leader);
      const [bad = ""] = world.serverIds("Pending");
      await world.clock.advance(600);
      expect(inName(world)).not.toContain(bad);
      await world.clock.advance(600);
      expect(world.history(bad)).toContain("finished, abandoned: its Vault does not answer");
      expect(world.counted).toContain(METRICS.joinAbandoned);
      expect(world.servers.rafts.vault.voters).toEqual(old);
      expectUnharmed(world);
    },
  );
});

describe("a server that dies", () => {
  it.each([
    ["a follower", 1],
    ["the leader", 0],
  ])("is out of raft and the name within 10 s, and is replaced: %s", async (_who, index) => {
    const world = await Servers.started();
    const id = world.serverIds()[index] ?? "";
    expect(id === world.leader).toBe(index === 0);
    world.aws.ec2.terminate(id);
    await world.clock.advance(10);
    expect(rafts(world).map(({ peers }) => peers.has(id))).toEqual([false, false, false]);
    expect(inName(world)).not.toContain(id);
    await world.settle();
    expect(world.history(id)).toContain("revoked its Consul token");
    expectUnharmed(world);
  });

  it("is removed and replaced when no event arrives", async () => {
    const world = await Servers.started();
    world.aws.eventBridge.delivery = () => [];
    const id = world.leader;
    world.aws.ec2.terminate(id);
    await world.clock.advance(125);
    expect(rafts(world).some(({ peers }) => peers.has(id))).toBe(false);
    await world.clock.advance(300);
    expect(world.isComplete).toBe(true);
  });

  it("keeps its peers if only an event says so", async () => {
    const world = await Servers.started();
    const id = world.leader;
    const detailType = "EC2 Instance State-change Notification";
    const detail = { "instance-id": id, state: "terminated" };
    world.aws.eventBridge.emit({ source: "aws.ec2", detailType, detail });
    await world.settle();
    expect(world.record(id)?.finished?.outcome).toBe("cancelled");
    expect(world.leader).toBe(id);
  });

  it("leaves the name and is counted when only an agent has died", async () => {
    const world = await Servers.started();
    const id = world.leader;
    world.servers.rafts.vault.stop(id);
    await world.clock.advance(125);
    expect(inName(world)).toEqual(world.serverIds().filter((each) => each !== id));
    expect(world.counted).toContain(METRICS.serversDegraded);
  });

  it.each([1, 3])(
    "gets replacements that wait for the restore when all %i servers are lost",
    async (count) => {
      const world = await Servers.started({ count });
      for (const id of world.serverIds()) world.aws.ec2.terminate(id);
      world.servers.isSetUp = false;
      await world.clock.advance(180);
      const successors = world.serverIds("Pending");
      expect(inName(world)).toEqual(successors);
      await world.clock.advance(1_500);
      world.servers.isSetUp = true;
      await world.settle();
      expect(world.serverIds()).toEqual(successors);
    },
  );

  it("does not cost the last server that holds the data when the quorum is lost", async () => {
    const world = await Servers.started();
    const [last = "", ...lost] = world.serverIds();
    for (const id of lost) world.aws.ec2.terminate(id);
    release(world, last);
    await world.clock.advance(LONGER_THAN_A_HOOK);
    expect(world.serverIds("Terminating:Wait")).toEqual([last]);
    expect(inName(world)).toEqual([last]);
    expect(world.counted).toContain(METRICS.serversWithoutLeader);
    const successors = world.serverIds("Pending");
    world.aws.ec2.terminate(last);
    await world.settle();
    expect(world.serverIds()).toEqual(successors);
  });

  it("has its replacement replaced too, if the replacement was joining the only server", async () => {
    const world = await Servers.started({ count: 1 });
    const id = world.leader;
    release(world, id);
    await world.clock.until(() => world.servers.rafts.nomad.peers.size === 2, 600);
    world.aws.ec2.terminate(id);
    await world.settle();
    expect(world.history().join()).toContain(
      "the servers that this server was meant to join are gone",
    );
  });
});

describe("a server that Auto Scaling ends", () => {
  it.each([1, 3, 5])(
    "hands over to its replacement without an election, in a cluster of %i",
    async (count) => {
      const world = await Servers.started({ count });
      const id = world.leader;
      release(world, id);
      const isWeak = () =>
        rafts(world).some(({ leader, voters }) => !leader || voters.length < count);
      await world.clock.until(() => isWeak() || world.isComplete, 600);
      expect(isWeak()).toBe(false);
      await world.settle();
      expect(world.record(id)?.finished?.outcome).toBe("drained");
      expectUnharmed(world);
    },
  );

  it("waits for its turn when all are ended at once", async () => {
    const world = await Servers.started();
    for (const id of world.serverIds()) release(world, id);
    await world.settle();
    const order = world.journal.filter(
      ({ flow, text }) =>
        flow === "drain-server" && /^(told the server's agents|completed hook)/.test(text),
    );
    expect(order.map(({ text }) => text.split(" ")[0]).join()).toBe(
      "told,completed,told,completed,told,completed",
    );
    expectUnharmed(world);
  });

  it("stays while another one's agent is dead, though autopilot calls it healthy", async () => {
    const world = await Servers.started();
    const [id = "", other = ""] = world.serverIds();
    release(world, id);
    await world.clock.until(() => world.record(id)?.progress.slot !== undefined, 600);
    world.servers.damaged.add(other);
    world.servers.rafts.nomad.stop(other);
    await world.clock.advance(300);
    const record = world.record(id);
    expect(record && Object.values(statusRow(record, world.clock.now())).join(" | ")).toMatch(
      /local-servers \| drain-server .* none \| the server can't leave until 3 other servers are healthy \(now 2\)/,
    );
    release(world, other);
    await world.settle();
    expectUnharmed(world);
  });

  it.each([
    [3, "terminated"],
    [1, "running"],
  ])(
    "and that Systems Manager can't reach is, as one of %i, %s in the end",
    async (count, state) => {
      const world = await Servers.started({ count });
      const id = world.leader;
      world.aws.managedNodes.stopAgent(id);
      release(world, id);
      await world.clock.advance(900);
      expect(world.aws.ec2.get(id).state).toBe(state);
      expectUnharmed(world);
    },
  );

  // The order comes before or after the election.
  it.each([5, 6])("is not stopped by an old order after a reboot at %i s", async (seconds) => {
    const world = await Servers.started({ count: 3 });
    const [id, other] = world.serverIds().filter((each) => each !== world.leader);
    world.aws.managedNodes.stopAgent(id);
    release(world, id);
    await world.clock.until(() => world.record(id)?.progress.retiredAt !== undefined, 900);
    world.aws.ec2.stop(other);
    await world.clock.advance(seconds);
    world.aws.ec2.reboot(id);
    await world.settle();
    expectUnharmed(world);
  });

  it.each([
    ["between the order and its execution", 0.5, 8],
    ["while the agents leave", 2, 40],
  ])("keeps or gets back the quorum when the leader stops %s", async (_when, after, within) => {
    const world = await Servers.started();
    const { leader } = world;
    const [id = ""] = world.serverIds().filter((each) => each !== leader);
    const { runCommand } = world.aws;
    const send = runCommand.send.bind(runCommand);
    runCommand.send = (input) => {
      runCommand.send = send;
      world.clock.in(after, () => world.aws.ec2.stop(leader));
      return send(input);
    };
    release(world, id);
    await world.clock.until(() => world.aws.ec2.get(leader).state !== "running", 900);
    await world.clock.advance(3);
    expect(world.servers.rafts.nomad.hasQuorum).toBe(after < 1);
    await world.clock.advance(within);
    expect(rafts(world).every((raft) => raft.leader)).toBe(true);
    await world.settle();
    expectUnharmed(world);
  });

  it("is called back if it was the only one, and an agent stopped without leaving", async () => {
    const world = await Servers.started({ count: 1 });
    const id = world.leader;
    release(world, id);
    await world.clock.until(() => world.record(id)?.progress.retiredAt !== undefined, 600);
    world.servers.rafts.nomad.stop(id);
    await world.settle();
    expect(world.history(id)).toContain("told nomad to start again");
    expectUnharmed(world);
  });

  it("is kept with its disk if it is the only one and was stopped", async () => {
    const world = await Servers.started({ count: 1 });
    const id = world.leader;
    world.aws.ec2.stop(id);
    await world.clock.advance(1_200);
    world.aws.ec2.start(id);
    await world.settle();
    expect(world.serverIds()).not.toContain(id);
    expectUnharmed(world);
  });

  it.each(["pause", "observe"] as const)("is held, and nothing else, in mode %s", async (mode) => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.turn(mode);
    await world.clock.advance(10);
    release(world, world.leader);
    await world.clock.advance(LONGER_THAN_A_HOOK);
    expect(world.serverIds()).toHaveLength(4);
    expect([inName(world), world.servers.rafts.consul.voters]).toEqual([old, old]);
    world.turn("act");
    await world.settle();
  });

  it("is released at once, and its record deleted, when the stack is deleted", async () => {
    const world = await Servers.started();
    world.aws.autoScaling.updateGroup(world.group.name, { min: 0, max: 0 });
    await world.clock.advance(120);
    expect([world.serverIds(), inName(world)]).toEqual([[], []]);
  });

  it("keeps the data of a single server wherever the functions die", async () => {
    const replace = async (call?: number) => {
      const world = await Servers.started({ count: 1 });
      const before = world.crashes.calls;
      if (call) world.crashes.dieIn(call);
      release(world, world.leader);
      await world.settle();
      expectUnharmed(world);
      expect(world.crashes.deaths).toBe(call ? 1 : 0);
      return world.crashes.calls - before;
    };
    for (const call of callsToTry(await replace())) await replace(call);
  });
});

describe("Roll Group", () => {
  const untilEnded = async (world: Servers, run = "roll") => {
    const find = () => world.runs.find((each) => each.run === run);
    await world.clock.until(() => find() !== undefined, 7_200);
    return find();
  };

  it.each([
    [1, true],
    [3, true],
    [3, false],
  ])(
    "replaces %i servers one by one (the group launches first: %s)",
    async (count, launchesFirst) => {
      const world = await Servers.started({ count, group: { launchesFirst } });
      const old = world.serverIds();
      let most = 0;
      world.aws.ec2.onStateChange(() => {
        most = Math.max(most, world.serverIds().length);
      });
      world.roll({ id: "roll" });
      expect((await untilEnded(world))?.outcome).toBe("done");
      expect(world.serverIds().filter((id) => old.includes(id))).toEqual([]);
      expect(most).toBe(count + 1);
      expectUnharmed(world);
    },
  );

  it("stops, and keeps every server, when the new image is broken", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.servers.broken = ["consul"];
    world.roll({ id: "roll" });
    const why = expect.stringContaining("the replacement server is not in service");
    expect(await untilEnded(world)).toMatchObject({ outcome: "stopped", why });
    await world.settle();
    expect(world.serverIds()).toEqual(old);
  });

  it("takes its order back when the run is stopped", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.roll({ id: "roll" });
    await world.clock.advance(10);
    world.ask("Stop Run", { run: "roll" });
    await world.settle();
    expect(world.history().join()).toContain("told Auto Scaling to keep the server");
    expect(world.serverIds()).toEqual(old);
  });

  it("leaves the mark on a server whose replacement is in service when the run is stopped", async () => {
    const world = await Servers.started();
    world.roll({ id: "roll" });
    await world.clock.until(() => world.serverIds().length === 4, 300);
    const marked = [...world.group.members.values()].find(({ healthy }) => !healthy);
    // The suspension prolongs the moment between the replacement's arrival and the termination.
    world.aws.autoScaling.suspendProcesses(world.group.name, ["Terminate"]);
    await world.clock.until(() => world.serverIds("InService").length === 4, 600);
    world.ask("Stop Run", { run: "roll" });
    await world.clock.advance(60);
    expect(world.record(marked.instanceId).finished.outcome).toBe("cancelled");
    expect(marked.healthy).toBe(false);
  });

  it("changes nothing in a dry run", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.roll({ id: "roll", dryRun: true });
    await world.settle();
    expect(world.history().join()).toContain("would have told Auto Scaling to replace the server");
    expect(world.serverIds()).toEqual(old);
  });
});
