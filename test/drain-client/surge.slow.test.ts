import { describe, expect, it } from "vitest";
import { judgeSweep } from "../../cli/doctor/deployment.ts";
import { DRAIN_META_KEY, METRICS } from "../../core/contracts/names.ts";
import { SWEEP_ITEM, SweepReport } from "../../core/contracts/stored/table.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { crashAtAnyCall, FEW_LOOKS } from "../helpers/crash.ts";
import { startSweeping } from "../helpers/launches.ts";
import { Services } from "../helpers/services.ts";

const SHOP = { id: "shop", check: true, warmUpSeconds: 8, meta: { drover_surge: "true" } };
const IN_USE = {
  job: "shop",
  group: "g",
  how: "blocked",
  blocker: "last-replica",
  cause: "its second replica is there for the drain of another node",
};
const NO_SCALING = { ...DROVER_NOMAD_TOKEN, namespaces: { "*": ["read-job"] } };

/** Drains the node of the only copy until its count is raised. */
async function raised() {
  const world = await Services.atWork({ drain: FEW_LOOKS }, SHOP);
  const fewest = world.watch("shop");
  const run = world.askFor("Drain");
  await world.until(() => world.nomad.job("shop").count === 2);
  return { world, fewest, run };
}

/** Adds a replica of another task group beside the first, with a state that the test sets. */
async function withWorker() {
  const worker: Record<string, unknown> = { id: "w", group: "worker", deploymentHealth: true };
  const ports = (all) => {
    const copies = async (ref) => {
      const own = await all.nomad.copies(ref);
      return [...own, { ...own[0], ...worker }];
    };
    return { ...all, nomad: { ...all.nomad, copies } };
  };
  return { world: await Services.atWork({ ports }, SHOP), worker };
}

