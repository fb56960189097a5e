// The last release begins an operation, today's functions go on with it, and after a rollback the last release ends it.
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { modelSurroundings } from "../../local/in-process.ts";
import { handlerOf } from "../../local/stack/functions.ts";
import { gateRow } from "../helpers/gate.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { extractCommit, lastRelease } from "./releases.ts";
import { BEGIN_SECONDS, STORIES } from "./stories.ts";
import { World } from "./world.ts";

const root = mkdtempSync(join(tmpdir(), "drover-rollback-"));
afterAll(() => rmSync(root, { recursive: true }));
extractCommit(lastRelease().name, root);
symlinkSync(join(REPOSITORY, "node_modules"), join(root, "node_modules"));
const released = await import(join(root, "local/stack/functions.ts"));

const holdersOf = (world: World) => world.table.items().flatMap(({ holders = [] }) => holders);
const isDraining = (world: World) =>
  [...world.cluster.nomad.state.nodes.values()].some(({ drain }) => drain);

const ROWS = ["healing by replacement", "voluntary replacement", "drain for some time"].flatMap(
  (name) => [[name, "a rollback", true] as const, [name, "no rollback", false] as const],
);

it.each(gateRow(ROWS))(
  "%s: the operation ends after an upgrade at its slot, and %s during its drain",
  async (name, _, isRolledBack) => {
    const story = STORIES[name];
    const world = new World(story);
    onTestFinished(() => world.close());
    const surroundings = modelSurroundings(world.cluster, world.table);
    let isUpgraded = false;
    await world.start((of, environment) => {
      const [today, before] = [handlerOf, released.handlerOf].map((make) =>
        make(of, environment, surroundings),
      );
      return (event, context) => (isUpgraded ? today : before)(event, context);
    });
    world.clock.in(BEGIN_SECONDS, () => story.begin(world));
    await world.clock.until(() => holdersOf(world).length > 0, 3_600);
    expect(isDraining(world)).toBe(false);
    isUpgraded = true;
    await world.clock.until(() => isDraining(world), 1_800);
    isUpgraded = !isRolledBack;
    await world.clock.until(() => story.isDone(world), 7_200);
    expect([
      holdersOf(world),
      world.cluster.killed.flatMap(({ allocations }) => allocations),
    ]).toEqual([[], []]);
  },
);
