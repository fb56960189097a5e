import type { BreakerLimit, TrialKind } from "../cluster/ports/index.ts";
import type { NodeId } from "../contracts/ids.ts";
import { addSeconds, later, secondsBetween } from "../contracts/util/time.ts";

// The rules for a group's circuit breakers: when a breaker opens, and when it allows a trial (one node that is let through to
// test whether the fault is over). The rules are pure, and the clients store the state that the rules return.

/** A rule's answer, and the state to store if it has changed. */
interface Ruling<State, Answer> {
  readonly answer: Answer;
  readonly write?: { readonly content: State; readonly expiresAt: Date };
}

/** The nodes that a breaker has counted. */
interface Counts {
  readonly counts: { readonly nodeId: NodeId; readonly at: Date }[];
}

/**
 * Counts a node against the breaker's limit for the length of the window, as `Breaker.ask` describes. If the limit is already
 * reached, the breaker is open, and the node is not counted.
 */
export function countNode(
  stored: Counts | undefined,
  id: NodeId,
  { most, windowSeconds }: BreakerLimit,
  now: Date,
): Ruling<Counts, { count: number } | "open"> {
  const counts = countedWithin(stored, windowSeconds, now);
  // The node was counted before.
  if (counts.some(({ nodeId }) => nodeId === id)) return { answer: { count: counts.length } };
  if (counts.length >= most) return { answer: "open" };
  const more = [...counts, { nodeId: id, at: now }];
  const expiresAt = addSeconds(now, windowSeconds);
  return { answer: { count: more.length }, write: { content: { counts: more }, expiresAt } };
}

export function countedWithin(
  stored: Counts | undefined,
  windowSeconds: number,
  now: Date,
): Counts["counts"] {
  return (stored?.counts ?? []).filter(({ at }) => secondsBetween(at, now) < windowSeconds);
}

/** How many failed probes of a group are remembered, and for how long. Afterwards healing tries a replacement again. */
export const FAILED_PROBES: BreakerLimit = { most: 20, windowSeconds: 7_200 };

/**
 * Finds a node that has failed its probe, and was launched after another node had failed a probe. Such a node points to a
 * bad image, so further replacements would also fail.
 */
export function findFailedReplacement(
  failures: readonly (Counts["counts"][number] & { readonly launchedAt: Date | undefined })[],
): NodeId | undefined {
  return failures.find(
    ({ nodeId, launchedAt }) =>
      launchedAt && failures.some((other) => other.nodeId !== nodeId && other.at < launchedAt),
  )?.nodeId;
}

interface Trial {
  readonly number: number;
  readonly nodeId: NodeId;
  readonly at: Date;
  readonly zone?: string | undefined;
}

interface TrialState {
  /** The latest trial since the breaker last closed. */
  readonly trial?: Trial | undefined;
  /** When the last successful trial began. That trial proves nothing about nodes that have failed since. */
  readonly provenAt?: Date | undefined;
}

/** The trials of a group's breakers. */
type GroupTrials = { [Kind in TrialKind]?: TrialState | undefined };

/**
 * The pause before the first trial. Longer for an outage, since a partitioned node may still run tasks, while an instance
 * that never joined runs none.
 */
const FIRST_PAUSE_SECONDS: Readonly<Record<TrialKind, number>> = { launch: 600, outage: 1_800 };
/** Each trial doubles the pause, up to this many times. */
const MAX_DOUBLINGS = 2;
/** A trial older than this belongs to an earlier fault. */
const TTL_SECONDS = 86_400;

/** A failed node that is a candidate for the trial. `Trials.ask` explains the fields. */
interface Candidate {
  readonly kind: TrialKind;
  readonly nodeId: NodeId;
  readonly since: Date;
  readonly zone: string | undefined;
}

