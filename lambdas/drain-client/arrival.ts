import { listed } from "../contracts/text.ts";
import { secondsBetween } from "../contracts/time.ts";
import { again, next, waitFor } from "../engine/engine.ts";
import type { Allocation, NomadNode } from "../engine/ports/cluster.ts";
import { PortError } from "../engine/ports/index.ts";
import { mayBeForced, surgeOf } from "../nodes/availability.ts";
import { isAccepted, jobName, noteHarm, shortId } from "../nodes/harm.ts";
import { isGentle, isOwnIdea } from "../nodes/intents.ts";
import { isSilent } from "../nodes/node.ts";
import { countFailure, type Pass, type Step, type StepResult } from "../nodes/pass.ts";
import { deadlineOf } from "../nodes/record.ts";
import { type Move, readMoves, readServices, standInsOf } from "../nodes/services.ts";
import { forceDrain, isRunning, readAllocations, readable } from "./drain.ts";
import { callOff } from "./ending.ts";

/** Room may be on its way: a roll makes nodes eligible again when it sees a blocked evaluation. */
const UNPLACED_SECONDS = 20;
const UNPLACED = "successor-unplaced";
const BATCH_PAUSE_SECONDS = 15;
const WITHOUT_DATA = "a successor has started without its data, which is still on this node";

/** Calls a voluntary drain off when a successor finds no place or does not become healthy, or when time runs out. */
export const watchServices: Step = {
  name: "watch the services",
  async run(pass) {
    // The pass that starts a drain has read the allocations before it.
    settle(pass, standInsOf(pass, pass.allocations ?? []));
    const { drain, arrivedAt, gaveUp } = pass.record.progress;
    if (drain && !arrivedAt) await watchDisks(pass);
    if (!isGentle(pass) || !drain || arrivedAt) return next;
    const { node } = pass;
    if (gaveUp && drain.noDeadline && (!node || node.drain)) return callOff(pass, gaveUp.why);
    if (!node || gaveUp) return next;
    const allocations = await readCurrent(pass, node);
    const left = (await readAllocations(pass, node.id)).filter((each) => isDiskLeft(pass, each));
    // A node that Nomad has given up with its tasks has to be replaceable.
    const isCutOff = (each: Allocation): boolean =>
      each.clientStatus === "complete" && isDiskUnderWay(pass, each);
    if (left.some((each) => !isSilent(node) || isCutOff(each))) return callOff(pass, WITHOUT_DATA);
    const open = (await follow(pass, allocations)).filter((move) => isAwaited(pass, move));
    const trouble = await checkSuccessors(pass, open);
    if (trouble || !drain.noDeadline) return trouble ?? next;
    const isLate =
      pass.pastDeadline || secondsBetween(drain.startedAt, pass.now) >= pass.policy.timeoutSeconds;
    return isLate ? timeIsUp(pass, node, allocations, open) : next;
  },
};

/** No disk is copied from a silent node. Once it is back, Nomad no longer shows that a successor has done without. */
async function watchDisks(pass: Pass): Promise<void> {
  const { node } = pass;
  if (!node) return;
  const allocations = await readable(pass, node);
  const underWay = allocations.filter((each) => isDiskUnderWay(pass, each));
  if (!isSilent(node)) return confirmCopies(pass, node, underWay);
  for (const each of allocations) {
    const { clientStatus, isMigrating, outline } = each;
    const isGivenUp = clientStatus === "lost" || (clientStatus === "unknown" && isMigrating);
    if (underWay.includes(each) || (isGivenUp && outline?.disk === "migrate"))
      noteHarm(pass, "disk-lost", each);
  }
}

/** Whether its disk has been on its way during this drain, and is not known to have arrived. */
function isDiskUnderWay(pass: Pass, allocation: Allocation): boolean {
  const { outline, nextId } = allocation;
  const { copying, copied } = pass.record.progress;
  const id = shortId(allocation);
  if (outline?.disk !== "migrate" || !nextId || copied?.includes(id)) return false;
  return hasMoved(pass, allocation) || Boolean(copying?.includes(id));
}

