import { describe, expect, it } from "vitest";
import { CODES } from "../../core/contracts/stored/table.ts";
import { FEW_LOOKS } from "../helpers/crash.ts";
import { GROUP } from "../helpers/scenario.ts";
import { Services } from "../helpers/services.ts";

const HALF_A_NODE = 30_000;
const PAIR = { id: "shop", count: 2, check: true };
const LONG_BATCH = { id: "report", type: "batch", runsSeconds: 2_000, reschedule: { attempts: 0 } };
const DISK = { migrate: true, sticky: true, copySeconds: 120 };

describe("a voluntary drain does not begin", () => {
  it.each([
    [
      "without free capacity",
      { count: 6, memoryMb: HALF_A_NODE },
      () => {},
      "shop (group g) has no capacity on other nodes for 2 allocations: not enough memory",
    ],
    ["when its port is taken", { count: 3, staticPort: 80 }, () => {}, "port 80 is taken"],
    [
      "when the other replica has begun to fail its checks",
      {},
      (nomad) => nomad.setFailing(nomad.serving("shop")[1]),
      "last healthy allocation of a service runs here: shop",
    ],
    [
      "when the other replica is a canary",
      { count: 1 },
      (nomad) => nomad.registerJob({ ...PAIR, count: 1, image: "2", canaries: 1 }),
      "last healthy allocation of a service runs here: shop",
    ],
    [
      "while a replica is starting",
      { count: 2 },
      (nomad) => nomad.registerJob({ ...PAIR, count: 3, updateMinHealthySeconds: 200 }),
      "shop (group g) lacks healthy replicas",
    ],
  ])("%s, and the dry run says so first", async (_name, job, spoil, why) => {
    const world = await Services.atWork({}, { ...PAIR, ...job });
    spoil(world.nomad);
    await world.clock.advance(20);
    const dryRun = world.askFor("Drain", { dryRun: true });
    await world.ended(dryRun);
    expect(world.linesOf(dryRun).find(({ nodeId }) => nodeId).code).toBe(CODES.dryRunBlocked);
    expect(world.said(dryRun).join()).toContain(why);
    world.askFor("Drain");
    await world.clock.advance(60);
    expect((await world.record()).waiting.why).toContain(why);
    expect(world.node()).toMatchObject({ eligible: true, lastDrain: null });
  });

  it("when Nomad would stop both replicas on a node at once", async () => {
    const world = await Services.packed({ ...PAIR, migrate: { maxParallel: 2 } });
    world.askFor("Drain");
    await world.clock.advance(60);
    expect(world.node().lastDrain).toBeNull();
  });

  it("and names the job when its patience ends", async () => {
    const world = await Services.atWork(
      { policies: { events: { patienceSeconds: 120 } } },
      { id: "shop" },
    );
    expect((await world.ended(world.askFor("Drain"))).why).toMatch(/held-off.*runs here: shop/);
  });

  it("just because the node was cordoned before", async () => {
    const world = await Services.atWork({}, { id: "shop" });
    await world.ended(world.askFor("Cordon"));
    const run = world.askFor("Drain");
    await world.clock.advance(120);
    expect(world.run(run).finished).toBeUndefined();
    expect(world.node()).toMatchObject({ eligible: false, lastDrain: null });
  });
});

