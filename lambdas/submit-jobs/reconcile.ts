import { METRICS } from "../../core/contracts/names.ts";
import type { JobReport, JobsItem } from "../../core/contracts/stored/jobs.ts";
import type { Mode } from "../../core/contracts/stored/mode.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import {
  type Clock,
  type Metrics,
  PortError,
  type Records,
} from "../../core/engine/ports/index.ts";

/** A job file with the values of its variables, both in HCL. */
export interface JobSource {
  readonly file: string;
  readonly variables: string;
  /** A digest of the file and the variables. */
  readonly digest: string;
}

/** A job as Nomad has it. */
export interface RegisteredJob {
  readonly version: number;
  /** Nomad's `JobModifyIndex`. */
  readonly index: number;
  readonly isStopped: boolean;
  /** The digest of what Drover submitted; undefined if this version is not Drover's. */
  readonly digest: string | undefined;
}

/** The jobs in the platform's namespace. */
export interface NomadJobs {
  /** @throws {PortError} also if the job in Nomad has changed since `replaced` was read. */
  submit(source: JobSource, replaced: RegisteredJob | undefined): Promise<void>;
  read(name: string): Promise<RegisteredJob | undefined>;
  health(name: string, version: number): Promise<Pick<JobReport, "state" | "detail">>;
  remove(name: string): Promise<void>;
}

/** The clients of submit-jobs. */
export interface Submitter {
  /** The jobs that should run, by name. */
  readonly wanted: () => Promise<ReadonlyMap<string, JobSource>>;
  readonly nomad: NomadJobs;
  /** Copies Nomad's signing keys to where IAM reads them, if jobs have IAM roles. */
  readonly publishKeys?: () => Promise<void>;
  readonly record: Records<"jobs", JobsItem>;
  readonly mode: () => Promise<Mode>;
  readonly log: (text: string) => void;
  readonly metrics: Metrics;
  readonly clock: Clock;
}

type Finding = Pick<JobReport, "state" | "detail" | "change">;

/** How long a state may last before the alarm. Nomad itself fails a deployment that makes no progress. */
const ALARM_AFTER_SECONDS: Partial<Record<JobReport["state"], number>> = {
  failing: 900,
  deploying: 7_200,
};

/**
 * Submits the platform's jobs that are missing or out of date, removes those that are no longer wanted, and records the
 * state of each. It needs no lease: Nomad refuses a submission if the job has changed since it was read.
 * @throws {PortError} when AWS can't be used. Trouble with Nomad is recorded for each job instead.
 */
export async function reconcileJobs(submitter: Submitter): Promise<void> {
  const { record, clock } = submitter;
  // In every mode: without current keys, running jobs would lose their access to AWS.
  await submitter.publishKeys?.().catch((error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    submitter.log(
      `Nomad's signing keys were not published, so jobs may lose their access to AWS: ${error.message}`,
    );
    submitter.metrics.count(METRICS.keysNotPublished);
  });
  const stored = await record.get("jobs");
  const { version = 0, jobs: reports = [] } = stored ?? {};
  const wanted = await submitter.wanted();
  const known = new Map(
    reports.filter(({ state }) => state !== "removed").map((job) => [job.name, job]),
  );
  const names = [...new Set([...wanted.keys(), ...known.keys()])].sort();
  const jobs = await Promise.all(
    names.map(async (name) => {
      const before = known.get(name);
      const found = await reconcile(name, wanted.get(name), before, submitter).catch(
        (error: unknown): Finding => {
          if (!(error instanceof PortError)) throw error;
          return { state: "failing", detail: error.message, change: before?.change };
        },
      );
      return report(name, found, before, submitter);
    }),
  );
  // The write is conditional. If the CLI or another pass has written meanwhile, it is dropped, and the next pass
  // records the state.
  await record.put({ ...stored, version, checkedAt: clock.now(), jobs });
}

async function reconcile(
  name: string,
  wanted: JobSource | undefined,
  before: JobReport | undefined,
  submitter: Submitter,
): Promise<Finding> {
  const { nomad } = submitter;
  const job = await nomad.read(name);
  if (!job && !wanted) return REMOVED;
  if (job?.digest && job.digest === wanted?.digest) return nomad.health(name, job.version);

  const index = job?.index ?? 0;
  const { change, wasSubmitted } = before ?? {};
  // "Changed" means changed by someone other than Drover. That includes a job that has disappeared (purged, or stopped
  // and then garbage-collected), so that Drover does not start it again.
  const isChanged = job ? !job.digest : wasSubmitted || change !== undefined;
  if (isChanged && !(change?.mayOverwrite && change.index === index)) {
    return {
      state: "changed",
      detail: describeChange(name, job),
      change: { index, wanted: wanted?.digest },
    };
  }
  const mode = await submitter.mode();
  if (mode !== "act") {
    const detail = `would be ${wanted ? "submitted" : "removed"}, but the mode is ${mode}`;
    return { state: "held", detail, change };
  }
  if (!wanted) return nomad.remove(name).then(() => REMOVED);
  await nomad.submit(wanted, job);
  return { state: "deploying", detail: job ? "submitted an update" : "submitted" };
}

const REMOVED: Finding = { state: "removed", detail: "it is no longer in the configuration" };

function describeChange(name: string, job: RegisteredJob | undefined): string {
  const reset = `"drover jobs reset ${name}"`;
  if (!job) return `it was purged, or a restored snapshot lacks it; ${reset} submits it again`;
  const what = job.isStopped ? "stopped it" : `submitted version ${job.version}`;
  return `an operator has ${what}; ${reset} lets Drover manage the job again`;
}

/** Logs what is new, and counts what the alarms watch. */
function report(
  name: string,
  found: Finding,
  before: JobReport | undefined,
  { clock, metrics, log }: Submitter,
): JobReport {
  const now = clock.now();
  const { state, detail, change } = found;
  if (detail !== before?.detail) log(`job ${name} is ${state}: ${detail}`);
  // Counts once for the operator's change, and once more for each update that the change blocks.
  const isNewChange = !before?.change || before.change.wanted !== change?.wanted;
  if (state === "changed" && isNewChange) metrics.count(METRICS.jobChanged);
  const since = before?.state === state ? before.since : now;
  const alarmAfterSeconds = ALARM_AFTER_SECONDS[state] ?? Number.POSITIVE_INFINITY;
  if (secondsBetween(since, now) >= alarmAfterSeconds) metrics.count(METRICS.jobFailing);
  const wasSubmitted = before?.wasSubmitted || state === "deploying" || state === "running";
  return { name, ...found, since, wasSubmitted };
}
