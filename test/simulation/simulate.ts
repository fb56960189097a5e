import * as fc from "fast-check";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { plusSeconds } from "../../local/clock.ts";
import { decisionsOf } from "../helpers/scaling.ts";
import { asFound, COVERAGE_INVARIANTS, GROUP_INVARIANTS, withGroupSettings } from "./attached.ts";
import { CAPACITY_INVARIANTS, CAPACITY_OPERATIONS } from "./capacity.ts";
import { COINCIDENCES } from "./coincidences.ts";
import {
  BAD_IMAGE,
  CHANGES,
  CONVERGED_SECONDS,
  CONVERGENCE_INVARIANTS,
  convergenceSetting,
  LASTING_FAULTS,
  onDisturbance,
  STABLE_SECONDS,
} from "./convergence.ts";
import { DEPLOYMENTS } from "./deployments.ts";
import { FAULTS } from "./faults.ts";
import { DATA_JOB, HANG_INVARIANTS, HANGS } from "./hangs.ts";
import { INVARIANTS } from "./invariants.ts";
import { JOB_OPERATIONS } from "./jobs.ts";
import { lagOf } from "./late-reads.ts";
import { type Happening, OPERATIONS } from "./operations.ts";
import { RUNBOOK_OPERATIONS } from "./runbooks.ts";
import { ALARM_INVARIANTS } from "./service-alarm.ts";
import { type Setting, setting } from "./setting.ts";
import { SITE_FAULTS, SITE_INVARIANTS } from "./sites.ts";
import { type Broken, type Invariant, World } from "./world.ts";

/** A happening of a story, and when. */
interface Scene {
  readonly at: number;
  readonly happening: Happening;
  readonly isFault?: boolean;
}

export interface Story {
  readonly setting: Setting;
  readonly scenes: readonly Scene[];
}

/** An invariant that a story broke, and how. */
export interface Breach {
  readonly invariant: string;
  readonly how: string;
  readonly at: Date;
}

/** How long things happen. */
const STORY_SECONDS = 900;
/** Then everything comes to its end within this time, voluntary work that has to wait included. */
const LONGEST_SECONDS = 4 * 3_600;
/** How long everything has to stay well before the story is over. */
const QUIET_SECONDS = 900;

/** Half of it happens at once. */
const at = fc.oneof(fc.nat({ max: 60 }), fc.nat({ max: STORY_SECONDS }));

function scenes(table: Readonly<Record<string, fc.Arbitrary<Happening>>>, most: number, least = 0) {
  const all = Object.entries(table).filter(([name]) => !LEFT_OUT.has(name));
  // A story gets shorter, and what is left of it stays as it is.
  const scene = fc.noShrink(fc.oneof(...all.map(([, happening]) => fc.record({ at, happening }))));
  return fc.array(scene, { minLength: least, maxLength: most });
}

/**
 * Happenings that are left out because of a fault that is known and not repaired yet. Each line says which fault. It is
 * to be empty.
 */
const LEFT_OUT: ReadonlySet<string> = new Set([]);

const story: fc.Arbitrary<Story> = fc
  .tuple(
    scenes(COINCIDENCES, 2),
    scenes(OPERATIONS, 6),
    scenes(RUNBOOK_OPERATIONS, 2),
    scenes(JOB_OPERATIONS, 2),
    scenes(FAULTS, 4),
    setting,
  )
  .map(([coincidences, operations, runbooks, jobs, faults, setting]) => ({
    setting,
    scenes: [
      ...coincidences,
      ...operations,
      ...runbooks,
      ...jobs,
      ...faults.map((each) => ({ ...each, isFault: true })),
    ],
  }));

/** The same in a group that follows its jobs, which come and go. */
const capacityStory: fc.Arbitrary<Story> = fc
  .tuple(story, scenes(CAPACITY_OPERATIONS, 4), fc.nat({ max: 2 }), fc.integer({ min: 9, max: 12 }))
  .map(([{ setting, scenes }, more, minSize, maxSize]) => ({
    setting: { ...setting, capacity: { minSize, maxSize } },
    // Half of the other happenings leave the pool time to settle.
    scenes: [...more, ...scenes.filter((_, index) => index % 2 === 0)],
  }));

/** The same in a team's own cluster, with host names and several node pools. */
const attachedStory: fc.Arbitrary<Story> = fc
  .tuple(story, asFound)
  .map(([{ setting, scenes }, asFound]) => ({
    setting: withGroupSettings({ ...setting, asFound }),
    scenes,
  }));

/** All functions together, with the configuration of a new cluster. */
const convergenceStory: fc.Arbitrary<Story> = fc
  .tuple(
    fc.oneof(
      { weight: 6, arbitrary: fc.tuple(scenes(CHANGES, 3, 1), scenes(LASTING_FAULTS, 3, 1)) },
      // Only by itself does a bad image show what its trial costs.
      { weight: 1, arbitrary: fc.tuple(fc.constant([]), scenes(BAD_IMAGE, 1, 1)) },
    ),
    convergenceSetting,
  )
  .map(([[changes, faults], setting]) => ({
    setting,
    scenes: [...changes, ...faults.map((each) => ({ ...each, isFault: true }))],
  }));