/** Nomad misses an agent within this time, in clusters of up to 2,500 nodes whose leader stays. */
const MISSED_WITHIN_SECONDS = 120;

/**
 * A successor also starts when its copy breaks off, and long before Nomad misses the agent. So a disk has arrived only if
 * the agent still answers after that start, or goes on sending heartbeats.
 */
async function confirmCopies(
  pass: Pass,
  node: NomadNode,
  underWay: readonly Allocation[],
): Promise<void> {
  if (underWay.length === 0) return;
  try {
    const open = (await readMoves(pass, underWay)).filter(({ needsDisk }) => needsDisk);
    const started = underWay.filter((each) => !open.some(({ from }) => from === each));
    if (started.length === 0) return;
    const { copied = [], unansweredSince = pass.now } = pass.record.progress;
    const isAlive =
      secondsBetween(unansweredSince, pass.now) >= MISSED_WITHIN_SECONDS ||
      (await pass.ports.nomad.disk(node.id)) !== undefined;
    if (!isAlive) return pass.progress({ unansweredSince });
    pass.progress({ copied: [...copied, ...started.map(shortId)], unansweredSince: undefined });
  } catch (error) {
    // A forced drain has to go on. The next pass asks again.
    if (!(error instanceof PortError)) throw error;
    countFailure(error, pass);
  }
}

/** A later request may accept what an earlier drain has noted. */
function isDiskLeft(pass: Pass, allocation: Allocation): boolean {
  const { harm = [] } = pass.record.progress;
  const isNoted = harm.some(({ kind, job }) => kind === "disk-lost" && job === jobName(allocation));
  return isNoted && !isAccepted(pass, allocation);
}

async function checkSuccessors(pass: Pass, open: readonly Move[]): Promise<StepResult | undefined> {
  const empty = open.filter(({ state }) => state === "without-disk");
  if (empty.length > 0) return fail(pass, empty, WITHOUT_DATA);
  const unhealthy = open.filter(({ state }) => state === "unhealthy");
  if (unhealthy.length > 0)
    return fail(pass, unhealthy, "a successor does not pass its health checks");
  const unplaced = open.filter(({ state }) => state === "unplaced");
  const from = unplaced[0]?.from;
  if (!from) return undefined;
  const why = `Nomad finds no place for ${from.name}`;
  if (pass.secondsWaitedFor(UNPLACED) < UNPLACED_SECONDS)
    return waitFor(UNPLACED, pass.policy.pollSeconds, why);
  const reasons = (await pass.ports.nomad.blockedGroups(from)).get(from.group);
  return fail(pass, unplaced, reasons ? `${why} (${reasons})` : why);
}

async function timeIsUp(
  pass: Pass,
  node: NomadNode,
  allocations: readonly Allocation[],
  open: readonly Move[],
): Promise<StepResult> {
  const left = allocations.filter((each) => isRunning(each) && each.jobType !== "system");
  const waiting = left.filter(({ desiredStatus }) => desiredStatus === "run");
  const why = `the time ran out for ${namesOf([...left, ...open.map(({ from }) => from)])}`;
  if (open.length > 0) return fail(pass, open, why);
  const batch = waiting.filter((each) => each.jobType !== "service" && !isAccepted(pass, each));
  const others = waiting.filter((each) => !batch.includes(each));
  if (!(await mayBeForced(pass, others))) return callOff(pass, why);
  if (batch.length === 0) return others.length > 0 ? forceDrain(pass, node) : next;
  // Batch jobs have as long as voluntary work may wait.
  pass.record = { ...pass.record, deadlineAt: deadlineOf(pass.record.intents) };
  if (pass.pastDeadline) return callOff(pass, why);
  return again(BATCH_PAUSE_SECONDS, `batch jobs may finish first: ${namesOf(batch)}`);
}