describe("a voluntary drain", () => {
  it("moves two replicas off a node in turn, and finishes when both serve again", async () => {
    const world = await Services.packed({ ...PAIR, warmUpSeconds: 15 });
    const fewest = world.watch("shop");
    expect(await world.ended(world.askFor("Drain"))).toMatchObject({ outcome: "done" });
    expect(world.nomad.serving("shop")).toHaveLength(2);
    expect([fewest(), world.running(), world.drainEnds()]).toEqual([1, [], []]);
  });

  it("follows each of cordon, drain and replace to its own end", async () => {
    const world = await Services.atWork({}, { ...PAIR, stopTakesSeconds: 4 });
    await world.ended(world.askFor("Cordon"));
    expect((await world.ended(world.askFor("Drain"))).outcome).toBe("done");
    expect(world.running()).toEqual([]);
    expect((await world.ended(world.askFor("Replace"))).outcome).toBe("done");
    expect(world.cluster.aws.ec2.get(world.first).state).toBe("terminated");
  });

  it("does not count on capacity that another drain is about to use", async () => {
    const options = { group: { instances: 4 }, policies: { budget: { pool: 2, zone: 2 } } };
    const world = await Services.atWork(options, { ...PAIR, count: 3, memoryMb: 35_000 });
    const nodes = world.hostsOf("shop").slice(0, 2);
    world.askFor("Drain", { nodes });
    await world.clock.advance(120);
    expect(nodes.filter((id) => world.node(id).lastDrain)).toHaveLength(1);
  });

  it("keeps the instance when a replacement allocation was placed too late to migrate the disk", async () => {
    const world = await Services.atWork({}, { ...PAIR, disk: DISK });
    const run = world.askFor("Replace");
    await world.until(() => world.node().drain !== null);
    for (const id of world.instances) world.nomad.writes.setEligibility(world.node(id), false);
    await world.until(() => world.running().length === 0);
    world.nomad.addNode();
    expect((await world.ended(run)).why).toMatch(/held-off.*disk was not copied: shop/);
  });

  it("is cancelled when another job has taken the free capacity", async () => {
    const world = await Services.packed(PAIR);
    const fewest = world.watch("shop");
    const run = world.askFor("Replace");
    await world.until(() => world.node().drain !== null);
    world.nomad.registerJob({ id: "hog", count: 4, memoryMb: HALF_A_NODE });
    expect(await world.ended(run)).toMatchObject({
      outcome: "incomplete",
      why: expect.stringMatching(/held-off.*place shop.*memory/),
    });
    await world.clock.advance(30);
    expect([fewest(), world.nomad.serving("shop").length]).toEqual([1, 2]);
    expect(world.node()).toMatchObject({ eligible: true, drain: null });
  });

  it("is cancelled before an unhealthy replacement makes Nomad stop the next replica", async () => {
    const world = await Services.packed(PAIR);
    const fewest = world.watch("shop");
    world.failNewCopies();
    expect((await world.ended(world.askFor("Replace"))).why).toContain(
      "did not become healthy: shop",
    );
    await world.clock.advance(1_000);
    expect(fewest()).toBe(1);
  });

  it("that was cancelled is forced before EC2 retires the instance", async () => {
    const world = await Services.packed(PAIR);
    world.failNewCopies();
    world.retireIn(7_200);
    await world.clock.advance(1_000);
    expect(world.node()).toMatchObject({ eligible: true, lastDrain: { status: "canceled" } });
    await world.finished(world.first, 8_000);
    expect(world.running()).toEqual([]);
    expect(world.cluster.killed).toEqual([]);
  });

  it("that is forced before a retirement waits for a cordoned node with capacity for a migrating disk", async () => {
    const world = await Services.atWork({ group: { instances: 2 } }, { id: "shop", disk: DISK });
    const other = world.node(world.instances[1]);
    world.nomad.writes.setEligibility(other, false);
    world.retireIn(800);
    await world.until(() => !world.node().eligible);
    await world.clock.advance(30);
    world.nomad.writes.setEligibility(other, true);
    expect(await world.finished()).toBe("drained");
    expect(world.nomad.disksLeftBehind()).toEqual([]);
  });

  it("lets a long batch job finish", async () => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, LONG_BATCH);
    const [report] = world.running();
    expect((await world.ended(world.askFor("Replace"))).outcome).toBe("done");
    expect(report).toMatchObject({ clientStatus: "complete", desiredStatus: "run" });
  });

  it("lets it finish beside a CSI plugin, which Nomad stops last", async () => {
    const plugin = { id: "controller", count: 3, isPlugin: true, check: true, warmUpSeconds: 40 };
    const world = await Services.atWork({ drain: FEW_LOOKS }, LONG_BATCH, plugin);
    await world.clock.advance(60);
    expect(world.running()).toHaveLength(2);
    expect((await world.ended(world.askFor("Replace"))).outcome).toBe("done");
    expect(world.nomad.serving("controller")).toHaveLength(3);
  });

  it("leaves the instance to a batch job that outlasts its patience", async () => {
    const world = await Services.atWork(
      { drain: FEW_LOOKS, policies: { events: { patienceSeconds: 1_200 } } },
      LONG_BATCH,
    );
    expect((await world.ended(world.askFor("Replace"))).why).toContain(
      "timed out waiting for report",
    );
    expect(world.hostsOf("report")).toEqual([world.first]);
    expect(world.node().eligible).toBe(true);
  });

  it.each([[{ id: "shop" }], [LONG_BATCH]])(
    "harms only the job that the request names: %j",
    async (job) => {
      const world = await Services.atWork({ drain: { timeoutSeconds: 100 } }, job);
      world.askFor("Replace", { acceptDowntime: ["other"] });
      await world.clock.advance(200);
      expect(world.hostsOf(job.id)).toEqual([world.first]);
      expect(
        (await world.ended(world.askFor("Replace", { acceptDowntime: [job.id] }))).outcome,
      ).toBe("done");
      expect((await world.record()).finished.why).toContain(`${job.id} (accepted)`);
    },
  );

  it("is suspended by a pause, and begins anew after it", async () => {
    const world = await Services.packed({ ...PAIR, migrate: { minHealthySeconds: 60 } });
    const run = world.askFor("Drain");
    await world.until(() => world.running().length === 1);
    world.ask("Set Mode", { mode: "pause", for: "30m" });
    await world.clock.advance(1_500);
    expect(world.running()).toHaveLength(1);
    expect(world.node()).toMatchObject({ eligible: false, drain: null });
    expect((await world.ended(run)).outcome).toBe("done");
    expect(world.running()).toEqual([]);
  });

  it("can be released during a pause", async () => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, LONG_BATCH);
    world.askFor("Drain");
    await world.clock.advance(20);
    world.ask("Set Mode", { mode: "pause" });
    await world.clock.advance(60);
    expect((await world.ended(world.askFor("Release"), 60)).outcome).toBe("done");
    expect(world.node().eligible).toBe(true);
  });

  it("leaves the node ineligible at its end if somebody else had cordoned the node", async () => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, LONG_BATCH);
    world.nomad.writes.setEligibility(world.node(), false);
    world.askFor("Drain", { for: "10m" });
    expect(await world.finished()).toBe("cancelled");
    expect(world.node()).toMatchObject({ eligible: false, drain: null });
  });

  it("gets a deadline when the instance has to end after all", async () => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, LONG_BATCH);
    world.askFor("Drain");
    await world.clock.advance(880);
    world.scaleIn();
    await world.clock.advance(600);
    expect(world.hostsOf("report")).toEqual([world.first]);
    expect(await world.finished()).toBe("cut-short");
    expect(world.cluster.killed).toEqual([]);
  });

  it.each([0, 1])(
    "is not blocked for ever by a job whose replica %i was already failing",
    async (index) => {
      const world = await Services.atWork({}, { ...PAIR, count: 3 });
      world.nomad.setFailing(world.nomad.serving("shop")[index]);
      const fewest = world.watch("shop");
      expect((await world.ended(world.askFor("Replace"))).outcome).toBe("done");
      expect(fewest()).toBeGreaterThan(0);
    },
  );

  it.each([
    ["its patience is shorter than a drain", { policies: { events: { patienceSeconds: 600 } } }],
    [
      "clients do not know their zone",
      {
        group: {
          instances: 6,
          client: ({ id }) => ({ instanceId: id, name: id, attributes: {} }),
        },
      },
    ],
  ])("begins although %s", async (_name, options) => {
    const world = await Services.atWork(options, PAIR);
    expect((await world.ended(world.askFor("Drain"), 120)).outcome).toBe("done");
  });

  it("of a roll gets past a broken job, although each node has only short turns", async () => {
    const world = await Services.atWork(
      { drain: { timeoutSeconds: 1_200 } },
      { ...PAIR, count: 6 },
    );
    world.autoscale();
    world.nomad.setFailing(world.nomad.serving("shop")[0]);
    world.ask("Roll Group", { group: GROUP, instances: "all" });
    await world.clock.advance(1_800);
    expect(world.witness.drainsBegun.size).toBe(1);
  });

  it("does not answer for an allocation that was lost long before", async () => {
    const world = await Services.atWork({}, PAIR);
    const [old] = world.running();
    world.nomad.stopJob("shop");
    await world.clock.advance(600);
    old.clientStatus = "lost";
    expect((await world.ended(world.askFor("Drain"))).outcome).toBe("done");
  });

  it("keeps the instance until a disk is copied", async () => {
    const world = await Services.atWork({}, { ...PAIR, disk: DISK });
    expect((await world.ended(world.askFor("Replace"))).outcome).toBe("done");
    expect(world.nomad.disksLeftBehind()).toEqual([]);
  });
});

