import { describe, expect, it } from "vitest";
import { checkServerHealth } from "../../cli/doctor/cluster.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { LOCAL_TABLE } from "../../local/stack/stack.ts";
import { readServerHealth, serverProblems } from "../../views/servers.ts";
import { callsToTry } from "../helpers/crash.ts";
import { Servers } from "../helpers/servers.ts";

const inName = (world: Servers) => [...world.aws.cloudMap.records.keys()].sort();
const restarts = (world: Servers) =>
  world.aws.runCommand
    .list()
    .filter(({ parameters }) => parameters.Action[0] === "restart")
    .map(({ instanceId, parameters }) => `${instanceId} ${parameters.Units}`);
const orders = (world: Servers) =>
  world.history().filter((line) => line.endsWith("told Auto Scaling to replace the server"));

/** The doctor's lines that are not `ok`. */
async function complaints(world: Servers, now = world.clock.now()): Promise<string[]> {
  const lines = await checkServerHealth(
    "local",
    { documents: world.table.open(), table: LOCAL_TABLE },
    now,
  );
  return lines.flatMap(({ state, text }) => (state === "ok" ? [] : [text]));
}

async function expectReplaced(world: Servers, ids: string[], withinSeconds: number) {
  const areGone = () => world.serverIds().every((id) => !ids.includes(id));
  await world.clock.until(areGone, withinSeconds);
  expect(areGone(), world.history().join("\n")).toBe(true);
  await world.settle();
  expect(world.servers.lostByDrover).toEqual([]);
}

function retire(world: Servers, id: string, code = "instance-retirement"): void {
  world.aws.ec2.schedule(id, { code, notBefore: addSeconds(world.clock.now(), 7 * 86_400) });
}

function damage(world: Servers, id: string, product = "nomad"): void {
  world.servers.damaged.add(id);
  world.servers.rafts[product].stop(id);
}

