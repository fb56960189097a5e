// Plays ordinary incidents on the models without Drover, in `observe` and in `act`.
import type { Side, Story } from "./cluster.ts";
import { play, type Run } from "./play.ts";
import { drawStory, TABLE } from "./stories.ts";
import { missesOf, PRICES, worstOf } from "./targets.ts";

interface Flags {
  /** A part of the stories' names. */
  readonly incident?: string;
  /** Plays so many random stories instead of the table, without `observe`. */
  readonly seeds?: string;
  /** The side whose allocations, journal and mails are printed. */
  readonly trace?: string;
}

/** Nomad's own choices make one run worse than another. */
const RUNS = 6;

/** The README's table: the services that it shows of each story. */
const README_ROWS: Readonly<Record<string, readonly string[]>> = {
  "Spot warning (single replica)": ["api", "wiki"],
  "retirement (full pool)": ["api"],
  "instance refresh (single replica)": ["wiki"],
  "dead Docker (database)": ["db"],
  "power loss (single replica)": ["wiki"],
  "full disk (single replica)": ["wiki"],
};

/** Sets a failing exit code if a row of the table misses a target. Seeds are a search, and decide nothing. */
export async function twin(flags: Flags): Promise<Record<string, unknown>[]> {
  const lines = [];
  for (const story of choose(flags)) lines.push(await compare(story, flags));
  const missed = lines.filter(({ misses }) => misses.length > 0).map(({ story }) => story);
  if (missed.length > 0 && !flags.seeds) process.exitCode = 1;
  return [...lines, { played: lines.length, missed }];
}

function nameOf({ incident, workload }: Story): string {
  return `${incident} (${workload})`;
}

function choose({ incident = "", seeds, trace = "act" }: Flags): readonly Story[] {
  if (seeds !== undefined && !/^[1-9]\d*$/.test(seeds))
    throw new Error(`--seeds needs a positive number, not "${seeds}"`);
  if (!["plain", "observe", "act"].includes(trace))
    throw new Error(`--trace needs plain, observe or act, not "${trace}"`);
  const all = seeds ? Array.from({ length: Number(seeds) }, (_, n) => drawStory(n + 1)) : TABLE;
  const chosen = all.filter((story) => nameOf(story).includes(incident));
  if (chosen.length === 0)
    throw new Error(`no story's name contains "${incident}"; one is "${nameOf(all[0])}"`);
  return chosen;
}

async function compare(story: Story, { seeds, trace }: Flags) {
  const name = nameOf(story);
  const plains: Run[] = [];
  for (let luck = 0; luck < RUNS; luck++)
    plains.push(await play(story, "plain", luck, trace === "plain" && luck === 0));
  const plain = worstOf(plains);
  const harm = { plain: harmOf(plain) };
  const misses: string[] = [];
  for (const side of (seeds ? ["act"] : ["observe", "act"]) satisfies Side[]) {
    const run = await play(story, side, 0, trace === side);
    if (run.layout !== plain.layout) throw new Error(`${name}: the sides began differently`);
    harm[side] = harmOf(run);
    misses.push(...missesOf(name, side, run, plain));
  }
  const medians = README_ROWS[name] && (await mediansOf(story, README_ROWS[name], plains));
  return { story: name, ...harm, price: PRICES[name]?.why, misses, medians };
}

/** The median downtime of these services on each side of the README's table. */
async function mediansOf(story: Story, jobs: readonly string[], plain: readonly Run[]) {
  const sides = { plain, script: [], act: [] };
  for (const side of ["script", "act"] satisfies Side[])
    for (let luck = 0; luck < RUNS; luck++) sides[side].push(await play(story, side, luck));
  const median = (runs: readonly Run[], job: string): number => {
    const sorted = runs.map(({ down }) => down[job]).sort((a, b) => a - b);
    return Math.round((sorted[RUNS / 2 - 1] + sorted[RUNS / 2]) / 2);
  };
  return jobs.map((job) => ({
    job,
    ...Object.fromEntries(Object.entries(sides).map(([side, runs]) => [side, median(runs, job)])),
  }));
}

function harmOf({ down, losses, withoutIngress }: Run): Record<string, number> {
  return Object.fromEntries(
    Object.entries({ ...down, ...losses, withoutIngress }).filter(([, value]) => value > 0),
  );
}