/** Begins a trial if one is due. The answer is the time of the next trial, or undefined if the node may proceed. */
export function askForTrial(
  stored: GroupTrials | undefined,
  { kind, nodeId, since, zone }: Candidate,
  now: Date,
): Ruling<GroupTrials, Date | undefined> {
  const { trial, provenAt } = stored?.[kind] ?? {};
  const isTrial = trial?.nodeId === nodeId && trial.at > since;
  if (isTrial || isClosedSince(stored, kind, since)) return { answer: undefined };
  const count = trial && secondsBetween(trial.at, now) < TTL_SECONDS ? trial.number : 0;
  const first = FIRST_PAUSE_SECONDS[kind];
  const pause = first * 2 ** Math.min(count, MAX_DOUBLINGS);
  const dueAt = later(addSeconds(since, first), addSeconds(trial?.at ?? since, pause));
  if (now < dueAt) return { answer: dueAt };
  const content = {
    ...stored,
    [kind]: { provenAt, trial: { number: count + 1, nodeId, at: now, zone } },
  };
  return { answer: undefined, write: { content, expiresAt: addSeconds(now, TTL_SECONDS) } };
}

/** Whether a trial that began after this time has succeeded. */
export function isClosedSince(
  stored: GroupTrials | undefined,
  kind: TrialKind,
  since: Date,
): boolean {
  return (stored?.[kind]?.provenAt ?? since) > since;
}

/** The breakers among `kinds` whose trial has no result yet. */
export function onTrial(stored: GroupTrials | undefined, kinds: readonly TrialKind[]): TrialKind[] {
  return kinds.filter((kind) => stored?.[kind]?.trial);
}

/** After a success in `zone`, closes the breakers among `kinds` whose trial was in that zone or has no zone. */
export function closeBreakers(
  stored: GroupTrials | undefined,
  kinds: readonly TrialKind[],
  zone: string | undefined,
  now: Date,
): Ruling<GroupTrials, undefined> {
  const tried = onTrial(stored, kinds).filter(
    (kind) => (stored?.[kind]?.trial?.zone ?? zone) === zone,
  );
  if (tried.length === 0) return { answer: undefined };
  const content = { ...stored };
  for (const kind of tried) content[kind] = { provenAt: stored?.[kind]?.trial?.at };
  return { answer: undefined, write: { content, expiresAt: addSeconds(now, TTL_SECONDS) } };
}

/**
 * The pause before a scale-up is tried as a trial. Longer than the pauses between `launch` trials, since replacing a failed
 * instance is the cheaper trial, where the policy allows that.
 */
const SCALE_UP_PAUSE_SECONDS = 3_600;
/** Maximum number of failures above the limit. Failed trial instances stay in the group, and must not fill it. */
const MAX_EXCESS = 2;

/** The instances of a group that have not joined. */
interface FailedLaunches {
  readonly failures: number;
  /** The number of failures that opens the breaker. */
  readonly limit: number;
  /** How many nodes the group still waits for. */
  readonly awaited: number;
  /** When the latest instance failed. */
  readonly since: Date | undefined;
}

/** Whether scaling may add nodes to a group: any number if `closed`, one as a trial if `half-open`, none if `open`. */
export function scaleUpBreaker(
  { failures, limit, awaited, since }: FailedLaunches,
  now: Date,
): "closed" | "half-open" | "open" {
  if (failures < limit) return "closed";
  const isTrialDue =
    awaited === 0 &&
    failures - limit < MAX_EXCESS &&
    secondsBetween(since ?? now, now) >= SCALE_UP_PAUSE_SECONDS;
  return isTrialDue ? "half-open" : "open";
}

/** For how long other groups are preferred after EC2 has had insufficient capacity for a group. */
const NO_CAPACITY_BACKOFF_SECONDS = 1_800;

/** The seconds left of `NO_CAPACITY_BACKOFF_SECONDS`. */
export function backoffSecondsLeft(noCapacityAt: Date | undefined, now: Date): number {
  if (!noCapacityAt) return 0;
  return Math.max(0, NO_CAPACITY_BACKOFF_SECONDS - secondsBetween(noCapacityAt, now));
}
