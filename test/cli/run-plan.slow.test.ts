import { describe, expect, it, onTestFinished, vi } from "vitest";
import { follow } from "../../cli/commands/history.ts";
import { formatPlan } from "../../cli/commands/runs.ts";
import { runProgress } from "../../core/contracts/stored/run-progress.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { outcomeOf, planOf } from "../../views/dry-run-plan.ts";
import { progressOf } from "../../views/runs.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { Services } from "../helpers/services.ts";

const planIn = (world, id) => planOf(world.run(id), world.linesOf(id));
const named = (prefix, count, job) =>
  Array.from({ length: count }, (_, n) => ({ id: `${prefix}-${n + 1}`, ...job }));

async function outdated(instances, ...jobs) {
  const group = { instances, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
  const world = await Runbooks.atWork({ group, config: WHOLE_CLUSTER }, ...jobs);
  world.cluster.releaseImage(GROUP, {});
  return world;
}

describe("the plan of a dry run", () => {
  it.each([2, 12])(
    "names 19 blocking task groups on %i nodes once, in 40 lines of 120 columns",
    async (nodes) => {
      const blocking = [
        ...named("customer-database", 10, { dockerVolumes: ["/srv/postgresql:/data"] }),
        ...named("invoice-worker", 9, {}),
      ];
      const moving = named("storefront", 12, { count: 2 });
      const world = await outdated(nodes, ...blocking, ...moving);
      const id = world.ask("Roll Group", { group: GROUP, dryRun: true });
      await world.ended(id);

      const text = formatPlan(planIn(world, id));
      const lines = text.split("\n");
      expect(lines[0]).toBe(`dry run: ${nodes} of ${nodes} nodes would be blocked`);
      // One more says which run was requested.
      expect(lines.length).toBeLessThan(40);
      expect(lines.filter(({ length }) => length > 120)).toEqual([]);
      for (const job of blocking) expect(text.split(`${job.id}.g`)).toHaveLength(2);
      expect(text, "nothing leaves a node that stays").not.toContain("storefront");
      expect(text).toMatch(
        /blocked +customer-database-1.g +i-\w+ +local-data \(host path \/srv\/postgresql\), last-replica/,
      );
      expect(text).toContain('job: "customer-database-1", leaveData: true');
      expect(text).toContain("singleReplica: restart");
    },
  );

  it("says how each task group moves", async () => {
    const world = await Services.atWork(
      { policies: { disruption: { singleReplica: "auto" } } },
      { id: "web", count: 3 },
      { id: "agent", type: "system" },
      { id: "report", type: "batch", count: 3, runsSeconds: 600 },
      { id: "wiki" },
      { id: "shop", canaries: 1 },
      { id: "cache" },
    );
    const detail = { nodes: world.instances, acceptDowntime: ["cache"], dryRun: true };
    const id = world.askFor("Replace", detail);
    await world.ended(id);
    expect(planIn(world, id)).toMatchObject({
      verdict: "3 of 3 nodes would go ahead",
      rows: [
        ["accepted", "cache.g"],
        ["finish", "report.g"],
        ["migrate", "web.g"],
        ["restart", "wiki.g (with an empty allocation folder)"],
        ["surge", "shop.g"],
      ],
      repairs: [],
    });
  });

  it("names the flag that lifts the block of a pinned job with a migrating disk", async () => {
    const world = await Services.atWork({ policies: { disruption: { singleReplica: "auto" } } });
    const constraints = [{ attribute: "node.unique.name", operator: "=", value: world.first }];
    world.nomad.registerJob({ id: "queue", constraints, disk: { migrate: true } });
    await world.clock.advance(60);
    async function planWith(request) {
      const id = world.askFor("Replace", { ...request, dryRun: true });
      await world.ended(id);
      return planIn(world, id);
    }
    expect((await planWith({ acceptDowntime: ["queue"] })).repairs).toEqual([
      ["pinned", expect.stringContaining("--accept-data-loss JOB")],
    ]);
    expect((await planWith({ acceptDataLoss: ["queue"] })).repairs).toEqual([]);
  });

  it.each([
    [
      "suspended Auto Scaling processes: Launch",
      ({ cluster }) => cluster.aws.autoScaling.suspendProcesses(GROUP, ["Launch"]),
    ],
    [
      "disruption budget",
      (world) => world.runToEnd("Cordon Nodes", { nodes: [world.instances[2]] }),
    ],
  ])(
    "has the blocking jobs beside what blocks the whole node, and no step after that: %s",
    async (why, block) => {
      const world = await Services.atWork({}, { id: "ledger" });
      await block(world);
      const id = world.askFor("Drain", { dryRun: true });
      await world.ended(id);
      expect(planIn(world, id).rows).toEqual([
        ["blocked", "-", world.first, expect.stringContaining(why)],
        ["blocked", "ledger.g", world.first, "last-replica"],
      ]);
      expect(world.linesOf(id).filter(({ kind }) => kind === "would")).toEqual([]);
    },
  );
});

it.each(["skip", "wait"])(
  "the outcome has the rows of the plan, and no failure: %s",
  async (blocked) => {
    const group = { instances: 2, maxSize: 3, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
    const policies = {
      capacity: {},
      disruption: { singleReplica: "auto" },
      events: { patienceSeconds: 600 },
    };
    const jobs = [{ id: "db", dockerVolumes: ["/srv/db:/data"] }, { id: "wiki" }, { id: "blog" }];
    const world = await Runbooks.atWork({ group, policies, config: WHOLE_CLUSTER }, ...jobs);
    expect(world.hostsOf("blog")).toEqual(world.hostsOf("db"));
    world.cluster.releaseImage(GROUP, {});
    const dry = world.ask("Roll Group", { group: GROUP, dryRun: true });
    await world.ended(dry);
    const id = world.ask("Roll Group", { group: GROUP, settle: "10s", blocked });
    await world.ended(id);
    for (const { rows } of [planIn(world, dry), outcomeOf(world.run(id))]) {
      expect(rows.map(([move, name]) => `${move} ${name.split(" ")[0]}`)).toEqual([
        "blocked db.g",
        "restart wiki.g",
      ]);
    }
    expect(runProgress(world.run(id)).text).toBe("1 of 2 replaced, 1 blocked");
  },
);

describe("the progress of a run", () => {
  it("counts the instances of the whole roll, and leaves the engine out of the journal", async () => {
    const world = await outdated(3, { id: "ledger" }, { id: "web", count: 3 });
    world.autoscale();
    const id = world.ask("Roll Group", { group: GROUP, settle: "10s" });
    await world.until(() => world.run(id)?.nodes?.some(({ phase }) => phase === "moving"));
    expect(progressOf(world.run(id))).toMatch(/^0 of 3 replaced, 1 draining, 1 blocked: i-/);
    await world.until(() => runProgress(world.run(id)).done === 2);

    const progress = world.linesOf(id).filter(({ code }) => code === CODES.progress);
    expect(progress.map(({ text }) => text)).toContain(
      "1 of 3 replaced, 1 awaiting a replacement, 1 blocked",
    );
    const all = [...world.said(id), ...world.journal.all().map(({ text }) => text)];
    expect(all.filter((text) => /being prepared|\dT\d\d:/.test(text))).toEqual([]);
  });

  it.each([
    [true, false, ["\r\u001b[Kbar", "\r\u001b[K"]],
    [true, true, []],
    [false, false, []],
  ])(
    "is a line that is erased at the end, in a terminal (%s) without --json (%s)",
    async (isTTY, json, written) => {
      const before = process.stdout.isTTY;
      process.stdout.isTTY = isTTY;
      const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
      onTestFinished(() => {
        process.stdout.isTTY = before;
        write.mockRestore();
      });
      let looks = 0;
      const journal = { read: async () => [], isOver: () => ++looks > 1 };
      await follow([journal], { follow: true, json, statusLine: () => "bar" });
      expect(write.mock.calls.flat()).toEqual(written);
    },
  );
});