/** The same cluster, whose jobs are deployed while Drover cordons nodes and moves replicas. */
const deploymentStory: fc.Arbitrary<Story> = fc
  .tuple(scenes(DEPLOYMENTS, 2, 1), scenes(CHANGES, 3, 1), convergenceSetting)
  .map(([deployments, changes, setting]) => ({ setting, scenes: [...deployments, ...changes] }));

/** The same cluster with a site in its pool, whose link fails. */
const siteStory: fc.Arbitrary<Story> = fc
  .tuple(
    scenes(SITE_FAULTS, 2, 1),
    scenes(CHANGES, 2),
    convergenceSetting,
    fc.integer({ min: 1, max: 3 }),
  )
  .map(([faults, changes, setting, siteMachines]) => ({
    setting: { ...setting, siteMachines, instances: 1, capacity: { minSize: 0, maxSize: 6 } },
    scenes: [...changes, ...faults.map((each) => ({ ...each, isFault: true }))],
  }));

/** The same cluster with a service that has local data, and whose host hangs. */
const hangStory: fc.Arbitrary<Story> = fc
  .tuple(scenes(HANGS, 1, 1), scenes(CHANGES, 2), convergenceSetting)
  .map(([hangs, changes, setting]) => ({
    setting: { ...setting, jobs: [DATA_JOB, ...setting.jobs] },
    scenes: [...changes, ...hangs.map((each) => ({ ...each, isFault: true }))],
  }));

/** Every seed has a story of the first kind, and some have one of the others. */
const STORIES = {
  nodes: story,
  attached: attachedStory,
  capacity: capacityStory,
  convergence: convergenceStory,
  deployments: deploymentStory,
  sites: siteStory,
  hangs: hangStory,
} as const;
export type StoryKind = keyof typeof STORIES;

/** The other kinds take two or three times as long as the first. */
export function kindsOf(seed: number): readonly StoryKind[] {
  if (seed % 5 === 3) return ["nodes", "attached"];
  if (seed % 20 === 5) return ["nodes", "convergence"];
  if (seed % 20 === 7) return ["nodes", "hangs"];
  if (seed % 40 === 15) return ["nodes", "deployments"];
  if (seed % 40 === 35) return ["nodes", "sites"];
  return seed % 10 === 0 ? ["nodes", "capacity"] : ["nodes"];
}

/** Every other seed, and every other one of those that `kindsOf` picks. */
const hasLaunchHook = (seed: number): boolean => (seed + Math.floor(seed / 20)) % 2 === 1;

/** What follows from the seed, unless the command line sets it. */
export interface Variant {
  readonly hasHook?: boolean | undefined;
  readonly lagSeconds?: number | undefined;
}

function storiesOf(seed: number, kind: StoryKind, variant: Variant): fc.Arbitrary<Story> {
  const { hasHook = hasLaunchHook(seed), lagSeconds } = variant;
  const keepsHook = hasHook || (kind !== "attached" && kind !== "convergence");
  return STORIES[kind].map(({ setting, scenes }) => ({
    setting: { ...(keepsHook ? setting : withoutHook(setting)), lag: lagOf(seed, lagSeconds) },
    scenes,
  }));
}

/** The same in a team's own group, whose machines boot for 90 to 200 s. */
function withoutHook(setting: Setting): Setting {
  const { asFound = { isNamedAfterHost: true, hasConsul: true, pools: [] }, seed } = setting;
  const withoutLaunchHook = { bootSeconds: 90 + (seed % 111) };
  return { ...setting, asFound: { ...asFound, withoutLaunchHook } };
}

/** A story that was played. */
export interface Played {
  readonly story: Story;
  /** As it is in the end. */
  readonly world: World;
  readonly breaches: readonly Breach[];
}

/** Plays the story of a seed. */
export async function simulate(
  seed: number,
  kind: StoryKind = "nodes",
  variant: Variant = {},
): Promise<Played> {
  const [first] = await fc.sample(storiesOf(seed, kind, variant), { seed, numRuns: 1 });
  if (!first) throw new Error(`seed ${seed} has no story`);
  return play(first);
}

/** Longer is not worth the wait: what it has found by then is short enough. */
const SHORTEN_MILLISECONDS = 90_000;

