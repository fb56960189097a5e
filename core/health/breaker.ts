import type { BreakerLimit, TrialKind } from "../cluster/ports/index.ts";
import type { NodeId } from "../contracts/ids.ts";
import { addSeconds, later, secondsBetween } from "../contracts/util/time.ts";

// When a group's breaker opens, and when it lets a trial through. The rules are pure: the clients store what they return.

/** A rule's answer, and the state to store if it has changed. */
interface Ruling<State, Answer> {
  readonly answer: Answer;
  readonly write?: { readonly content: State; readonly expiresAt: Date };
}

/** The nodes that a breaker has counted. */
interface Counts {
  readonly counts: { readonly nodeId: NodeId; readonly at: Date }[];
}

/** Counts a node until the window has passed, as `Breaker.ask` describes. An open breaker stores nothing. */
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
 * Finds a node that was launched after another one had failed its probe, and has failed it too. That points to the image,
 * so further replacements would fail as well.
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
  /** When the last successful trial began. It says nothing about nodes that have failed since. */
  readonly provenAt?: Date | undefined;
}

/** The trials of a group's breakers. */
type GroupTrials = { [Kind in TrialKind]?: TrialState | undefined };

/** An instance that never joined runs nothing. A node that is cut off may still run its tasks. */
const FIRST_PAUSE_SECONDS: Readonly<Record<TrialKind, number>> = { launch: 600, outage: 1_800 };
/** Each trial doubles the pause, up to this many times. */
const MAX_DOUBLINGS = 2;
/** An older trial belongs to another fault. */
const TTL_SECONDS = 86_400;

/** A node that has failed, and asks to be the trial. `Trials.ask` explains the fields. */
interface Candidate {
  readonly kind: TrialKind;
  readonly nodeId: NodeId;
  readonly since: Date;
  readonly zone: string | undefined;
}

/** Begins a trial if one is due. The answer is when the next is due, or undefined if the node is let through. */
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

/** Those of the breakers that have a trial without a result. */
export function onTrial(stored: GroupTrials | undefined, kinds: readonly TrialKind[]): TrialKind[] {
  return kinds.filter((kind) => stored?.[kind]?.trial);
}

/** Closes those of the breakers whose trial a success in this zone proves. */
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

/** Longer than the pauses between `launch` trials: a replacement is the cheaper trial, where the policy allows it. */
const SCALE_UP_PAUSE_SECONDS = 3_600;
/** Failed trials stay in the group, and must not fill it. */
const MAX_EXCESS = 2;

/** The instances of a group that have not joined. */
interface FailedLaunches {
  readonly failures: number;
  /** So many failures open the breaker. */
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

/** For how long other groups go first after EC2 has had no instances for a group. */
const NO_CAPACITY_BACKOFF_SECONDS = 1_800;

/** What is left of that backoff. */
export function backoffSecondsLeft(noCapacityAt: Date | undefined, now: Date): number {
  if (!noCapacityAt) return 0;
  return Math.max(0, NO_CAPACITY_BACKOFF_SECONDS - secondsBetween(noCapacityAt, now));
}