describe("a server that does not work", () => {
  it("leaves the name, is named by the doctor and is replaced when its disk is full", async () => {
    const world = await Servers.started();
    const [id, ...others] = world.serverIds();
    await world.clock.advance(60);
    expect(await complaints(world)).toEqual([]);
    world.servers.fillDisk(id);
    await world.clock.advance(70);
    expect(inName(world)).toEqual(others);
    expect(await complaints(world)).toEqual([
      expect.stringContaining("Vault has 2 of 3 voters healthy"),
      `${id}: its disk is full (0 MB free), its Vault can't serve requests`,
    ]);
    const health = await readServerHealth({ documents: world.table.open(), table: LOCAL_TABLE });
    expect(serverProblems(health, world.clock.now())).toEqual([
      expect.stringContaining(`server ${id}: its disk is full`),
    ]);
    await expectReplaced(world, [id], 360);
  });

  it("leaves the name when its Vault is unsealed but does not reach the active one", async () => {
    const world = await Servers.started();
    const [first, second, id] = world.serverIds();
    world.servers.cutOff.add(id);
    await world.clock.advance(70);
    expect(inName(world)).toEqual([first, second]);
  });

  it.each(PRODUCTS)("gets only its %s restarted, and is kept if that helps", async (product) => {
    const world = await Servers.started();
    const old = world.serverIds();
    const id = world.leader;
    world.servers.rafts[product].stop(id);
    await world.clock.advance(240);
    expect(restarts(world)).toEqual([`${id} ${product}`]);
    expect(world.record(id)?.finished?.outcome).toBe("recovered");
    expect([world.serverIds(), inName(world)]).toEqual([old, old]);
  });

  it.each(["answers 500", "hangs"])("gets its active Vault restarted if that %s", async (how) => {
    const world = await Servers.started();
    const old = world.serverIds();
    const id = world.servers.rafts.vault.leader;
    world.servers.wedged.set(id, how);
    await world.clock.advance(240);
    expect(restarts(world)).toEqual([`${id} vault`]);
    expect(await complaints(world)).toEqual([]);
    expect([world.serverIds(), world.servers.lostByDrover]).toEqual([old, []]);
  });

  const whileReplacing = (isActive: boolean) => async (world, active) => {
    retire(
      world,
      world.serverIds().find((id) => (id === active) === isActive),
    );
    await world.clock.until(() => world.serverIds().length === 4, 600);
  };
  it.each([
    ["another server is being replaced", whileReplacing(false)],
    ["it is being replaced", whileReplacing(true)],
    [
      "it waits at its terminate hook",
      ({ aws }, id) => aws.autoScaling.terminateInstance(id, false),
    ],
    ["a roll has begun", (world) => world.roll()],
    [
      "the first order is not delivered",
      ({ aws, clock }, id) => {
        aws.managedNodes.stopAgent(id);
        clock.in(240, () => aws.managedNodes.startAgent(id));
      },
    ],
    [
      "its Nomad was just restarted",
      ({ servers, clock }, id) => {
        servers.rafts.nomad.stop(id);
        return clock.advance(300);
      },
    ],
  ])("gets its wedged Vault restarted within ten minutes although %s", async (_when, happen) => {
    const world = await Servers.started();
    const { wedged, rafts, lostByDrover } = world.servers;
    await happen(world, rafts.vault.leader);
    wedged.set(rafts.vault.leader, "answers 500");
    await world.clock.until(() => wedged.size === 0, 600);
    expect([wedged.size, lostByDrover]).toEqual([0, []]);
  });

  it("is not restarted again at once when its agent dies again", async () => {
    const world = await Servers.started();
    const [id] = world.serverIds();
    for (const _ of [1, 2]) {
      world.servers.rafts.nomad.stop(id);
      await world.clock.advance(200);
    }
    expect(restarts(world)).toHaveLength(1);
  });

  it("gets a failing agent restarted with a backoff while it can't be replaced", async () => {
    const world = await Servers.started();
    const [id] = world.serverIds();
    world.group.members.get(id).protectedFromScaleIn = true;
    damage(world, id);
    await world.clock.advance(1_800);
    expect(restarts(world)).toHaveLength(3);
  });

  it.each([
    ["a restart does not help", damage],
    ["a status check fails", ({ aws }, id) => aws.ec2.impair(id, "attachedEbs")],
    ["AWS is going to retire it", retire],
  ])("is replaced when %s", async (_when, happen) => {
    const world = await Servers.started();
    const [id, ...others] = world.serverIds();
    happen(world, id);
    await expectReplaced(world, [id], 720);
    expect(restarts(world)).toHaveLength(happen === damage ? 1 : 0);
    expect(world.serverIds()).toEqual(expect.arrayContaining(others));
  });

  it("is kept if it recovers before its replacement is in service", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.servers.fillDisk(old[0]);
    await world.clock.until(() => world.serverIds().length === 4, 300);
    world.servers.fullDisks.clear();
    await world.clock.advance(15);
    expect(world.history(old[0])).toContain("told Auto Scaling to keep the server");
  });

  it("is kept only once when its disk hovers at the limit", async () => {
    const world = await Servers.started();
    const [id] = world.serverIds();
    for (const count of [1, 2]) {
      world.servers.fillDisk(id);
      await world.clock.until(() => orders(world).length === count, 300);
      world.servers.fullDisks.clear();
      await world.clock.advance(15);
      if (count === 1) await world.settle();
    }
    expect(world.history(id).filter((line) => line.endsWith("to keep the server"))).toHaveLength(1);
    await expectReplaced(world, [id], 600);
  });

  it.each([
    [5, "kept"],
    [6, "replaced"],
  ])("that has %i short faults within a day is %s", async (faults, fate) => {
    const world = await Servers.started();
    const [, id] = world.serverIds();
    for (let count = 0; count < faults; count++) {
      world.servers.cutOff.add(id);
      await world.clock.until(() => world.record(id)?.waiting !== undefined, 120);
      world.servers.cutOff.clear();
      await world.clock.advance(120);
    }
    await world.settle();
    expect(world.serverIds().includes(id) ? "kept" : "replaced").toBe(fate);
    expect([restarts(world), world.servers.lostByDrover]).toEqual([[], []]);
  });

  it("keeps an operator's mark although it recovers", async () => {
    const world = await Servers.started();
    const [id] = world.serverIds();
    world.servers.fillDisk(id);
    await world.clock.until(() => world.record(id)?.flow === "drain-server", 120);
    world.aws.autoScaling.setInstanceHealth(id, false, false);
    await world.clock.advance(12);
    world.servers.fullDisks.clear();
    await expectReplaced(world, [id], 600);
  });

  it("is replaced wherever the functions die", async () => {
    const repair = async (call?: number) => {
      const world = await Servers.started();
      const [id] = world.serverIds();
      const before = world.crashes.calls;
      if (call) world.crashes.dieIn(call);
      world.servers.fillDisk(id);
      await world.clock.until(() => world.serverIds().length === 4, 900);
      const calls = world.crashes.calls - before;
      await expectReplaced(world, [id], 900);
      return calls;
    };
    // The rest is the work on any server that leaves.
    for (const call of callsToTry(await repair()).filter((_, n) => n % 4 === 0)) await repair(call);
  });
});

