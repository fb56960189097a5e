import { jobName } from "../../core/cluster/job-names.ts";
import { jobKey } from "../../core/cluster/services.ts";
import { METRICS } from "../../core/contracts/names.ts";
import {
  faultsOf,
  isDown,
  isShort,
  SERVICES_VALID_SECONDS,
  type ServiceList,
  type ServiceRow,
} from "../../core/contracts/stored/services.ts";
import type { ShortService, SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { addSeconds, formatTime, later, secondsBetween } from "../../core/contracts/util/time.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { SweepPorts } from "./ports.ts";
import type { Survey } from "./survey.ts";
import type { Look } from "./sweeper.ts";

/** For how long a job may have no healthy replica, or too few, before it is reported. */
const TOLERATED_SECONDS = { down: 900, short: 3_600 } as const;
type State = keyof typeof TOLERATED_SECONDS;

/** A shorter recovery does not end a state: a replica in a crash loop looks healthy at times. */
const RECOVERED_SECONDS = 150;
/** A job keeps the alarm on for so long, so that an abandoned job does not hide the next. */
const ALARM_SECONDS = 3_600;
/** After an outage of the servers, Nomad gets this long to replace what was lost. */
const GRACE_SECONDS = 180;
/** More jobs than this have a common cause, and share one message. */
const MAX_OWN_MESSAGES = 3;
const MAX_REPORTS_A_SWEEP = 25;
const MAX_REMEMBERED = 500;

/**
 * Raises the alarm `service-down` for jobs that stay down or short of replicas, and reports each of them once. It reads
 * the list that scale-pools stores, and changes no job.
 * @returns what the next sweep needs to know.
 */
export async function checkServices(
  survey: Survey,
  memory: SweepMemory,
  ports: SweepPorts,
  look: Look,
): Promise<readonly ShortService[]> {
  const before = memory.shortServices ?? [];
  const list = await look("the list of services", () => readList(survey, memory, ports));
  const now = ports.clock.now();
  if (!list) {
    if (before.some((each) => isAlarming(each, now))) ports.metrics.count(METRICS.servicesDown);
    return before.map((each) => postponed(each, now));
  }
  const rows = Map.groupBy(
    list.services.filter((row) => isShort(row) && !row.mayBeDown),
    jobKey,
  );
  const known = new Map(before.map((each) => [jobKey(each), each]));
  const jobs = [...new Set([...known.keys(), ...rows.keys()])]
    .flatMap((key) => followed(known.get(key), rows.get(key) ?? [], list.at) ?? [])
    .sort((a, b) => Number(isReported(a)) - Number(isReported(b)))
    .slice(0, MAX_REMEMBERED);

  const current = jobs.filter((job) => rows.has(jobKey(job)));
  const alarming = current.filter((job) => dueState(job, list.at) || isAlarming(job, now));
  for (const _ of alarming) ports.metrics.count(METRICS.servicesDown);
  const isAlone = alarming.length <= MAX_OWN_MESSAGES;
  const due = alarming.filter((job) => dueState(job, list.at)).slice(0, MAX_REPORTS_A_SWEEP);
  await Promise.all(
    due.map(async (job) => {
      const state = dueState(job, list.at);
      const period = state && job[state];
      if (!period) return;
      const found = { state, since: period.since, rows: rows.get(jobKey(job)) ?? [], isAlone };
      await look("Drover's bus", async () => {
        await report(found, ports);
        period.reportedAt = now;
      });
    }),
  );
  return jobs;
}

/**
 * @returns undefined unless the list is current.
 * @throws {PortError} if Nomad answers, and the list was already out of date at the last sweep: no other alarm says that
 *   nobody watches the services.
 */
async function readList(
  { nodes }: Survey,
  { report }: SweepMemory,
  { services, clock }: SweepPorts,
): Promise<ServiceList | undefined> {
  const { list, failure } = (await services.get("services")) ?? {};
  const isValidAt = (at: Date) => list && secondsBetween(list.at, at) <= SERVICES_VALID_SECONDS;
  if (isValidAt(clock.now())) return list;
  if (!nodes || !report || isValidAt(report.at) || !(list || failure)) return undefined;
  throw new PortError("sweep", "unavailable", failure ?? "scale-pools has stopped updating it");
}

type Period = NonNullable<ShortService[State]>;

/** @param rows the job's task groups that lack replicas. @returns undefined once the job has recovered. */
function followed(
  known: ShortService | undefined,
  rows: readonly ServiceRow[],
  at: Date,
): ShortService | undefined {
  const follow = (period: Period | undefined, holds: boolean): Period | undefined => {
    if (holds) return { since: at, ...period, seenAt: at };
    return period && secondsBetween(period.seenAt, at) < RECOVERED_SECONDS ? period : undefined;
  };
  const down = follow(known?.down, rows.some(isDown));
  // A job that returns from a reported outage gets its whole time to become complete.
  const hasReturned = known?.down?.reportedAt && !down;
  const short = follow(hasReturned ? undefined : known?.short, rows.length > 0);
  const job = known ?? rows[0];
  return job && short && { namespace: job.namespace, jobId: job.jobId, short, down };
}

/** The state that holds now, has lasted for too long, and is not reported yet. */
function dueState(job: ShortService, at: Date): State | undefined {
  if (job.down?.reportedAt) return undefined;
  return (["down", "short"] as const).find((state) => {
    const period = job[state];
    if (!period || period.reportedAt || period.seenAt < at) return false;
    return secondsBetween(period.since, at) >= TOLERATED_SECONDS[state];
  });
}

function isReported({ down, short }: ShortService): boolean {
  return (down ?? short).reportedAt !== undefined;
}

function isAlarming({ down, short }: ShortService, now: Date): boolean {
  const at = down?.reportedAt ?? short.reportedAt;
  return at !== undefined && secondsBetween(at, now) < ALARM_SECONDS;
}

/** Without a current list, no tolerance runs out. */
function postponed(job: ShortService, now: Date): ShortService {
  const postpone = (period: Period, state: State): Period => {
    const earliest = addSeconds(now, GRACE_SECONDS - TOLERATED_SECONDS[state]);
    return period.reportedAt ? period : { ...period, since: later(period.since, earliest) };
  };
  return {
    ...job,
    short: postpone(job.short, "short"),
    down: job.down && postpone(job.down, "down"),
  };
}

interface Found {
  readonly state: State;
  readonly since: Date;
  readonly rows: readonly ServiceRow[];
  /** The job gets a message of its own. */
  readonly isAlone: boolean;
}

async function report(
  { state, since, rows, isAlone }: Found,
  { outcomes, log, clock }: SweepPorts,
): Promise<void> {
  const row = rows.find(isDown) ?? rows[0];
  if (!row) return;
  const job = jobName(row);
  const lack = state === "down" ? "down" : "short of replicas";
  const cause = `${job} has been ${lack} since ${formatTime(since)}. Group ${row.group}: ${faultsOf(row)}`;
  const why = `${oneLine(cause, 1_000)}.${isAlone && row.repair ? ` ${row.repair.advice}` : ""}`;
  log.warn(why, { job });
  await outcomes.report({
    finding: state === "down" ? "service-down" : "service-degraded",
    why,
    job,
    command: row.repair?.command,
    ...(!isAlone && { isOneOfMany: true }),
    at: clock.now(),
  });
}