/**
 * Keeps the instance until successors have fetched their migrating disks, and in a voluntary drain until they are
 * healthy. Then it notes which jobs were harmed.
 */
export const waitForSuccessors: Step = {
  name: "wait for the successors",
  skippedAtDeadline: true,
  async run(pass) {
    const { node, record } = pass;
    const { arrivedAt, ineligibleAt, replacedAt } = record.progress;
    if (!node || arrivedAt || replacedAt || !ineligibleAt || pass.mode !== "act") return next;
    const allocations = await readCurrent(pass, node);
    const moves = await follow(pass, allocations);
    const isReachable = !pass.instanceEnds && !pass.hookCompleted && !isSilent(node);
    const isGuarded = isReachable && isGentle(pass);
    const fetching = moves.filter((move) => isReachable && isFetching(move));
    const open = moves.filter((move) => isGuarded && isAwaited(pass, move));
    // Nothing runs on a failing node any more, and nobody else ends it: a disk may take as long as Drover has patience.
    if (fetching.length > 0 && isOwnIdea(pass) && !isGentle(pass))
      pass.record = { ...pass.record, deadlineAt: deadlineOf(pass.record.intents) };
    if (!pass.pastDeadline && fetching.length + open.length > 0) {
      const [what, some] =
        fetching.length > 0 ? ["still fetch their disks", fetching] : ["are not healthy yet", open];
      return again(
        pass.policy.pollSeconds,
        `successors ${what}: ${namesOf(some.map(({ from }) => from))}`,
      );
    }
    if (!isGuarded) await noteFailedSurges(pass, allocations);
    noteStopped(pass, allocations);
    if (open.length > 0) return fail(pass, open, "the time ran out");
    noteMoves(
      pass,
      moves.filter(({ state, needsDisk }) => needsDisk || state !== "starting"),
    );
    if (isGuarded && moves.length === 0 && allocations.some((each) => hasMoved(pass, each))) {
      pass.saw("no service waits for a successor any more");
    }
    pass.progress({ arrivedAt: pass.now });
    return next;
  },
};

/** The node's allocations, without those that were lost in a silence from which it had recovered before the drain. */
async function readCurrent(pass: Pass, node: NomadNode): Promise<readonly Allocation[]> {
  const all = await readAllocations(pass, node.id);
  const { createdAt } = pass.record;
  return isSilent(node)
    ? all
    : all.filter((each) => each.clientStatus !== "lost" || each.changedAt >= createdAt);
}

/** The moves that are not complete. A forced drain needs no request for an allocation that is placed and has no disk. */
async function follow(pass: Pass, allocations: readonly Allocation[]): Promise<Move[]> {
  settle(pass, standInsOf(pass, allocations));
  const { settled = [] } = pass.record.progress;
  const linked = allocations.map((each) =>
    each.nextId && settled.includes(shortId({ id: each.nextId }))
      ? { ...each, nextId: undefined }
      : each,
  );
  const followed = linked.filter((each) => {
    if (each.jobType !== "service" || !hasMoved(pass, each)) return false;
    if ((each.outline?.disk ?? "migrate") === "migrate") return true;
    return !settled.includes(shortId(each)) && (isGentle(pass) || !each.nextId);
  });
  // An operator's drain or a new version of the job may have moved one before, and its disk is still being copied.
  const earlier = linked.filter(
    (each) =>
      each.outline?.disk === "migrate" &&
      each.nextId &&
      each.desiredStatus !== "run" &&
      !hasMoved(pass, each),
  );
  if (followed.length + earlier.length === 0) return [];
  const moves = (await readMoves(pass, [...followed, ...earlier]))
    .map((move) => (isDiskUnderWay(pass, move.from) ? { ...move, needsDisk: true } : move))
    .filter((move) => !earlier.includes(move.from) || isFetching(move));
  const { copying = [] } = pass.record.progress;
  const found = moves.filter(({ from }) => earlier.includes(from)).map(({ from }) => shortId(from));
  if (found.length > 0) pass.progress({ copying: [...new Set([...copying, ...found])] });
  const arrived = moves.filter(({ state }) => state === "arrived").map(({ from }) => shortId(from));
  settle(pass, arrived);
  return moves.filter(
    ({ from, state, needsDisk }) =>
      needsDisk || (state !== "arrived" && !settled.includes(shortId(from))),
  );
}

