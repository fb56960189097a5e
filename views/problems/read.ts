import { describeNodes } from "../node-states.ts";
import { type Cluster, sourceStates } from "../sources/watch.ts";
import type { SourceState } from "../types.ts";
import { findProblems } from "./find.ts";
import type { Problem } from "./problem.ts";

export interface ProblemList {
  readonly problems: readonly Problem[];
  /** The sources that could not be read. Their problems are missing from the list. */
  readonly unread: readonly SourceState[];
}

/** Reads the console's sources once, for a command. */
export async function readProblems(cluster: Cluster): Promise<ProblemList> {
  // Outdated nodes are not a problem, so that source is not read.
  const { outdated: _skipped, control, outcomes, ...others } = cluster.sources;
  const { groups, work, runs } = others;
  const refresh = (sources: readonly { refresh(): unknown }[]) =>
    Promise.all(sources.map((source) => source.refresh()));
  await refresh([...Object.values(others), ...Object.values(cluster.raft)]);
  // `control` (the mode, the sweep's report and other stored state) needs the runs, and `outcomes` needs the nodes.
  // `groups`, `work` and `runs` are read again if they went stale while a slow server was answering.
  await refresh([control, outcomes, groups, work, runs]);
  return {
    problems: findProblems(cluster, describeNodes(cluster), new Date()),
    unread: sourceStates(cluster).filter(({ state }) => state === "failed"),
  };
}
