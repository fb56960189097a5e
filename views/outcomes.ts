import * as z from "zod";
import { jobName } from "../core/cluster/job-names.ts";
import { RotationName } from "../core/contracts/config/rotation.ts";
import { NEWS, type News } from "../core/contracts/events/news.ts";
import { GroupName, NodeId, RunId } from "../core/contracts/ids.ts";
import type { RunItem } from "../core/contracts/stored/run-item.ts";
import { CODES, JobLine, Withheld } from "../core/contracts/stored/table.ts";
import { Instant } from "../core/contracts/util/time.ts";
import { isRotationRequest } from "./run-results.ts";
import { readable, readRuns, scanOutcomeLines, type TableConnection } from "./sources/table.ts";

/** The outcome of an operation on a node, a rotation or a run, or a job's retry or reported outage. */
export interface End {
  readonly at: Date;
  readonly kind: "node" | "rotation" | "run" | "job";
  readonly name: string;
  /** The group of a node. */
  readonly group?: GroupName;
  readonly outcome: string;
  readonly why: string;
  /** Why the node was drained, cordoned or released, or why the run was requested. */
  readonly reason?: string;
}

/** A journal line about an action that observe mode has withheld. */
const WithheldLine = z.object({
  at: Instant,
  nodeId: NodeId,
  group: GroupName.optional(),
  withheld: Withheld,
});
export type WithheldLine = z.output<typeof WithheldLine>;

/**
 * All outcomes and withheld actions since a time, oldest first. A record has only its node's latest operation, so this reads the journals, which
 * takes a scan of the whole table. If a function died as it finished an operation, that outcome can be listed twice.
 */
export async function readOutcomes(
  connection: TableConnection,
  since: Date,
): Promise<{ readonly ends: End[]; readonly withheld: WithheldLine[] }> {
  const [items, runs] = await Promise.all([
    scanOutcomeLines(connection, since),
    readRuns(connection),
  ]);
  const runsById = new Map(runs.map((run) => [run.id, run]));
  const {
    ends = [],
    jobs = [],
    withheld = [],
  } = Object.groupBy(items, ({ code }) => {
    if (code === CODES.job) return "jobs";
    return code === CODES.observed ? "withheld" : "ends";
  });
  const byTime = (a: { at: Date }, b: { at: Date }): number => a.at.getTime() - b.at.getTime();
  return {
    ends: [
      ...readable(connection, LastLine, ends).flatMap((line) => endOf(line, runsById)),
      ...readable(connection, JobLine, jobs).map(endOfJob),
    ].sort(byTime),
    withheld: readable(connection, WithheldLine, withheld).sort(byTime),
  };
}

/** The final line of any operation's journal. In a dry run, that line names both a run and a node. */
const LastLine = z.object({
  at: Instant,
  outcome: z.string(),
  why: z.string(),
  reason: z.string().optional(),
  wasHealthy: z.boolean().optional(),
  nodeId: NodeId.optional(),
  group: GroupName.optional(),
  rotation: RotationName.optional(),
  run: RunId.optional(),
});

/** Dry runs, and looks at a healthy node, have changed nothing and are left out. */
function endOf(line: z.output<typeof LastLine>, runs: ReadonlyMap<RunId, RunItem>): End | [] {
  const { at, why, nodeId, group, rotation } = line;
  const run = line.run && runs.get(line.run);
  if ((nodeId && line.run) || run?.asked?.dryRun || line.wasHealthy) return [];
  const reason = line.reason ?? run?.asked?.why;
  const outcome =
    run && isRotationRequest(run) && line.outcome === "done" ? "requested" : line.outcome;
  const how = {
    ...(group && { group }),
    outcome,
    why,
    ...(typeof reason === "string" && { reason }),
  };
  if (nodeId) return { at, kind: "node", name: nodeId, ...how };
  if (rotation) return { at, kind: "rotation", name: rotation, ...how };
  return line.run ? { at, kind: "run", name: line.run, ...how } : [];
}

export function endOfJob({ at, outcome, why, ...job }: JobLine): End {
  return { at, kind: "job", name: jobName(job), outcome, why };
}

const NEWS_OF: Readonly<Record<End["kind"], Readonly<Record<string, Partial<News>>>>> = {
  node: NEWS.Outcome,
  rotation: { ...NEWS.Rotation, refused: { needsYou: true } },
  run: NEWS.Run,
  job: NEWS.Finding,
};

/** Whether the outcome needs an operator's attention. */
export function needsYou({ kind, outcome }: End): boolean {
  return NEWS_OF[kind][outcome]?.needsYou ?? false;
}

/** The latest of the outcomes that are alike, and how many those are. */
export interface CountedEnd extends End {
  readonly times: number;
}

/**
 * One entry for each subject, outcome and reason, oldest first. The sweep reports a lasting fault again every hour, and retries
 * a crashing job more often.
 */
export function latestOf(ends: readonly End[]): CountedEnd[] {
  const latest = new Map<string, CountedEnd>();
  for (const end of ends) {
    const key = [end.kind, end.name, end.outcome, end.reason].join("\n");
    const times = (latest.get(key)?.times ?? 0) + 1;
    latest.delete(key);
    latest.set(key, { ...end, times });
  }
  return [...latest.values()];
}

/** Such as `retried, 12 times`. */
export function describeOutcome({ outcome, times }: CountedEnd): string {
  return times > 1 ? `${outcome}, ${times} times` : outcome;
}
