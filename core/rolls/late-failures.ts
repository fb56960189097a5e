import type { TaskOutcome } from "../cluster/ports/tasks.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { establishedNodes, SAME_TIME_SECONDS } from "../health/image.ts";
import { failsToStart, familyOf, isSameTaskGroup, works } from "../health/outcomes.ts";
import { PENDING_SECONDS } from "../health/symptoms.ts";

// An image can also fail a task that has started well. docs/concepts/how-rolls-work.md has the rules for users.

/** An allocation, and since when it has failed its health checks. */
export interface Observed extends TaskOutcome {
  readonly failsChecksSince?: Date | undefined;
}

/** Something that has gone wrong with an allocation, other than a failed start. */
export interface Incident {
  readonly of: Observed;
  readonly at: Date;
  /** A clause that names the job. */
  readonly why: string;
}

/** If a service has had an incident on the old nodes within this time, its incidents are not blamed on the image. */
const KNOWN_FLAKY_SECONDS = 86_400;
/** If the service's incidents on the old nodes are older than that, it takes this many on new nodes to blame the image. */
const MIN_REPEATED_INCIDENTS = 3;
const SIMULTANEOUS_SECONDS = 30;

/**
 * The incidents on new nodes that count against their image.
 * @param all the allocations on the new nodes, and all those of the jobs that have incidents there.
 * @param since earlier allocations are no evidence.
 */
export function lateFailuresOf(
  newNodes: readonly NomadNodeId[],
  all: readonly Observed[],
  since: Date,
  now: Date,
): Incident[] {
  const established = establishedNodes(all, since, now);
  const isNew = ({ nodeId }: Observed): boolean => newNodes.includes(nodeId);
  // A drain's replacement stays pending until its predecessor has stopped and its disk is copied. The drain watches that.
  const moved = new Set(all.map(({ movedTo }) => movedTo));
  const incidents = all
    .filter((each) => isNew(each) && !established.has(each.nodeId) && each.createdAt >= since)
    .filter((each) => !(each.pending && moved.has(each.id)))
    .flatMap((each) => incidentsOf(each, now));
  return incidents.filter((incident) => {
    const peers = all.filter((each) => isSameTaskGroup(each, incident.of));
    const { onNew = [], onOld = [] } = Object.groupBy(peers, (each) =>
      isNew(each) ? "onNew" : "onOld",
    );
    const alike = onNew.filter(({ version }) => version === incident.of.version);
    if (alike.some((each) => hasOutlasted(each, incident, now))) return false;
    const hasLiveOnOldNodes = onOld.some(({ state }) => state === "live");
    const others = incidents.filter(({ of }) => alike.includes(of));
    if (!hasLiveOnOldNodes && others.some((other) => hasCommonCause(incident, other))) return false;
    // Ending a surge raises the job version of the replacement, but not of the allocation that it has replaced.
    const isSameVersion = ({ version, movedTo }: Observed): boolean =>
      version === incident.of.version || alike.some(({ id }) => id === movedTo);
    if (!onOld.some((each) => isSameVersion(each) && works(each, now))) return false;
    const earlier = onOld.flatMap((each) => [
      ...incidentsOf(each, now),
      ...(each.failure && isSameVersion(each) ? [each.failure] : []),
    ]);
    if (earlier.some(({ at }) => secondsBetween(at, now) < KNOWN_FLAKY_SECONDS)) return false;
    return earlier.length === 0 || others.length >= MIN_REPEATED_INCIDENTS;
  });
}

/** Whether the incident is old enough that a cause other than the image would have affected the old nodes too. */
export function isConfirmed({ at }: Incident, now: Date): boolean {
  return secondsBetween(at, now) >= SAME_TIME_SECONDS;
}

/** An allocation's incidents. A batch job can also fail because of its input, so only staying pending counts for it. */
export function incidentsOf(of: Observed, now: Date): Incident[] {
  const { crashes = [], failure, pending, failsChecksSince, createdAt, jobType, state } = of;
  const incident = (at: Date, what: string, detail = ""): Incident => ({
    of,
    at,
    why: `${familyOf(of)} ${what}${detail && ` (${detail})`}`,
  });
  if (pending) {
    const isLate = !pending.isDependency && secondsBetween(createdAt, now) >= PENDING_SECONDS;
    return isLate ? [incident(createdAt, "stays pending", pending.message)] : [];
  }
  if (jobType.endsWith("batch") || failsToStart(of)) return [];
  const found = crashes.map(({ at, message }) => incident(at, "has crashed", message));
  if (failure && found.length === 0)
    found.push(incident(failure.at, "has failed", failure.message));
  if (failsChecksSince && state === "live")
    found.push(incident(failsChecksSince, "fails its health checks"));
  return found;
}

/** Whether a replica on another new node has run twice as long without an incident, which rules out the image as the cause. */
function hasOutlasted(other: Observed, { of, at }: Incident, now: Date): boolean {
  const isHealthy = other.state === "live" && works(other, now) && !incidentsOf(other, now).length;
  const seconds = secondsBetween(other.createdAt, now);
  return isHealthy && other.nodeId !== of.nodeId && seconds > 2 * secondsBetween(of.createdAt, at);
}

/** Replicas of different ages that fail together on two nodes have lost something that they share, such as a database. */
function hasCommonCause(one: Incident, other: Incident): boolean {
  const isClose = (a: Date, b: Date): boolean =>
    Math.abs(secondsBetween(a, b)) < SIMULTANEOUS_SECONDS;
  const isSameAge = isClose(one.of.createdAt, other.of.createdAt);
  return one.of.nodeId !== other.of.nodeId && isClose(one.at, other.at) && !isSameAge;
}