describe("a replacement that can't join, but votes in Vault", () => {
  /** Launches one server without Consul. @returns its id, once Vault has made it a voter. */
  async function brokenReplacement(world: Servers) {
    const { vault } = world.servers.rafts;
    const known = world.serverIds();
    const find = () => vault.voters.find((id) => !known.includes(id));
    world.servers.broken = ["consul"];
    await world.clock.until(() => find() !== undefined, 900);
    world.servers.broken = [];
    return find();
  }

  it.each([false, true])(
    "leaves although two failed servers wait for it (launching first: %s)",
    async (launchesFirst) => {
      const world = await Servers.started({ group: { launchesFirst } });
      const [healthy, ...failed] = world.serverIds();
      for (const id of failed) world.servers.fillDisk(id);
      await world.clock.until(() => world.servers.rafts.vault.voters.length === 4, 900);
      const broken = await brokenReplacement(world);
      await expectReplaced(world, [...failed, broken], 3_600);
      expect(world.serverIds()).toContain(healthy);
    },
  );

  it("costs no Vault peer that recovers within five minutes", async () => {
    const world = await Servers.started({ group: { launchesFirst: false } });
    const { servers } = world;
    const [, ...failed] = world.serverIds();
    for (const id of failed) servers.fillDisk(id);
    await world.clock.until(() => servers.rafts.vault.voters.length === 4, 900);
    const broken = await brokenReplacement(world);
    const code = () => world.record(broken).waiting.code;
    await world.clock.until(() => code() !== undefined, 1_200);
    await world.clock.advance(240);
    expect([code(), servers.rafts.vault.voters.length]).toEqual(["failed-vault-peer", 5]);
    servers.fullDisks.clear();
    await expectReplaced(world, [broken], 600);
    expect(world.history().join()).not.toContain("failed raft peer");
  });

  it("does not block the repair of the server whose vote it makes up for", async () => {
    const world = await Servers.started();
    const [healthy, failed, lost] = world.serverIds();
    world.aws.ec2.terminate(lost);
    const broken = await brokenReplacement(world);
    damage(world, failed, "vault");
    await expectReplaced(world, [failed, broken], 3_600);
    expect(world.serverIds()).toContain(healthy);
  });
});

