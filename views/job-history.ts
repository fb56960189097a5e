import type { JobRef } from "../core/cluster/ports/workloads.ts";
import { JobLine, jobPartition } from "../core/contracts/stored/table.ts";
import { describeOutcome, endOfJob, latestOf } from "./outcomes.ts";
import { openJournal, type TableConnection } from "./sources/table.ts";

/** A retry of a job, or the reported beginning or end of its outage. */
export interface JobHistoryRow {
  /** When it last happened. */
  readonly at: Date;
  /** Such as `service-down`, or `retried, 12 times`. */
  readonly outcome: string;
  readonly why: string;
}

/** The job's rows of `drover outcomes`, for as long as the journal is kept, the latest first. It takes one query. */
export async function readJobHistory(
  table: TableConnection,
  job: JobRef,
): Promise<JobHistoryRow[]> {
  const lines = await openJournal(table, jobPartition(job), JobLine)();
  return latestOf(lines.map(endOfJob))
    .map((end) => ({ at: end.at, outcome: describeOutcome(end), why: end.why }))
    .reverse();
}
