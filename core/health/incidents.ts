import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import { startedUnhealthy } from "../cluster/replicas.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { describeFailure, familyOf, isRun, STABLE_SECONDS, works } from "./outcomes.ts";
import { describeFailingChecks, PENDING_SECONDS } from "./symptoms.ts";

// An allocation's history, as incidents and the uptimes between them.

/** An allocation, and since when it has failed its health checks. */
export interface Observed extends TaskOutcome {
  readonly failsChecksSince?: Date | undefined;
  /** The checks count as failing because Consul does not list the node. */
  readonly isUnlisted?: true | undefined;
}

/** A time in which an allocation's tasks ran without an incident. */
interface Uptime {
  /** The end of that time. */
  readonly at: Date;
  readonly upSeconds: number;
}

/** A crash, a start that fails or hangs, or failing checks. Each incident ends an uptime. */
export interface Incident extends Uptime {
  readonly of: Observed;
  /** When the incident last showed. */
  readonly until: Date;
  /** A clause that names the job. */
  readonly why: string;
  /** Nomad no longer lists the crash. */
  readonly isEstimate?: boolean | undefined;
}

/** An allocation's incidents. Of a batch run, only the result and a hung start count. */
export function incidentsOf(of: Observed, now: Date): Incident[] {
  const { failure, pending, failsChecksSince, createdAt, startedAt = now } = of;
  const isLive = of.state === "live";
  const job = familyOf(of);
  const found: Incident[] = [];
  const add = (at: Date, until: Date, why: string, isEstimate?: boolean): void => {
    const hasServed = of.startedAt && !isRun(of) && !startedUnhealthy(of);
    const upSeconds = hasServed ? secondsBetween(found.at(-1)?.at ?? createdAt, at) : 0;
    found.push({ of, at, until, upSeconds, why, isEstimate });
  };
  for (const { at, message, isEstimate } of isRun(of) ? [] : (of.crashes ?? [])) {
    const awaitsRestart = isLive && at > startedAt;
    add(at, awaitsRestart ? now : at, `${job} has crashed (${message})`, isEstimate);
  }
  if (failure) {
    const hasMissedDeadline = startedUnhealthy(of) && (isLive || failure.kind === "check");
    const until = isLive ? now : failure.at;
    if (hasMissedDeadline) add(createdAt, until, describeFailure(of));
    else if (found.length === 0) add(failure.at, until, describeFailure(of));
  } else if (pending) {
    const isHung = !pending.isDependency && secondsBetween(createdAt, now) >= PENDING_SECONDS;
    const detail = pending.message && ` (${pending.message})`;
    if (isHung) add(createdAt, now, `${job} stays pending${detail}`);
  } else if (failsChecksSince && isLive) {
    add(failsChecksSince, now, `${job} ${describeFailingChecks(of)}`);
  }
  return found;
}

/** An uptime clears an incident if it is this many times as long as the uptime before the incident. */
export const CLEARING_FACTOR = 1.5;

/** The incidents of a task group's allocations that no clearly longer uptime has followed, the oldest first. */
export function openIncidents(peers: readonly Observed[], now: Date): Incident[] {
  const incidents = peers.flatMap((each) => incidentsOf(each, now));
  const latest = peers.map((each) => ({ at: now, upSeconds: secondsUp(each, now) }));
  const stable = [...latest, ...incidents].filter((each) => !isAtStart(each));
  const isCleared = ({ at, upSeconds }: Incident): boolean =>
    stable.some((each) => each.at >= at && each.upSeconds >= CLEARING_FACTOR * upSeconds);
  return incidents.filter((each) => !isCleared(each)).sort((a, b) => +a.at - +b.at);
}

export function isAtStart({ upSeconds }: Uptime): boolean {
  return upSeconds < STABLE_SECONDS;
}

/** How long the tasks have worked since their last start. Infinite for a batch run that has finished. */
export function secondsUp(of: Observed, now: Date): number {
  const { state, changedAt, startedAt = now, crashes = [], failsChecksSince } = of;
  if (!works(of, now)) return 0;
  if (state === "finished") return Number.POSITIVE_INFINITY;
  if (failsChecksSince || crashes.some(({ at }) => at > startedAt)) return 0;
  return secondsBetween(startedAt, state === "live" ? now : changedAt);
}
