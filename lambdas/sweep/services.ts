import { jobName } from "../../core/cluster/job-names.ts";
import { jobKey } from "../../core/cluster/services.ts";
import { METRICS } from "../../core/contracts/names.ts";
import {
  faultsOf,
  isDown,
  isShort,
  rowKey,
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
import type { TryCall } from "./sweeper.ts";

/** For how long a task group may have no healthy replica, or too few, before it is reported. */
const TOLERATED_SECONDS = { down: 900, short: 3_600 } as const;
type State = keyof typeof TOLERATED_SECONDS;

/** A task group counts as recovered only after this long, since a replica in a crash loop looks healthy at times. */
const RECOVERED_SECONDS = 150;
/** A job keeps the alarm on only this long, so that an abandoned job does not mask the next outage. */
const ALARM_SECONDS = 3_600;
/** After an outage of the servers, Nomad gets this long to replace what was lost. */
const GRACE_SECONDS = 180;
/** If more jobs than this are affected, they probably have a common cause, and share one message. */
const MAX_SEPARATE_MESSAGES = 3;
const MAX_REPORTS_PER_SWEEP = 25;
const MAX_REMEMBERED = 500;

/**
 * Raises the alarm `service-down` for jobs that stay down or short of replicas, and reports each of them once. It reads
 * the list that scale-pools stores, and changes no job.
 * @returns the state for the next sweep.
 */
export async function checkServices(
  survey: Survey,
  memory: SweepMemory,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<readonly ShortService[]> {
  const before = memory.shortServices ?? [];
  const list = await tryCall("the list of services", () => readList(survey, memory, ports));
  const now = ports.clock.now();
  if (!list) {
    if (before.some((each) => isAlarming(each, now))) ports.metrics.count(METRICS.servicesDown);
    return before.map((each) => postponed(each, now));
  }
  const lacking = list.services.filter((row) => isShort(row) && !row.mayBeDown);
  const rows = new Map(lacking.map((row) => [rowKey(row), row]));
  const known = new Map(before.map((each) => [rowKey(each), each]));
  const groups = [...new Set([...known.keys(), ...rows.keys()])]
    .flatMap((key) => updatePeriods(known.get(key), rows.get(key), list.at) ?? [])
    .sort((a, b) => Number(isReported(a)) - Number(isReported(b)))
    .slice(0, MAX_REMEMBERED);

  const alarming = groups.filter(
    (each) => rows.has(rowKey(each)) && (dueState(each, list.at) || isAlarming(each, now)),
  );
  const jobs = new Set(alarming.map(jobKey));
  for (const _ of jobs) ports.metrics.count(METRICS.servicesDown);
  const isSeparate = jobs.size <= MAX_SEPARATE_MESSAGES;
  const due = alarming.flatMap((each): DueReport | [] => {
    const state = dueState(each, list.at);
    const [period, row] = [state && each[state], rows.get(rowKey(each))];
    return state && period && row ? { state, period, row } : [];
  });
  // The task groups of a job that are due together share one report, about the worst of them.
  const dueByJob = [...Map.groupBy(due, ({ row }) => jobKey(row)).values()];
  await Promise.all(
    dueByJob.slice(0, MAX_REPORTS_PER_SWEEP).map((found) =>
      tryCall("Drover's bus", async () => {
        const worst = found.find(({ state }) => state === "down") ?? found[0];
        if (worst) await report(worst, isSeparate, ports);
        for (const { period } of found) period.reportedAt = now;
      }),
    ),
  );
  return groups;
}

/**
 * @returns undefined unless the list is current.
 * @throws {PortError} if Nomad responds, and the list was already stale at the last sweep. No other alarm would report that
 *   the services are unmonitored.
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
  throw new PortError(
    "sweep",
    "unavailable",
    failure ?? "the function scale-pools has stopped updating the list: check its log",
  );
}

type Period = NonNullable<ShortService[State]>;

/**
 * Updates since when a task group has been down, and since when short of replicas.
 * @param row the task group, if it lacks replicas.
 * @returns undefined once it has recovered.
 */
function updatePeriods(
  known: ShortService | undefined,
  row: ServiceRow | undefined,
  at: Date,
): ShortService | undefined {
  const updatePeriod = (period: Period | undefined, holds: boolean): Period | undefined => {
    if (holds) return { since: at, ...period, seenAt: at };
    return period && secondsBetween(period.seenAt, at) < RECOVERED_SECONDS ? period : undefined;
  };
  const down = updatePeriod(known?.down, row !== undefined && isDown(row));
  // After a reported outage, the task group gets the full tolerance to make all replicas healthy.
  const hasRecoveredFromOutage = known?.down?.reportedAt && !down;
  const short = updatePeriod(hasRecoveredFromOutage ? undefined : known?.short, row !== undefined);
  const of = known ?? row;
  return of && short && { namespace: of.namespace, jobId: of.jobId, group: of.group, short, down };
}

/** The state that holds now, has lasted for too long, and is not reported yet. */
function dueState(group: ShortService, at: Date): State | undefined {
  if (group.down?.reportedAt) return undefined;
  return (["down", "short"] as const).find((state) => {
    const period = group[state];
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

/** While there is no current list, shifts the start times forward so that no tolerance expires. */
function postponed(group: ShortService, now: Date): ShortService {
  const postpone = (period: Period, state: State): Period => {
    const earliest = addSeconds(now, GRACE_SECONDS - TOLERATED_SECONDS[state]);
    return period.reportedAt ? period : { ...period, since: later(period.since, earliest) };
  };
  return {
    ...group,
    short: postpone(group.short, "short"),
    down: group.down && postpone(group.down, "down"),
  };
}

interface DueReport {
  readonly state: State;
  readonly period: Period;
  readonly row: ServiceRow;
}

/** @param isSeparate the job gets its own notification, instead of sharing one with many other jobs. */
async function report(
  { state, period: { since }, row }: DueReport,
  isSeparate: boolean,
  { outcomes, log, clock }: SweepPorts,
): Promise<void> {
  const job = jobName(row);
  const lack = state === "down" ? "down" : "short of replicas";
  const cause = `${job} has been ${lack} since ${formatTime(since)}. Group ${row.group}: ${faultsOf(row)}`;
  const why = `${oneLine(cause, 1_000)}.${isSeparate && row.repair ? ` ${row.repair.advice}` : ""}`;
  log.warn(why, { job });
  await outcomes.report({
    finding: state === "down" ? "service-down" : "service-degraded",
    why,
    job,
    command: row.repair?.command,
    ...(!isSeparate && { isOneOfMany: true }),
    at: clock.now(),
  });
}
