import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { parseYaml, readTextFile } from "../../core/contracts/util/text-file.ts";
import type { Played, StoryKind, Variant } from "./simulate.ts";

const HELP = `npm run simulate -- --seeds N [--from K]   plays N stories, from seed K on (1)
npm run simulate -- --seed K               plays one again, and prints it with Drover's journal
npm run simulate -- --life FILE --days N   plays the life of the cluster in a file; --story prints what has happened,
                                           --seed K gives the faults other times, and --no-skip plays idle time, too

--no-servers and --no-clients leave out each seed's story about them, and --no-shorten the search for the shortest story.
Every tenth seed has a story about a pool that follows its jobs. Every twentieth has one about convergence, with all
functions and lasting faults, every fortieth one about deployments during cordons and moves, as many one about a site, and
every fourth one about a rotation. Every twentieth has one about a pool with a kept volume, and as many one about a roll. Every fifth has one about a team's own
cluster, with host names and several node pools. Every twentieth has one about a hung host with local data.
--attached, --capacity, --convergence, --deployments, --sites, --hangs, --kept, --rolls and --rotation play only such stories, for every seed.
Half of the attached and convergence stories have a launch hook: all with --launch-hook, and none with --no-launch-hook.
In every third seed, AWS's reads are up to 10 s late for clients and rotations. --lag SECONDS sets that for all seeds.`;

// Set before anything reads them: the handlers' own logs and metrics are no part of a story.
Object.assign(process.env, {
  POWERTOOLS_LOG_LEVEL: "SILENT",
  POWERTOOLS_METRICS_DISABLED: "true",
  CDK_VALIDATION: "false",
});
// Calls are repeated after random pauses, which could let concurrent passes overtake each other in one run only.
Math.random = () => 0.5;
const { kindsOf, simulate, shorten, tellStory } = await import("./simulate.ts");
const { simulateServers, SERVER_INVARIANTS } = await import("./servers.ts");
const { simulateRotation, ROTATION_INVARIANTS } = await import("./rotations.ts");
const { simulateKept, KEPT_INVARIANTS } = await import("./kept.ts");
const { simulateRoll, ROLL_INVARIANTS } = await import("./rolls.ts");

/** What a worker found: which invariants a seed breaks. */
interface Found {
  readonly seed: number;
  readonly invariants: readonly string[];
}

interface Seeds {
  readonly from: number;
  readonly to: number;
  readonly step: number;
  readonly servers: boolean;
  readonly clients: boolean;
  readonly variant: Variant;
  readonly only: (typeof OTHER_KINDS)[number] | undefined;
}

/** Each has a flag, and is named after an invariant that it breaks. */
const OTHER_KINDS = [
  "attached",
  "capacity",
  "convergence",
  "deployments",
  "sites",
  "hangs",
  "rotation",
  "kept",
  "rolls",
] as const;

if (isMainThread) process.exit((await main()) ? 0 : 1);
else await work(workerData as Seeds);

/** @returns whether all invariants hold. */
async function main(): Promise<boolean> {
  const number = { type: "string" } as const;
  const on = { type: "boolean", default: true } as const;
  const options = {
    seeds: number,
    from: number,
    seed: number,
    servers: on,
    clients: on,
    shorten: on,
    attached: { ...on, default: false },
    capacity: { ...on, default: false },
    convergence: { ...on, default: false },
    deployments: { ...on, default: false },
    sites: { ...on, default: false },
    hangs: { ...on, default: false },
    rotation: { ...on, default: false },
    kept: { ...on, default: false },
    rolls: { ...on, default: false },
    "launch-hook": { type: "boolean" },
    lag: number,
    life: { type: "string" },
    days: number,
    story: { ...on, default: false },
    skip: on,
  } as const;
  const { values } = parseArgs({ options, allowNegative: true });
  if (values.life && /^[1-9]\d*$/.test(values.days ?? "")) return live(values.life, values);
  const [seeds, from, seed] = [values.seeds, values.from ?? "1", values.seed].map(Number) as [
    number,
    number,
    number,
  ];
  const { clients, "launch-hook": hasHook } = values;
  const variant = { hasHook, lagSeconds: values.lag ? Number(values.lag) : undefined };
  const lagFlag = values.lag ? ` --lag ${values.lag}` : "";
  const hookFlag = hasHook === undefined ? "" : ` --${hasHook ? "" : "no-"}launch-hook`;
  const only = OTHER_KINDS.find((kind) => values[kind]);
  const servers = values.servers && !only;
  if (seed) {
    const results: boolean[] = [];
    for (const kind of kindsToPlay(seed, { clients, only }))
      results.push(tell(await simulate(seed, kind, variant), true));
    for (const story of shortStories(seed, { servers, only, variant }))
      results.push(await tellWhole(story, seed));
    return results.every(Boolean);
  }
  if (!seeds || !from) {
    console.error(HELP);
    return false;
  }
  const broken = await playAll({ from, to: from + seeds, servers, clients, only, variant });
  for (const [invariant, its] of broken) {
    console.log(`\n${invariant}: broken by ${its.length} of ${seeds} seeds: ${its.join(", ")}`);
    const [first = from] = its;
    const kind = OTHER_KINDS.find((each) => invariant.endsWith(` (${each})`)) ?? "nodes";
    if (Object.values<string>(SERVER_INVARIANTS).includes(invariant))
      await tellWhole(simulateServers, first);
    else if (Object.values<string>(ROTATION_INVARIANTS).includes(invariant))
      await tellWhole(rotationStory(variant), first);
    else if (Object.values<string>(KEPT_INVARIANTS).includes(invariant))
      await tellWhole(simulateKept, first);
    else if (Object.values<string>(ROLL_INVARIANTS).includes(invariant))
      await tellWhole(simulateRoll, first);
    else if (values.shorten)
      tell(await shorten(first, invariant.replace(` (${kind})`, ""), kind, variant), false);
    console.log(
      `The whole story: npm run simulate -- --seed ${first}${only ? ` --${only}` : ""}${hookFlag}${lagFlag}`,
    );
  }
  console.log(`\n${seeds} seeds, ${broken.size} invariants broken`);
  return broken.size === 0;
}