/** Remembers allocations that need no following: their successors have arrived, or they only stood in for a copy. */
function settle(pass: Pass, shortIds: readonly string[]): void {
  const { settled = [] } = pass.record.progress;
  if (shortIds.length > 0) pass.progress({ settled: [...new Set([...settled, ...shortIds])] });
}

/** Whether this drain has told it to stop, or Nomad has given it up with its node. */
function hasMoved(
  { record }: Pass,
  { isMigrating, desiredStatus, clientStatus, changedAt }: Allocation,
): boolean {
  const { movingSince } = record.progress;
  const isDrained =
    isMigrating && desiredStatus !== "run" && movingSince !== undefined && changedAt >= movingSince;
  return isDrained || clientStatus === "lost";
}

// A job whose downtime is accepted is waited for as long as its successor may still come up.
function isAwaited(pass: Pass, { from, state }: Move): boolean {
  if (from.clientStatus === "lost") return false;
  return !isAccepted(pass, from) || (state === "starting" && !pass.pastDeadline);
}

function isFetching({ needsDisk, from, state }: Move): boolean {
  return needsDisk && from.nextId !== undefined && state !== "without-disk";
}

function fail(pass: Pass, moves: readonly Move[], why: string): StepResult {
  // The instance stays, so a disk that is on its way still arrives.
  noteMoves(
    pass,
    moves.map((move) => (isFetching(move) ? { ...move, needsDisk: false } : move)),
  );
  return callOff(pass, why);
}

function noteMoves(pass: Pass, moves: readonly Move[]): void {
  for (const { from, state, needsDisk } of moves) {
    if (state === "unplaced") noteHarm(pass, "unplaced", from);
    if (needsDisk) noteHarm(pass, "disk-lost", from);
    else if (state !== "unplaced") noteHarm(pass, "unhealthy", from);
  }
}

function noteStopped(pass: Pass, allocations: readonly Allocation[]): void {
  for (const each of allocations) {
    const { clientStatus, jobType, outline } = each;
    const leavesData = jobType === "service" && Boolean(outline?.localData.length);
    if (clientStatus === "lost" || clientStatus === "unknown") {
      noteHarm(pass, "agent-silent", each);
      if (leavesData || outline?.disk === "migrate") noteHarm(pass, "disk-lost", each);
    } else if (hasMoved(pass, each) && jobType !== "system") {
      const wasBroken = pass.record.progress.brokenJobs?.includes(jobName(each));
      if (leavesData) noteHarm(pass, "disk-lost", each);
      if (jobType !== "service") noteHarm(pass, "batch-stopped", each);
      else if (outline?.count === 1 && !each.isCanary && !wasBroken && !surgeOf(pass, each))
        noteHarm(pass, "downtime", each);
    }
  }
}

/** A forced drain goes on without a second copy that has not come up in time. */
async function noteFailedSurges(pass: Pass, allocations: readonly Allocation[]): Promise<void> {
  const surged = allocations.filter((each) => hasMoved(pass, each) && surgeOf(pass, each));
  for (const { group, serving } of await readServices(pass, surged)) {
    if (serving.length === 0) noteHarm(pass, "downtime", group);
  }
}

function namesOf(allocations: readonly Allocation[]): string {
  return listed([...new Set(allocations.map(jobName))]);
}
