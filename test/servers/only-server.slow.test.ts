import { describe, expect, it } from "vitest";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { callsToTry } from "../helpers/crash.ts";
import { Servers } from "../helpers/servers.ts";

const HOUR = 3_600;

async function onlyServer() {
  const world = await Servers.started({ count: 1 });
  return { world, id: world.leader };
}

function failHost({ aws, servers }: Servers, id: string): void {
  aws.ec2.impair(id, "system");
  aws.managedNodes.stopAgent(id);
  for (const raft of Object.values(servers.rafts)) raft.stop(id);
}

const stateOf = ({ aws }: Servers, id: string) => aws.ec2.find(id)?.state ?? "terminated";

describe("the agents of the only server", () => {
  it.each(PRODUCTS)("%s is restarted when it hangs, and keeps its data", async (product) => {
    const { world, id } = await onlyServer();
    const raft = world.servers.rafts[product];
    raft.stop(id);
    await world.clock.advance(180);
    expect([raft.leader, raft.foundings]).toEqual([id, 1]);
    await world.settle();
    expect(world.aws.runCommand.list().map(({ parameters }) => parameters.Units)).toEqual([
      [product],
    ]);
    expect([world.serverIds(), world.servers.lostByDrover]).toEqual([[id], []]);
  });

  it("Vault is restarted when it fails all requests", async () => {
    const { world, id } = await onlyServer();
    world.servers.wedged.set(id, "answers 500");
    await world.clock.advance(180);
    expect([world.servers.wedged.size, world.servers.lostByDrover]).toEqual([0, []]);
  });

  it("a sealed Vault stays sealed", async () => {
    const { world, id } = await onlyServer();
    world.servers.sealed.add(id);
    await world.clock.advance(HOUR / 2);
    expect([world.serverIds(), world.aws.runCommand.list()]).toEqual([[id], []]);
  });

  it("are left alone while none can be reached, and EC2 sees no fault", async () => {
    const { world, id } = await onlyServer();
    world.servers.unreachable.add(id);
    await world.clock.advance(HOUR / 2);
    expect([world.serverIds(), world.aws.runCommand.list()]).toEqual([[id], []]);
  });
});

describe("the host of the only server", () => {
  it("stays as it is when an operator has stopped it", async () => {
    const { world, id } = await onlyServer();
    world.aws.ec2.stop(id);
    await world.clock.advance(3 * HOUR);
    expect([stateOf(world, id), world.aws.ec2.snapshots.of(id)]).toEqual(["stopped", []]);
  });

  it("has its disk saved again after a pause, since it may have worked meanwhile", async () => {
    const { world, id } = await onlyServer();
    failHost(world, id);
    await world.clock.until(() => world.aws.ec2.snapshots.of(id).length > 0, HOUR);
    world.turn("pause");
    await world.clock.advance(HOUR / 3);
    world.turn("act");
    await world.clock.until(() => stateOf(world, id) === "terminated", HOUR);
    expect(world.aws.ec2.snapshots.of(id)).toHaveLength(2);
  });

  it("fails: its disk is saved for good, and a new server is restored", async () => {
    const { world, id } = await onlyServer();
    failHost(world, id);
    world.servers.isSetUp = false;
    await world.clock.advance(15 * 60);
    expect(stateOf(world, id), world.history().join("\n")).toBe("terminated");
    const [saved, ...more] = world.aws.ec2.snapshots.of(id);
    expect([saved.State, more]).toEqual(["completed", []]);
    expect(saved.Tags.map(({ Key }) => Key).join()).not.toMatch(/expire/);
    // The servers' name leads first-start to the empty replacement.
    await world.clock.advance(120);
    expect([...world.aws.cloudMap.records.keys()]).toEqual(world.serverIds("Pending"));
    world.servers.isSetUp = true;
    await world.settle();
    expect(world.history(id).at(-1)).toContain(saved.SnapshotId);
    expect(world.servers.lostByDrover).toEqual([]);
  });

  it("keeps its data if it returns while its disk is saved", async () => {
    const { world, id } = await onlyServer();
    failHost(world, id);
    await world.clock.until(() => world.aws.ec2.snapshots.of(id).length > 0, HOUR);
    world.aws.ec2.recover(id);
    world.aws.ec2.reboot(id);
    await world.settle();
    expect(PRODUCTS.map((each) => world.servers.rafts[each].foundings)).toEqual([1, 1, 1]);
  });

  it("has its full ten minutes again after a passed status check", async () => {
    const { world, id } = await onlyServer();
    const { clock, aws } = world;
    failHost(world, id);
    await clock.advance(8 * 60);
    aws.ec2.recover(id);
    await clock.advance(90);
    failHost(world, id);
    await clock.advance(9 * 60);
    expect([stateOf(world, id), aws.ec2.snapshots.of(id)]).toEqual(["running", []]);
    await clock.advance(6 * 60);
    expect(stateOf(world, id)).toBe("terminated");
  });

  it("is not terminated for a failed status check while its agents work", async () => {
    const { world, id } = await onlyServer();
    world.aws.ec2.impair(id, "system");
    world.group.lacksCapacity = true;
    await world.clock.advance(HOUR / 2);
    expect([stateOf(world, id), world.aws.ec2.snapshots.of(id)]).toEqual(["running", []]);
  });

  it.each([
    ["there is no snapshot of Consul", ({ aws }) => aws.objects.splice(0)],
    [
      "the newest snapshot of Consul is too old to restore automatically (from",
      ({ servers, clock }) => {
        servers.takesSnapshots = false;
        return clock.advance(HOUR);
      },
    ],
    [
      "it is protected from scale-in",
      ({ group }, id) => Object.assign(group.members.get(id), { protectedFromScaleIn: true }),
    ],
    ["ec2:CreateSnapshots", ({ aws }) => aws.faults.deny("ec2:CreateSnapshots")],
    [
      "the snapshot of the server's disk is not complete",
      ({ aws }) => Object.assign(aws.ec2.snapshots, { takesSeconds: HOUR }),
    ],
    [
      "the server's disk can't be saved",
      ({ aws, clock }, id) =>
        clock.in(700, () => Object.assign(aws.ec2.snapshots.of(id)[0], { State: "error" })),
    ],
  ])("is not terminated while Drover says: %s", async (why, prepare) => {
    const { world, id } = await onlyServer();
    await prepare(world, id);
    failHost(world, id);
    await world.clock.advance(20 * 60);
    expect(stateOf(world, id)).toBe("running");
    expect(world.record(id)?.waiting?.why).toContain(why);
  });

  it("is replaced only once within six hours", async () => {
    const { world, id } = await onlyServer();
    failHost(world, id);
    await world.settle();
    const second = world.leader;
    failHost(world, second);
    await world.clock.advance(20 * 60);
    expect(world.record(second)?.waiting?.why).toContain("the circuit breaker is open");
  });

  it("is replaced wherever the functions die", async () => {
    const play = async (call?: number) => {
      const { world, id } = await onlyServer();
      failHost(world, id);
      await world.clock.advance(600);
      const before = world.crashes.calls;
      if (call) world.crashes.dieIn(call);
      await world.clock.until(() => stateOf(world, id) === "terminated", HOUR);
      const calls = world.crashes.calls - before;
      await world.settle();
      expect(world.aws.ec2.snapshots.of(id).map(({ State }) => State)).toEqual(["completed"]);
      return calls;
    };
    for (const call of callsToTry(await play())) await play(call);
  });
});