/** Finds the shortest story that breaks the same invariant as that of a seed. */
export async function shorten(
  seed: number,
  invariant: string,
  kind: StoryKind,
  variant: Variant = {},
): Promise<Played> {
  let shortest: Played | undefined;
  const holds = fc.property(storiesOf(seed, kind, variant), async (each) => {
    const played = await play(each);
    const isBroken = played.breaches.some((breach) => breach.invariant === invariant);
    if (isBroken) shortest = played;
    return !isBroken;
  });
  const plugins = [fc.interruptAfterTimeLimit(SHORTEN_MILLISECONDS)];
  // Without the default plugins, a failure does not throw.
  await fc.assert(holds, { seed, numRuns: 1, plugins, noDefaultPlugins: true });
  if (!shortest) throw new Error(`seed ${seed} does not break: ${invariant}`);
  return shortest;
}

/** What happened, line by line. @param withJournal with what Drover wrote into its journal. */
export function tellStory({ story, world, breaches }: Played, withJournal: boolean): string[] {
  const journal = withJournal ? world.journal.all() : [];
  const lines = [
    ...world.story,
    ...journal.map(({ at, nodeId, flow, text }) => ({
      at,
      text: `    ${flow} ${nodeId}: ${text}`,
    })),
    ...(withJournal ? decisionsOf(world) : []).map(({ at, text }) => ({
      at,
      text: `    scale-pools: ${text}`,
    })),
    ...breaches.map(({ at, invariant, how }) => ({ at, text: `BROKEN: ${invariant}: ${how}` })),
  ];
  return [
    JSON.stringify(story.setting),
    ...lines
      .sort((a, b) => a.at.getTime() - b.at.getTime())
      .map(({ at, text }) => `${at.toISOString().slice(11, 19)} ${text}`),
  ];
}

/** Plays a story to its end, and until everything has been well for a while. */
export async function play(story: Story, longestSeconds?: number): Promise<Played> {
  const world = new World(story.setting);
  const { clock } = world;
  const breaches: Breach[] = [];
  const broken = (invariant: string) => (how: string) => {
    const isKnown = breaches.some((each) => each.invariant === invariant && each.how === how);
    if (!isKnown) breaches.push({ invariant, how, at: clock.now() });
  };
  await world.begin();
  world.scenes = story.scenes.length;
  for (const [name, { watch }] of invariantsOf(world)) watch?.(world, broken(name));
  for (const { at, happening, isFault = false } of story.scenes) {
    world.later(at, async () => {
      world.hasFault ||= isFault;
      const text = await happening(world);
      if (text) world.tell(text);
    });
  }
  // What happens can last, so that the story gets longer.
  while (clock.now() < world.busyUntil) await clock.advance(LOOK_SECONDS);
  if (story.setting.isFromInit)
    await converge(world, broken("the cluster converges, and stays so"), longestSeconds);
  else await settle(world, longestSeconds);
  for (const [name, how] of unfinished(world)) broken(name)(how);
  return { story, world, breaches };
}

const LOOK_SECONDS = 60;

async function settle(world: World, longestSeconds = LONGEST_SECONDS): Promise<void> {
  const { clock } = world;
  const latest = plusSeconds(clock.now(), longestSeconds);
  for (let quiet = 0; quiet < QUIET_SECONDS && clock.now() < latest;) {
    await clock.advance(LOOK_SECONDS);
    quiet = unfinished(world).length > 0 ? 0 : quiet + LOOK_SECONDS;
  }
}

/** Lets time pass until the cluster has been in its desired state for two hours, undisturbed. */
async function converge(
  world: World,
  broken: Broken,
  longestSeconds = CONVERGED_SECONDS,
): Promise<void> {
  const { clock } = world;
  const begunAt = clock.now();
  let last = { at: begunAt, what: "" };
  const note = (what: string) => {
    last = { at: clock.now(), what };
  };
  onDisturbance(world, note);
  while (secondsBetween(last.at, clock.now()) < STABLE_SECONDS) {
    await clock.advance(LOOK_SECONDS);
    for (const [, how] of unfinished(world)) note(how);
    if (secondsBetween(begunAt, last.at) > longestSeconds) return broken(last.what);
  }
  world.tell(`the cluster has converged after ${Math.round(secondsBetween(begunAt, last.at))} s`);
}

function invariantsOf({ setting }: World): [string, Invariant][] {
  if (setting.isFromInit)
    return Object.entries({
      ...CONVERGENCE_INVARIANTS,
      ...HANG_INVARIANTS,
      ...ALARM_INVARIANTS,
      ...(setting.siteMachines && SITE_INVARIANTS),
    });
  return Object.entries({
    ...INVARIANTS,
    ...COVERAGE_INVARIANTS,
    ...GROUP_INVARIANTS,
    ...ALARM_INVARIANTS,
    ...(setting.capacity && CAPACITY_INVARIANTS),
  });
}

/** The invariants of the end that do not hold yet. */
function unfinished(world: World): (readonly [invariant: string, how: string])[] {
  return invariantsOf(world).flatMap(([name, { atEnd }]) =>
    (atEnd?.(world) ?? []).map((how) => [name, how] as const),
  );
}
