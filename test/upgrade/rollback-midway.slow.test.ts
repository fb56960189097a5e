// Today's functions begin an operation. Then the last release gets their table and their queues, as after a rollback.
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { isFallback } from "../../core/contracts/stored/node-item.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { handlerOf } from "../../local/stack/functions.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { extractCommit, lastRelease } from "./releases.ts";
import { BEGIN_SECONDS, STORIES } from "./stories.ts";
import { World } from "./world.ts";

const root = mkdtempSync(join(tmpdir(), "drover-rollback-"));
afterAll(() => rmSync(root, { recursive: true }));
extractCommit(lastRelease().name, root);
symlinkSync(join(REPOSITORY, "node_modules"), join(root, "node_modules"));
const released = await import(join(root, "local/stack/functions.ts"));

const nodesOf = (world: World) => [...world.cluster.nomad.state.nodes.values()];
const isDraining = (world: World) => nodesOf(world).some(({ drain }) => drain);
const hasFallback = (world: World) => world.records().some(isFallback);

it.each([
  ["roll at the maximum", "during the trial", hasFallback],
  ["replacement behind a load balancer", "during the drain", isDraining],
])("%s: a rollback %s kills no task, and leaves no cordon", async (name, _, isDue) => {
  const story = STORIES[name];
  const world = new World(story);
  onTestFinished(() => world.close());
  const surroundings = modelSurroundings(world.cluster, world.table);
  let isRolledBack = false;
  await world.start((of, environment) => {
    const [today, before] = [handlerOf, released.handlerOf].map((make) =>
      make(of, environment, surroundings),
    );
    return (event, context) => (isRolledBack ? before : today)(event, context);
  });
  world.clock.in(BEGIN_SECONDS, () => story.begin(world));
  await world.clock.until(() => isDue(world), 1_800);
  isRolledBack = true;
  await world.clock.until(() => world.records().every(({ tick }) => !tick), 7_200);

  const journal = world.table.items().flatMap(({ at, text }) => (text ? `${at} ${text}` : []));
  const cordoned = nodesOf(world).filter(({ eligible, drain }) => drain || !eligible);
  expect({ killed: world.cluster.killed, cordoned }, journal.join("\n")).toEqual({
    killed: [],
    cordoned: [],
  });
});
