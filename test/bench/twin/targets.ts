import type { Side } from "./cluster.ts";
import type { Run } from "./play.ts";

const DOWN_TOLERANCE_SECONDS = 15;
const TERMINATION_TOLERANCE_SECONDS = 10;

/** Seconds of downtime, by service. */
type Seconds = Readonly<Record<string, number>>;

const CLEAN_STOP = "A service whose data ends with its instance stops earlier, and cleanly.";
const TIME_TO_STOP = "A replica with nowhere to go is stopped before EC2 would kill it.";

/** The rows in which a service may be down longer in `act`, and by how much at most. */
export const PRICES: Readonly<Record<string, { readonly max: Seconds; readonly why: string }>> = {
  "Spot warning (database)": { max: { db: 30 }, why: CLEAN_STOP },
  "Spot warning for a zone (database)": { max: { db: 30 }, why: CLEAN_STOP },
  "retirement (database)": { max: { db: 600 }, why: CLEAN_STOP },
  "full disk (single replica)": {
    max: { wiki: 35 },
    why: "Replacing the faulty node restarts a single replica that still serves.",
  },
  "Spot warning (full pool)": { max: { wiki: 30, api: 30 }, why: TIME_TO_STOP },
  "Spot warning for a zone (full pool)": { max: { wiki: 30, api: 30 }, why: TIME_TO_STOP },
};

/** The downtime that `act` has to save. Without these rows, a Drover that does nothing would pass. */
const GAINS: Readonly<Record<string, Seconds>> = {
  "scale-in (single replica)": { wiki: 20 },
  "scale-in (full pool)": { wiki: 250 },
  "Spot warning (single replica)": { wiki: 20, api: 50 },
  "marked unhealthy (single replica)": { wiki: 20 },
  "election and power loss (single replica)": { wiki: 200 },
  "dead agent (full pool)": { api: 100 },
  "dead agent (database)": { db: 1_000 },
  "hung host (database)": { db: 400 },
  "hung host (unpinned database in a full pool)": { db: 400 },
  "hung host beside Drain Nodes (full pool)": { api: 3_000 },
  "registry away for 90 minutes (single replica)": { wiki: 1_400 },
  "dead Docker (full pool)": { api: 90 },
  "dead Docker (database)": { db: 1_000 },
  "retirement (single replica)": { wiki: 20 },
  "retirement (full pool)": { api: 100 },
  "instance refresh (single replica)": { wiki: 60 },
  "instance refresh (full pool)": { api: 100 },
  "blue/green (single replica)": { wiki: 20 },
  "blue/green (full pool)": { api: 100 },
};

/** The worst value of each figure. */
export function worstOf(runs: readonly Run[]): Run {
  const worst = (of: (run: Run) => object): Record<string, number> =>
    Object.fromEntries(
      Object.keys(of(runs[0])).map((key) => [key, Math.max(...runs.map((run) => of(run)[key]))]),
    );
  return {
    layout: runs[0].layout,
    down: worst(({ down }) => down),
    losses: worst(({ losses }) => losses),
    withoutIngress: Math.max(...runs.map(({ withoutIngress }) => withoutIngress)),
    terminations: Object.values(worst(({ terminations }) => terminations)),
  };
}

/** The targets that a run misses. Terminations count only in `observe`, since a drain is meant to delay them. */
export function missesOf(story: string, side: Side, run: Run, plain: Run): string[] {
  const over = (what: string, value: number, max: number): string[] =>
    value > max ? [`${side}: ${what} ${value} > ${max}`] : [];
  const allowance = (job: string): number => {
    if (side !== "act") return DOWN_TOLERANCE_SECONDS;
    const gain = GAINS[story]?.[job];
    return gain ? -gain : (PRICES[story]?.max[job] ?? DOWN_TOLERANCE_SECONDS);
  };
  const delays = plain.terminations.flatMap((at, n) =>
    over(
      `termination ${n + 1} at`,
      run.terminations[n] ?? Infinity,
      at + TERMINATION_TOLERANCE_SECONDS,
    ),
  );
  return [
    ...Object.keys(run.down).flatMap((job) =>
      over(`${job} down`, run.down[job], plain.down[job] + allowance(job)),
    ),
    ...Object.keys(run.losses).flatMap((key) =>
      over(`lost ${key}`, run.losses[key], plain.losses[key]),
    ),
    ...over(
      "targets without ingress",
      run.withoutIngress,
      side === "act" ? 0 : plain.withoutIngress,
    ),
    ...(side === "observe" ? delays : []),
  ];
}