/** Plays a season, and prints its figures as a line of JSON. All else goes to standard error. */
async function live(
  file: string,
  given: { days?: string; seed?: string; story: boolean; skip: boolean },
): Promise<boolean> {
  const { playSeason } = await import("./season/season.ts");
  const written = parseYaml(readTextFile(file), file) as object;
  const { figures, breaches, story } = await playSeason(written, {
    days: Number(given.days),
    seed: Number(given.seed ?? 1),
    skips: given.skip,
  });
  if (given.story || breaches.size > 0) console.error(story.join("\n"));
  for (const [invariant, all] of breaches)
    for (const how of all) console.error(`broken: ${invariant}: ${how}`);
  console.log(JSON.stringify(figures));
  return breaches.size === 0;
}

function kindsToPlay(seed: number, which: Pick<Seeds, "clients" | "only">): readonly StoryKind[] {
  if (!which.clients || ["rotation", "kept", "rolls"].includes(which.only)) return [];
  return which.only ? [which.only] : kindsOf(seed);
}

function tell(played: Played, withJournal: boolean): boolean {
  console.log(tellStory(played, withJournal).join("\n"));
  return played.breaches.length === 0;
}

type ShortStory = typeof simulateServers;

/** A seed's stories that have worlds of their own. They need no shortening. */
function shortStories(
  seed: number,
  { servers, only, variant }: Pick<Seeds, "servers" | "only" | "variant">,
): ShortStory[] {
  const hasRotation = only ? only === "rotation" : seed % 4 === 0;
  const hasKept = only ? only === "kept" : seed % 20 === 3;
  const hasRoll = only ? only === "rolls" : seed % 20 === 7;
  return [
    ...(servers ? [simulateServers] : []),
    ...(hasRotation ? [rotationStory(variant)] : []),
    ...(hasKept ? [simulateKept] : []),
    ...(hasRoll ? [simulateRoll] : []),
  ];
}

function rotationStory({ lagSeconds }: Variant): ShortStory {
  return (seed) => simulateRotation(seed, undefined, lagSeconds);
}

async function tellWhole(story: ShortStory, seed: number): Promise<boolean> {
  const { broken, lines } = await story(seed);
  console.log(lines.join("\n"));
  return broken.length === 0;
}

/** Plays the stories of all seeds, on every core. @returns the seeds that break an invariant, by invariant. */
async function playAll(seeds: Omit<Seeds, "step">): Promise<Map<string, number[]>> {
  const broken = new Map<string, number[]>();
  const step = availableParallelism();
  const workers = Array.from({ length: step }, (_, n) => {
    const worker = new Worker(new URL(import.meta.url), {
      workerData: { ...seeds, from: seeds.from + n, step } satisfies Seeds,
    });
    worker.on("message", ({ seed, invariants }: Found) => {
      console.log(`seed ${seed} breaks: ${invariants.join("; ")}`);
      for (const each of invariants) broken.set(each, [...(broken.get(each) ?? []), seed]);
    });
    return new Promise((resolve, reject) => worker.on("error", reject).on("exit", resolve));
  });
  await Promise.all(workers);
  for (const its of broken.values()) its.sort((a, b) => a - b);
  return broken;
}

async function work({ from, to, step, ...which }: Seeds): Promise<void> {
  for (let seed = from; seed < to; seed += step) {
    const found = new Set<string>();
    for (const kind of kindsToPlay(seed, which)) {
      for (const { invariant } of (await simulate(seed, kind, which.variant)).breaches)
        found.add(kind === "nodes" ? invariant : `${invariant} (${kind})`);
    }
    const invariants = [...found];
    for (const story of shortStories(seed, which)) invariants.push(...(await story(seed)).broken);
    if (invariants.length > 0) parentPort?.postMessage({ seed, invariants } satisfies Found);
  }
}