describe("the limits of healing", () => {
  it("restarts nothing while all agents are away, and keeps all in the name", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    for (const id of old) for (const product of PRODUCTS) world.servers.rafts[product].stop(id);
    await world.clock.advance(720);
    expect(inName(world)).toEqual(old);
    expect(await complaints(world)).toEqual([
      ...["Consul", "Vault", "Nomad"].map((title) => `${title} does not answer`),
      ...old.map((id) => expect.stringContaining(`${id}: its Consul does not answer`)),
    ]);
    // The last one is slower than the others.
    for (const id of old) {
      for (const product of PRODUCTS) world.servers.rafts[product].start(id, 3);
      await world.clock.advance(45);
    }
    await world.settle();
    expect([world.serverIds(), restarts(world)]).toEqual([old, []]);
  });

  it.each([
    ["have different failed agents", (world, id, n) => damage(world, id, PRODUCTS[n])],
    ["are all to be retired", (world, id) => retire(world, id)],
  ])("replaces servers one at a time that %s", async (_what, happen) => {
    const world = await Servers.started();
    const old = world.serverIds();
    let most = 0;
    world.aws.ec2.onStateChange(() => {
      most = Math.max(most, world.serverIds("Pending").length);
    });
    for (const [n, id] of old.entries()) happen(world, id, n);
    await expectReplaced(world, old, 2_400);
    expect(most).toBe(1);
  });

  it("requests no replacement while another server is joining", async () => {
    const world = await Servers.started();
    const [, id, lost] = world.serverIds();
    world.servers.broken = ["consul"];
    world.aws.ec2.terminate(lost);
    await world.clock.until(() => world.serverIds("Pending").length > 0, 300);
    const [joining] = world.serverIds("Pending");
    retire(world, id);
    await world.clock.advance(240);
    expect(orders(world)).toEqual([]);
    expect(world.record(id).waiting.why).toContain(`server ${joining} is joining`);
  });

  it("keeps a server whose fault can no longer be read, and says so", async () => {
    const world = await Servers.started();
    const [, id] = world.serverIds();
    world.aws.ec2.impair(id, "attachedEbs");
    await world.clock.until(() => world.record(id)?.progress.heal?.condition !== undefined, 120);
    world.aws.faults.deny("ec2:DescribeInstanceStatus");
    await world.clock.advance(360);
    expect(orders(world)).toEqual([]);
    expect(world.record(id).waiting.why).toContain("Drover can't diagnose the server");
  });

  it("does not restart agents by an order that has waited for a reboot", async () => {
    const world = await Servers.started();
    const [, id, other] = world.serverIds();
    world.servers.rafts.consul.stop(id);
    await world.clock.until(() => world.record(id)?.progress.heal?.condition !== undefined, 120);
    await world.clock.advance(52);
    world.aws.ec2.reboot(id);
    await world.clock.until(() => restarts(world).length > 0, 30);
    expect(restarts(world)).toHaveLength(1);
    world.aws.ec2.terminate(other);
    await world.settle();
    expect(world.servers.lostByDrover).toEqual([]);
  });

  it.each(PRODUCTS)("does not restart an unreachable %s whose vote is needed", async (product) => {
    const world = await Servers.started();
    const [, id, dead] = world.serverIds();
    world.servers.unreachable.add(id);
    await world.clock.until(() => world.record(id)?.progress.heal?.condition !== undefined, 120);
    damage(world, dead, product);
    await world.clock.advance(120);
    expect(world.servers.lostByDrover).toEqual([]);
    expect(restarts(world)).toContain(`${id} ${PRODUCTS.filter((p) => p !== product).join(" ")}`);
  });

  it("does not restart an active Vault that the quorum needs", async () => {
    const world = await Servers.started();
    const { vault } = world.servers.rafts;
    const old = world.serverIds();
    world.servers.wedged.set(vault.leader, "answers 500");
    vault.stop(old.find((id) => id !== vault.leader));
    await world.clock.advance(720);
    expect([world.serverIds(), restarts(world)]).toEqual([old, []]);
  });

  it("opens the circuit breaker when the replacements fail too", async () => {
    const world = await Servers.started({ count: 1 });
    const first = world.leader;
    retire(world, first);
    await expectReplaced(world, [first], 720);
    const second = world.leader;
    retire(world, second);
    await world.clock.advance(600);
    expect(world.serverIds()).toEqual([second]);
    expect(world.record(second)?.waiting?.why).toContain("the circuit breaker is open");
    expect(world.counted).toContain(METRICS.healBreakerOpen);
  });

  it("does not launch one replacement after another", async () => {
    const world = await Servers.started();
    const old = world.serverIds();
    world.servers.broken = ["vault"];
    retire(world, old[0]);
    await world.clock.advance(2_700);
    expect(world.serverIds()).toEqual(old);
    expect(world.record(old[0])?.waiting?.why).toContain("since the last attempt failed");
    expect(world.counted).toContain(METRICS.heldOff);
    await world.clock.advance(3 * 3_600);
    expect(orders(world)).toHaveLength(1);
  });

  it("replaces a server that a roll has abandoned without requesting a replacement", async () => {
    const world = await Servers.started();
    const [, id, other] = world.serverIds();
    world.group.members.get(other).protectedFromScaleIn = true;
    damage(world, other);
    world.roll();
    await world.clock.until(() => world.record(id)?.finished?.outcome === "held-off", 1_800);
    expect(world.record(id)?.finished?.outcome).toBe("held-off");
    expect(orders(world)).toEqual([]);
    world.aws.ec2.reboot(other);
    world.servers.fillDisk(id);
    await expectReplaced(world, [id], 600);
  });

  it("does not pause the repair of a server for a roll that took over before the order", async () => {
    const world = await Servers.started({ count: 5 });
    const [other, id] = world.serverIds();
    world.servers.fillDisk(id);
    await world.clock.until(() => world.record(id)?.progress.replacedAt !== undefined, 300);
    world.group.members.get(other).protectedFromScaleIn = true;
    damage(world, other);
    world.roll();
    await world.clock.until(() => world.record(id)?.finished?.outcome === "held-off", 1_800);
    expect(orders(world)).toEqual([]);
    await world.clock.until(() => orders(world).length > 0, 300);
    expect(orders(world)).toEqual([expect.stringContaining(id)]);
  });

  it("rolls a faulty server while a terminating one waits for its repair", async () => {
    const world = await Servers.started({ count: 5 });
    const [leaving, id] = world.serverIds();
    world.servers.fillDisk(id);
    world.aws.autoScaling.terminateInstance(leaving, false);
    await world.clock.advance(45);
    world.roll();
    await expectReplaced(world, [leaving, id], 900);
  });

  it.each([
    [
      "is protected from scale-in",
      (world, id) => {
        world.group.members.get(id).protectedFromScaleIn = true;
        retire(world, id);
      },
    ],
    [
      "fails in mode observe",
      (world, id) => {
        world.turn("observe");
        damage(world, id);
      },
    ],
  ])("leaves a server alone that %s", async (_what, happen) => {
    const world = await Servers.started();
    const old = world.serverIds();
    happen(world, old[1]);
    await world.clock.advance(600);
    expect([world.serverIds(), restarts(world)]).toEqual([old, []]);
  });
});

it("the doctor does not take an old check for the present", async () => {
  const world = await Servers.started();
  expect(await complaints(world, addSeconds(world.clock.now(), 300))).toEqual([
    expect.stringContaining("drain-server has not checked the servers since"),
  ]);
});

it("a server is replaced before a scheduled reboot, for which Auto Scaling would end it", async () => {
  const world = await Servers.started();
  const [id] = world.serverIds();
  retire(world, id, "system-reboot");
  await expectReplaced(world, [id], 900);
});
