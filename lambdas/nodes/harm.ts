import type { Progress } from "../engine/record.ts";

/** What a drain has done to a job. */
export type Harm = NonNullable<Progress["harm"]>[number];

const TEXTS: Readonly<Record<Harm["kind"], string>> = {
  "batch-stopped": "a batch job was stopped before it had finished",
  "agent-silent": "the agent was silent, so tasks could not be stopped gracefully",
  unplaced: "an allocation found no new place",
  unhealthy: "a moved allocation did not become healthy",
  "disk-lost": "a migrating disk was not copied",
  downtime: "the only copy of a service was stopped before the next one started",
  "count-left": "a count that Drover had raised to 2 could not be restored",
};

/** Names the jobs that were harmed, and how. @returns undefined if none was. */
export function describeHarm({ harm = [] }: Progress): string | undefined {
  const parts = [...Map.groupBy(harm, ({ kind }) => kind)].map(([kind, some]) => {
    const jobs = some.map(({ job, accepted }) => (accepted ? `${job} (accepted)` : job));
    return `${TEXTS[kind]}: ${jobs.join(", ")}`;
  });
  return parts.join("; ") || undefined;
}

/** Whether a job was harmed although no request allowed that. */
export function hasUnacceptedHarm({ harm = [] }: Progress): boolean {
  return harm.some(({ accepted }) => !accepted);
}