describe("a scale-in", () => {
  it.each([
    [LONG_BATCH, "cut-short", "may not have finished: report"],
    [{ id: "shop", count: 3, distinctHosts: true }, "cut-short", "could not be placed: shop"],
    [{ ...PAIR, disk: { ...DISK, copySeconds: 2_000 } }, "cut-short", "disk was not copied: shop"],
    [{ id: "shop" }, "drained", "stopped before the next one started: shop"],
  ])("names the job that it has harmed: %j", async (job, outcome, why) => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, job);
    world.scaleIn();
    expect(await world.finished()).toBe(outcome);
    expect((await world.record()).finished.why).toContain(why);
  });

  it("reports a disk whose replacement allocation was lost during the migration", async () => {
    const world = await Services.atWork({}, { id: "shop", disk: DISK });
    const [first] = world.running();
    world.scaleIn();
    await world.until(() => first.nextId !== null);
    world.nomad.stopAgent(world.nomad.state.allocations.get(first.nextId).nodeId);
    expect(await world.finished()).toBe("cut-short");
    expect((await world.record()).finished.why).toContain("disk was not copied: shop");
  });

  it("keeps the instance until the disk of a canary is copied", async () => {
    const job = { id: "shop", disk: DISK };
    const world = await Services.atWork({}, job);
    world.nomad.registerJob({ ...job, image: "2", canaries: 1 });
    await world.clock.advance(30);
    const host = world.instances.find((id) => world.running(id).some(({ canary }) => canary));
    world.scaleIn(host);
    await world.finished(host);
    expect((await world.record(host)).finished.why).not.toContain("shop");
    expect(world.nomad.disksLeftBehind()).toEqual([]);
  });

  it("waits for a cordoned node that has capacity for a migrating disk", async () => {
    const world = await Services.atWork({ group: { instances: 2 } }, { id: "shop", disk: DISK });
    const other = world.node(world.instances[1]);
    world.nomad.writes.setEligibility(other, false);
    await world.scaleInAndBegin();
    world.nomad.writes.setEligibility(other, true);
    expect(await world.finished()).toBe("drained");
  });

  it("waits for a new instance that adds capacity for a migrating disk", async () => {
    const world = await Services.atWork({ group: { instances: 1 } }, { id: "shop", disk: DISK });
    world.cluster.aws.autoScaling.terminateInstance(world.first, false);
    await world.clock.advance(100);
    world.nomad.addNode();
    expect(await world.finished()).toBe("drained");
    expect(world.nomad.serving("shop")[0].previous).not.toBeNull();
    expect(world.nomad.disksLeftBehind()).toEqual([]);
  });

  it.each([
    [1, 0],
    [2, 3_000],
  ])("of %i instances pauses for %i ms before the drain", async (count, pause) => {
    const world = await Services.atWork({}, PAIR);
    for (const id of world.instances.slice(0, count)) world.scaleIn(id);
    await world.finished();
    const { ineligibleAt, drain } = (await world.record()).progress;
    expect(drain.startedAt - ineligibleAt).toBe(pause);
  });
});