describe("a service with one replica that opts in to a surge", () => {
  it("moves without a gap, wherever the function dies", () =>
    crashAtAnyCall(async ({ ports, invoke }) => {
      const world = await Services.atWork({ ports, invoke, drain: FEW_LOOKS }, SHOP);
      const fewest = world.watch("shop");
      expect((await world.ended(world.askFor("Drain"))).outcome).toBe("done");
      expect([fewest(), world.nomad.job("shop").count, world.running()]).toEqual([1, 1, []]);
    }));

  it("moves without a gap in a scale-in", async () => {
    const world = await Services.atWork({}, SHOP);
    const fewest = world.watch("shop");
    world.scaleIn();
    expect(await world.finished()).toBe("drained");
    expect([fewest(), world.nomad.job("shop").count]).toEqual([1, 1]);
  });

  it("is reported after a scale-in in which the second replica never became healthy", async () => {
    const world = await Services.atWork({ drain: FEW_LOOKS }, SHOP);
    world.failNewCopies();
    world.scaleIn();
    await world.finished();
    expect((await world.record()).finished.why).toContain("before the next one started: shop");
  });

  it.each(["a request", "a scale-in"])(
    "does not get its failed version again by %s",
    async (how) => {
      const world = await Services.atWork({ drain: FEW_LOOKS }, SHOP);
      const bad = { image: "2", canaries: 1, neverHealthy: true, progressDeadlineSeconds: 60 };
      world.nomad.registerJob({ ...SHOP, ...bad });
      await world.clock.advance(90);
      if (how === "a request") world.askFor("Drain");
      else world.scaleIn();
      await world.clock.advance(120);
      expect(world.nomad.job("shop")).toMatchObject({ count: 1, version: 1 });
      expect((await world.history()).join("\n")).toContain("scaling would deploy version 1");
    },
  );

  it("moves without a gap in a scale-in, once another task group is deployed", async () => {
    const { world, worker } = await withWorker();
    worker.version = -1;
    const fewest = world.watch("shop");
    world.scaleIn();
    await world.clock.advance(60);
    delete worker.version;
    expect([await world.finished(), fewest()]).toEqual(["drained", 1]);
  });

  it.each([
    ["waits", (world) => world.askFor("Drain"), false],
    ["does not wait in a scale-in", (world) => world.scaleIn(), true],
    [
      "does not wait if its downtime is accepted",
      (world) => world.askFor("Drain", { acceptDowntime: ["shop"] }),
      true,
    ],
  ])("%s until Nomad has judged the job's other task groups again", async (_, begin, drains) => {
    const { world, worker } = await withWorker();
    begin(world);
    await world.until(() => world.nomad.job("shop").count === 2);
    worker.deploymentHealth = undefined;
    await world.clock.advance(60);
    expect(world.hostsOf("shop").includes(world.first)).toBe(!drains);
    worker.deploymentHealth = true;
    await world.until(() => !world.hostsOf("shop").includes(world.first), 30);
  });

  it("gets its count back when the node is released", async () => {
    const { world, fewest } = await raised();
    expect((await world.ended(world.askFor("Release"))).outcome).toBe("done");
    expect([fewest(), world.nomad.job("shop").count]).toEqual([1, 1]);
    expect(world.node()).toMatchObject({ eligible: true, lastDrain: null });
  });

  it("stays on its node when the second replica never becomes healthy", async () => {
    const { world, fewest, run } = await raised();
    world.failNewCopies();
    expect((await world.ended(run)).why).toContain("second replica of shop is not healthy");
    expect([fewest(), world.nomad.job("shop").count]).toEqual([1, 1]);
  });

  it("keeps the second replica when the migrated replica never becomes healthy", async () => {
    const { world, fewest, run } = await raised();
    await world.until(() => world.node().drain !== null);
    world.failNewCopies();
    expect((await world.ended(run)).why).toContain("could not scale it back to 1: shop");
    expect(fewest()).toBe(1);
  });

  it("blocks another drain of its second replica while the first drain needs that replica", async () => {
    const budget = { pool: "100%", zone: "100%" };
    const world = await Services.atWork({ policies: { budget } }, SHOP);
    world.askFor("Drain");
    await world.until(() => world.running().length === 0);
    const nodes = world.hostsOf("shop").slice(0, 1);
    expect(await world.moves(world.askFor("Drain", { nodes, dryRun: true }))).toContainEqual(
      IN_USE,
    );
  });

  it("also blocks another drain of a failed second replica, which may recover as the only replica", async () => {
    const budget = { pool: "100%", zone: "100%" };
    const world = await Services.atWork({ policies: { budget } }, SHOP);
    world.failNewCopies();
    world.askFor("Drain");
    const failed = () =>
      [...world.nomad.state.allocations.values()].find((a) => a.health === false);
    await world.until(failed);
    const nodes = [failed().nodeName];
    expect(await world.moves(world.askFor("Drain", { nodes, dryRun: true }))).toContainEqual(
      IN_USE,
    );
  });

  it("moves like any pair once the count could not be restored", async () => {
    const { world, fewest, run } = await raised();
    await world.until(() => world.node().drain !== null);
    const failing = [];
    const end = world.nomad.onAllocationChange((copy) => {
      if (copy.clientStatus !== "pending" || failing.includes(copy)) return;
      failing.push(copy);
      world.nomad.setFailing(copy);
    });
    expect((await world.ended(run)).why).toContain("could not scale it back to 1: shop");
    end();
    for (const copy of failing) world.nomad.setFailing(copy, false);
    await world.ended(world.askFor("Release"));
    const nodes = world.hostsOf("shop").slice(0, 1);
    expect((await world.ended(world.askFor("Drain", { nodes }), 300)).outcome).toBe("done");
    expect([fewest(), world.nomad.job("shop").count]).toEqual([1, 2]);
  });

  it("is not blocked by a count that an earlier release has left raised", async () => {
    const world = await Services.atWork({}, SHOP);
    world.nomad.scaleJob(world.nomad.job("shop"), 2, { [DRAIN_META_KEY]: "long over" });
    await world.clock.advance(60);
    expect((await world.ended(world.askFor("Drain"), 300)).outcome).toBe("done");
  });

  it.each([
    ["scaled", 3, (nomad) => nomad.scaleJob(nomad.job("shop"), 3)],
    ["submitted", 2, (nomad) => nomad.registerJob({ ...SHOP, count: 2, maxCount: 5 })],
  ])("keeps a count that somebody has %s meanwhile", async (_how, count, change) => {
    const { world, run } = await raised();
    await world.until(() => world.node().drain !== null);
    change(world.nomad);
    await world.ended(run);
    expect(world.nomad.job("shop").count).toBe(count);
  });

  it.each([
    ["sticky disk", { disk: { sticky: true } }, {}, "cut-short"],
    [
      "volume data",
      { hostVolume: "data" },
      { group: { client: ({ id }) => ({ instanceId: id, hostVolumes: ["data"] }) } },
      "cut-short",
    ],
    ["scaling block", { maxCount: 1 }, {}, "drained"],
    ["lacks scale-job", {}, { nomadToken: NO_SCALING }, "drained"],
  ])("is never scaled, and only a scale-in moves it: %s", async (why, job, options, outcome) => {
    const world = await Services.atWork(options, { ...SHOP, ...job });
    world.askFor("Drain");
    await world.clock.advance(60);
    expect((await world.record()).waiting.why).toContain(why);
    world.scaleIn();
    expect(await world.finished()).toBe(outcome);
    expect(world.nomad.job("shop").version).toBe(0);
  });
});

it.each([
  [NO_SCALING, true],
  [DROVER_NOMAD_TOKEN, false],
])("the doctor names scale-job only if it is missing (%#)", async (nomadToken, isNamed) => {
  const world = new Services({ nomadToken });
  const sweeping = startSweeping(world);
  await world.clock.advance(90);
  const report = SweepReport.parse(world.ports.table.get(SWEEP_ITEM).report);
  const results = judgeSweep(world.config, report, world.clock.now());
  expect(results.some(({ text }) => text.includes("lacks scale-job"))).toBe(isNamed);
  expect(sweeping.metric(METRICS.sweepBlind)).toBe(0);
});
