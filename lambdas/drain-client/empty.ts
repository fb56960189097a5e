import { orUnread } from "../../core/cluster/failed-calls.ts";
import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type { Allocation, DrainStrategy, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { isRunning, isStoppedLast } from "../../core/cluster/services.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { isProbeJob } from "../../core/contracts/probe.ts";
import { listed } from "../../core/contracts/util/text.ts";
import {
  addSeconds,
  formatTime,
  MAX_CLOCK_SKEW_SECONDS,
  secondsBetween,
} from "../../core/contracts/util/time.ts";
import { again, next } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { PENDING_SECONDS } from "../../core/health/symptoms.ts";
import { shortId } from "../../core/nodes/harm.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { giveUp, type Pass, type StepResult } from "../../core/nodes/pass.ts";
import { isOnlyTermination } from "./cordon.ts";
import { deadlineNanoseconds, forceDrain } from "./drain.ts";
import { judgeDownHost } from "./handover.ts";
import { advance, type DrainPass, type DrainStep, isIn, noteHarm, noteRemaining } from "./state.ts";
import { keepsSystemJobs, mustKeepSystemJobs } from "./system-jobs.ts";

const TOO_NARROW =
  'so an empty list of allocations proves nothing: its policies need namespace "*" { capabilities = ["read-job"] }, and no narrower rule for another namespace';

const MAY_STILL_BE_STOPPING =
  "Nomad gets no heartbeats from the node, but EC2 says that its instance is running: tasks may still be stopping";

const PRESUMED_STOPPED =
  "Nomad gets no heartbeats from the node, and none of its tasks can still be stopping";

const HOST_DOWN =
  "Nomad gets no heartbeats from the node, so only the end of its instance frees the kept volume";

const STILL_DRAINING = "nothing is left to migrate, but Nomad has not ended the drain";

/**
 * Waits until every allocation on the node has stopped. The drain's status is not enough: Nomad marks the drain complete at
 * its deadline while tasks are still within their kill timeout (hashicorp/nomad#14293), and does not wait for system jobs.
 */
export const awaitEmpty: DrainStep = {
  name: "wait until empty",
  needsNomad: true,
  async run(pass) {
    const { node } = pass;
    const { neverJoined, movingSince, drain } = pass.record.progress;
    if (!isIn(pass, "pending", "cordoned", "draining")) return next;
    if (neverJoined) advance(pass, { emptyAt: pass.now, arrivedAt: pass.now });
    if (!node) return next;
    if (pass.instanceGone && !(drain ?? movingSince)) {
      if (await orUnread(pass, readIdle(pass, node))) advance(pass, { emptyAt: pass.now });
      return next;
    }
    const isInstanceOff = pass.instanceGone || (isDownOrDisconnected(node) && (await isOff(pass)));
    const hidden = await pass.ports.nomad.hiddenNamespaces();
    if (hidden) {
      pass.ports.metrics.count(METRICS.nomadTokenTooNarrow);
      return waitOrGiveUp(pass, `the Nomad token lacks read-job in ${hidden}, ${TOO_NARROW}`);
    }
    const allocations = await readAllocations(pass, node.id);
    const verdict = await judgeDownHost(pass, node);
    if (verdict === "end") {
      pass.saw(HOST_DOWN);
      advance(pass, { emptyAt: pass.now });
      return next;
    }
    if (verdict) return waitOrGiveUp(pass, verdict.why, verdict.detail);
    if (isInstanceOff) return checkLastSeen(pass, allocations);
    if (pass.instanceEnds && wasIdle(pass, allocations)) return checkLastSeen(pass, []);
    const began = pass.now;
    const result = await checkAllocations(pass, await watchLastTasks(pass, node, allocations));
    const hasWatched = secondsBetween(began, pass.now) >= WATCH_SECONDS;
    // Requeue immediately, so that the next pass continues the watch without a gap.
    return result.kind === "again" && result.afterSeconds === 1 && hasWatched
      ? { ...result, afterSeconds: 0 }
      : result;
  },
};

/** Stops the system jobs that only a roll's trial has kept running, since the group may have no terminate hook. */
export const stopSystemJobs: DrainStep = {
  name: "stop the system jobs",
  needsNomad: true,
  async run(pass) {
    const { node } = pass;
    if (node?.status !== "ready" || !isIn(pass, "evacuated") || !keepsSystemJobs(node)) return next;
    return (await mustKeepSystemJobs(pass))
      ? next
      : forceDrain(pass, node, "stopped the system jobs");
  },
};

/** Holds the instance while the system jobs stop, if their drain has followed the one that emptied the node. */
export const awaitSystemJobs: DrainStep = {
  name: "wait for the system jobs",
  needsNomad: true,
  async run(pass) {
    const { node, plan, openHooks, instanceEnds } = pass;
    const { drain, emptyAt } = pass.record.progress;
    const isSecondDrain = drain && emptyAt && drain.startedAt >= emptyAt;
    const isHeld = plan.class !== "forced" || openHooks.length > 0;
    if (!node || !isSecondDrain || !isHeld || instanceEnds) return next;
    const allocations = skipHung(pass, await readAllocations(pass, node.id));
    const remaining = allocations.filter(
      (each) => each.jobType === "system" && isWaitedFor(each, pass),
    );
    if (remaining.length === 0) return next;
    return waitOrGiveUp(pass, "system jobs have not stopped yet", describe(remaining));
  },
};

/** A task that has ended this shortly before Drover heard of a shutdown may have been killed by it. */
const SHUTDOWN_SECONDS = 300;

async function readIdle(pass: DrainPass, node: NomadNode): Promise<boolean> {
  if (await pass.ports.nomad.hiddenNamespaces()) return false;
  return wasIdle(pass, await readAllocations(pass, node.id));
}

/** Whether only system jobs ran on a node whose instance does not wait for a drain. */
function wasIdle(pass: DrainPass, allocations: readonly Allocation[]): boolean {
  return allocations.every(
    (each) =>
      each.jobType === "system" ||
      (hasEnded(each) && secondsBetween(each.changedAt, pass.record.createdAt) > SHUTDOWN_SECONDS),
  );
}

/** How long one pass watches. Other events about the node are delayed by this time. */
const WATCH_SECONDS = 3;

/**
 * Watches the last tasks of a scale-in with blocking queries, since a tick takes at least a second. A blocking query ties
 * up an invocation and a connection, so the watch is used only if no other instance is terminating.
 * @returns the allocations at the end of the watch.
 */
async function watchLastTasks(
  pass: Pass,
  node: NomadNode,
  first: readonly Allocation[],
): Promise<readonly Allocation[]> {
  const indexOf = (all: readonly Allocation[]): number =>
    Math.max(0, ...all.map(({ modifyIndex = 0 }) => modifyIndex));
  const isWatchable = !isDownOrDisconnected(node) && !pass.pastDeadline && !pass.isDryRun;
  if (!isWatchable || indexOf(first) === 0 || !endsSoon(pass, first)) return first;
  const end = addSeconds(pass.now, WATCH_SECONDS);
  let allocations = first;
  try {
    if (!(await isOnlyTermination(pass))) return first;
    while (pass.now < end && endsSoon(pass, allocations)) {
      const index = indexOf(allocations);
      await pass.ports.nomad.waitForChange(node.id, index, secondsBetween(pass.now, end));
      pass.allocations = undefined;
      allocations = await readAllocations(pass, node.id);
      if (indexOf(allocations) === index) break;
    }
    pass.node = (await pass.ports.nomad.node(node.id)) ?? node;
  } catch (error) {
    // A proxy may not allow blocking queries. The ticks are enough.
    if (!(error instanceof PortError)) throw error;
  }
  return allocations;
}

async function isOff({ instanceEnds, instanceId, ports }: Pass): Promise<boolean> {
  return instanceEnds || (await ports.compute.instance(instanceId))?.state !== "running";
}

async function checkAllocations(
  pass: DrainPass,
  allocations: readonly Allocation[],
): Promise<StepResult> {
  const stoppable = skipHung(pass, allocations);
  const remaining = stoppable.filter((allocation) => isWaitedFor(allocation, pass));
  noteStopped(pass, stoppable, remaining);
  noteRemaining(pass, remaining);
  const isUnreachable = pass.node !== undefined && isDownOrDisconnected(pass.node);
  // Nomad's drain does not wait for lost allocations.
  const isDrained = stoppable.every((each) => isStoppedLast(each) || !isRunning(each));
  // A terminating instance need not wait for Nomad to mark the drain complete.
  const mayEnd = remaining.length === 0 && pass.openHooks.length > 0;
  if (!isUnreachable && pass.node?.drain && isDrained && !mayEnd) {
    // Nomad stops the system jobs only when the drain ends.
    const isHeldUp = allocations.some((each) => !stoppable.includes(each) && !isStoppedLast(each));
    const isDroversDrain = pass.record.progress.drain?.by === "drover";
    if (isHeldUp && isDroversDrain && pass.node.drain.deadlineNanoseconds >= 0) {
      await forceDrain(pass, pass.node, "only hung tasks are left: ended the drain");
      return waitOrGiveUp(pass, STILL_DRAINING);
    }
    await endHangingDrain(pass, pass.node, pass.node.drain);
    return waitOrGiveUp(pass, STILL_DRAINING);
  }
  const override = describeOperatorOverride(pass);
  // A node that an operator has made eligible again can get new tasks at any time.
  if (remaining.length > 0 || (override && pass.node?.eligible)) {
    const why = isUnreachable
      ? MAY_STILL_BE_STOPPING
      : (override ?? "allocations have not stopped yet");
    const result = waitOrGiveUp(pass, why, describe(remaining));
    return result.kind === "again" && endsSoon(pass, allocations)
      ? { ...result, afterSeconds: 1 }
      : result;
  }
  const stopped = keepsSystemJobs(pass.node)
    ? "only system jobs are left"
    : "empty: every allocation has stopped";
  pass.saw(isUnreachable ? PRESUMED_STOPPED : stopped);
  const { now } = pass;
  // A hung or lost task is not waited for, but may still write.
  const isProven =
    pass.policies.disruption.keptMounts &&
    !isUnreachable &&
    allocations.every((each) => hasEnded(each) || !pass.hasKeptData(each));
  advance(pass, { emptyAt: now, ...(isProven && { seenEmptyAt: now }) });
  pass.ports.metrics.seconds(METRICS.emptyAfterSeconds, pass.secondsSinceEvent);
  return next;
}

function hasEnded({ clientStatus }: Allocation): boolean {
  return clientStatus === "complete" || clientStatus === "failed";
}

/** Most tasks stop within this time. For slower tasks, a second's delay does not matter. */
const SOON_SECONDS = 15;

/** Whether a hook waits only for tasks that have just been told to stop. */
function endsSoon(pass: Pass, allocations: readonly Allocation[]): boolean {
  const { openHooks, isCrowded, now } = pass;
  const remaining = allocations.filter((each) => isWaitedFor(each, pass));
  const isStopping = ({ desiredStatus, changedAt }: Allocation): boolean =>
    desiredStatus !== "run" && secondsBetween(changedAt, now) < SOON_SECONDS;
  const isLast = remaining.every((each) => isStoppedLast(each) || isStopping(each));
  // Nomad stops the system tasks shortly after the last other task has ended.
  const isNear = remaining.length > 0 && allocations.some(isStopping);
  return openHooks.length > 0 && !isCrowded && isLast && isNear;
}

// The instance is off. An allocation that ran at the previous check and is not reported as stopped was killed.
function checkLastSeen(pass: DrainPass, allocations: readonly Allocation[]): StepResult {
  const ranAtLastCheck = new Set(pass.record.progress.remaining);
  const killed = allocations.filter((each) => ranAtLastCheck.has(shortId(each)) && !hasEnded(each));
  if (killed.length > 0)
    return recordEndedTooEarly(pass, killed.map(({ name }) => name).join(", "));
  pass.saw("empty: every allocation had stopped");
  advance(pass, { emptyAt: pass.now });
  return next;
}

function recordEndedTooEarly(pass: DrainPass, why: string): StepResult {
  advance(pass, { cutShort: { at: pass.now, why } });
  pass.saw(`the instance is shutting down before its node was known to be empty: ${why}`);
  return next;
}

/** Describes how an operator has overridden a forced drain, whose instance terminates regardless. */
function describeOperatorOverride(pass: DrainPass): string | undefined {
  const { node, record } = pass;
  const { drain } = record.progress;
  if (!node || !drain || pass.plan.class !== "forced") return undefined;
  const isCancelled = !node.drain && node.lastDrain?.status === "canceled";
  if (!isCancelled && !node.eligible && drain.by !== "operator") return undefined;
  const undone = node.eligible ? "has made the node eligible again" : "is draining the node";
  const override = isCancelled ? "has cancelled the drain" : undone;
  const end = formatTime(record.deadlineAt);
  return `an operator ${override}, but the instance terminates at ${end}: Drover stops the remaining tasks shortly before then`;
}

/** A drain counts as stuck this long after its last task has stopped. Drover then resends the drain, every `REPEAT_SECONDS`. */
const HANGS_AFTER_SECONDS = 2;
const REPEAT_SECONDS = 60;

/** Nomad ignores a request that changes nothing, so a drain without a deadline is resent with this distant deadline. */
const FAR_DEADLINE_SECONDS = 7 * 86_400;

/**
 * Resends a drain that has nothing left to wait for, with the same `Meta` and no earlier deadline. After a leader change,
 * or while marking other allocations for migration, Nomad can miss the end of the last allocation, and would then wait
 * until the deadline.
 */
async function endHangingDrain(
  pass: DrainPass,
  node: NomadNode,
  drain: DrainStrategy,
): Promise<void> {
  const known = pass.record.progress.drain;
  if (!known || (known.repeatAt && pass.now < known.repeatAt)) return;
  const seconds = known.repeatAt ? REPEAT_SECONDS : HANGS_AFTER_SECONDS;
  advance(pass, { drain: { ...known, repeatAt: addSeconds(pass.now, seconds) } });
  if (!known.repeatAt) return;
  const { deadlineNanoseconds: former, forceAt, ignoreSystemJobs } = drain;
  const endsAt = forceAt ?? addSeconds(pass.now, FAR_DEADLINE_SECONDS);
  const request = {
    deadlineNanoseconds: former < 0 ? former : deadlineNanoseconds(endsAt, pass.now),
    ignoreSystemJobs,
    meta: node.lastDrain?.meta ?? {},
  };
  await pass.act("sent the drain again, since Nomad had not ended it", () =>
    pass.ports.nomad.drain(node.id, request),
  );
}

/**
 * How long Drover keeps waiting after Nomad has given up on a client. If the client returns after a frozen agent or a
 * network partition, its tasks are still running, and Nomad reports them as `lost` until they have stopped.
 */
const LOST_GRACE_SECONDS = 60;

// Whether the drain waits for this allocation. An `unknown` allocation is on a disconnected client, may run for as long as
// its job allows, and is never moved by a drain. If heal-node has requested the replacement, it has already waited for
// such an allocation, which then counts as lost.
function isWaitedFor(allocation: Allocation, { node, policy, now, record }: Pass): boolean {
  const { clientStatus, jobType, changedAt } = allocation;
  const isReplacedByHealing = record.intents.some(({ reason }) => reason === "replace");
  const isGivenUp = clientStatus === "lost" || (clientStatus === "unknown" && isReplacedByHealing);
  if (hasEnded(allocation)) return false;
  if (jobType === "system" && (policy.ignoreSystemJobs || keepsSystemJobs(node))) return false;
  // Nomad can't stop an allocation whose start hangs. No task is running, and the replacement waits until the node is gone.
  const isUnwanted = allocation.desiredStatus !== "run" || record.progress.heal?.tasks?.isProbed;
  const hangs = clientStatus === "pending" && secondsBetween(changedAt, now) >= PENDING_SECONDS;
  if (hangs && isUnwanted) return false;
  const isDown = node?.status === "down";
  if (!isGivenUp && !isDown) return true;
  // Nomad does not update a sysbatch allocation on a down client, so the node's own timestamp is used.
  const since = isGivenUp ? changedAt : (node?.statusSince ?? now);
  const stopSeconds = allocation.stopSeconds(policy.maxKillTimeoutSeconds);
  return secondsBetween(since, now) < LOST_GRACE_SECONDS + MAX_CLOCK_SKEW_SECONDS + stopSeconds;
}

function noteStopped(
  pass: Pass,
  allocations: readonly Allocation[],
  remaining: readonly Allocation[],
): void {
  const before = new Set(pass.record.progress.remaining);
  for (const allocation of remaining) before.delete(shortId(allocation));
  for (const { id, name, clientStatus } of allocations) {
    if (!before.has(shortId({ id }))) continue;
    const end = clientStatus === "lost" ? "is no longer waited for" : "has stopped";
    pass.saw(`${name} (${shortId({ id })}) ${end}: ${clientStatus}`);
  }
}

function describe(remaining: readonly Allocation[]): string {
  const names = remaining.map(({ name, clientStatus }) => `${name} ${clientStatus}`);
  return `${remaining.length} left: ${listed(names)}`;
}

function waitOrGiveUp(pass: DrainPass, why: string, detail?: string): StepResult {
  const whole = detail ? `${why}, ${detail}` : why;
  if (pass.pastDeadline) {
    giveUp(pass, whole);
    return next;
  }
  if (pass.instanceEnds) return recordEndedTooEarly(pass, whole);
  return again(pass.policy.pollSeconds, why, detail);
}

/** How long an allocation may outlast its shutdown delays and kill timeouts. */
const OVERDUE_SECONDS = 180;

/**
 * Whether an allocation was told to stop, and its driver has not reported the exit long after the kill. This happens while
 * Docker can't flush a container's log (moby/moby#53143). The replacement starts only when the node is gone, so a drain
 * waits for neither the allocation nor its replacement.
 */
export function isHung({ node, policy, now }: Pass, allocation: Allocation): boolean {
  const { clientStatus, desiredStatus, hasPoststop, changedAt } = allocation;
  // A poststop task has no time limit.
  if (clientStatus !== "running" || desiredStatus === "run" || hasPoststop) return false;
  // The client's own `max_kill_timeout` may be higher than the policy says.
  const seconds = Math.max(allocation.stopSeconds(), policy.maxKillTimeoutSeconds);
  const isOverdue = secondsBetween(changedAt, now) >= seconds + OVERDUE_SECONDS;
  return isOverdue && node !== undefined && !isDownOrDisconnected(node);
}

/** Names the jobs with hung allocations in the journal and the outcome. @returns the other allocations. */
export function skipHung(pass: Pass, allocations: readonly Allocation[]): Allocation[] {
  const hung = allocations.filter((each) => isHung(pass, each));
  for (const each of hung) noteHarm(pass, "stop-hung", each);
  return allocations.filter((each) => !hung.includes(each) && !isHungProbe(each));
}

/** Nomad can't stop a probe whose start hangs. No task of it runs, and nothing replaces it. */
function isHungProbe({ jobId, clientStatus, desiredStatus }: Allocation): boolean {
  return isProbeJob(jobId) && clientStatus === "pending" && desiredStatus !== "run";
}
