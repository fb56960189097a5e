import { expect, it } from "vitest";
import { withEffects, withFewRestarts } from "../../core/rolls/outcome.ts";
import { outsideGate } from "../helpers/gate.ts";
import { LAUNCH_HOOK, startSweeping, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const RULE = '{ namespace: "default", job: "db", leaveData: true }';

/** Three outdated nodes, each with a service that has one replica. That of the first has local data. */
async function outdated(disruption = {}) {
  const world = await Runbooks.atWork(
    {
      group: { instances: 3, maxSize: 4, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
      policies: {
        capacity: { shrink: "never" },
        disruption: { singleReplica: "auto", ...disruption },
        events: { patienceSeconds: 600 },
      },
      config: WHOLE_CLUSTER,
    },
    { id: "db", dockerVolumes: ["/srv/db:/data"] },
    { id: "wiki" },
    { id: "blog" },
  );
  expect(["db", "wiki", "blog"].flatMap((id) => world.hostsOf(id))).toEqual(world.instances);
  world.cluster.releaseImage(GROUP, {});
  return world;
}

const roll = (world, detail = {}) =>
  world.ask("Roll Group", { group: GROUP, settle: "10s", ...detail });

/** The job of each allocation that was stopped. */
const stopped = ({ cluster }) =>
  [...cluster.nomad.state.allocations.values()]
    .flatMap((each) => (each.desiredStatus === "stop" ? each.job.id : []))
    .sort();

it("a roll gets past local data at once, and lists exactly what it restarted and what stayed", async () => {
  const world = await outdated();
  const id = roll(world);
  await world.until(() => world.run(id)?.nodes?.[0]?.phase === "blocked");
  await world.until(() => stopped(world).length > 0, 60);
  const { outcome, why } = await world.ended(id, 7_200);
  const { restarts, stayed } = world.told.at(-1);
  expect([outcome, stayed]).toEqual(["incomplete", [world.first]]);
  expect(restarts.map(({ job }) => job).sort()).toEqual(stopped(world));
  for (const { job, group, gapSeconds } of restarts) {
    expect(gapSeconds).toBeGreaterThan(0);
    expect(why).toContain(`${job} (group ${group}, down for ${gapSeconds} s)`);
  }
  expect(why).toMatch(new RegExp(`^2 instances were replaced; skipped: ${world.first} .*db`));
  expect(why).toContain(RULE);
  expect(world.hostsOf("db")).toEqual([world.first]);
});

outsideGate(() => {
  it("with the rule that the outcome names, all nodes are replaced", async () => {
    const world = await outdated({ rules: [{ namespace: "default", job: "db", leaveData: true }] });
    expect(await world.ended(roll(world))).toMatchObject({ outcome: "done" });
    const { restarts, stayed } = world.told.at(-1);
    expect([restarts.map(({ job }) => job).sort(), stayed]).toEqual([stopped(world), []]);
  });

  it("a roll that is stopped lists them, too", async () => {
    const world = await outdated();
    const id = roll(world, { settle: "20m", within: "10m" });
    const { outcome, why } = await world.ended(id);
    const { restarts, stayed } = world.told.at(-1);
    expect([outcome, stayed]).toEqual(["stopped", [world.first, world.instances[2]]]);
    expect(restarts.map(({ job }) => job).sort()).toEqual(stopped(world));
    expect(why).toContain(RULE);
    expect(why).toContain("restarted: wiki");
  });

  it("a dry run names the restarts, and makes none", async () => {
    const world = await outdated();
    const moves = await world.moves(roll(world, { dryRun: true }));
    expect(moves.map(({ job, how }) => `${job} ${how}`).sort()).toEqual([
      "blog restart",
      "db blocked",
      "wiki restart",
    ]);
    expect(stopped(world)).toEqual([]);
  });

  it("the record of a large roll keeps the restarts that its table shows, and counts the others", () => {
    const restartsOn = (node) =>
      Array.from({ length: 30 }, (_, n) => ({ job: `wiki-${node}-${n}`, group: "g" }));
    const all = Array.from({ length: 100 }, (_, n) => ({ isOver: true, restarts: restartsOn(n) }));
    const effectsOf = (nodes) => withEffects("done", { nodes });
    const kept = withFewRestarts(all);
    expect(kept.flatMap((node) => node.restarts ?? [])).toHaveLength(210);
    expect(effectsOf(kept)).toBe(effectsOf(all));
    expect(effectsOf(kept)).toMatch(/, and 2995 more$/);
  });

  // Somebody has protected it in order to look at it (kubernetes/kops#11367).
  it("a roll gets past a node that stays broken", async () => {
    const group = { instances: 6, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
    const world = await Runbooks.atWork({ group, config: WHOLE_CLUSTER }, { id: "web", count: 6 });
    startSweeping(world);
    const broken = world.instances[2];
    world.cluster.aws.autoScaling.protectInstances(GROUP, [broken]);
    await world.cluster.breakAgent(broken, "nomad");
    await world.clock.advance(120);
    world.cluster.releaseImage(GROUP, {});
    const end = await world.ended(world.ask("Roll Group", { group: GROUP }), 5_400);
    expect(end?.why).toBe(
      `5 instances were replaced; skipped: ${broken} is protected from scale-in`,
    );
  });
});
