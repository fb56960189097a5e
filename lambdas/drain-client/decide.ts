import { countFailure } from "../../core/cluster/failed-calls.ts";
import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type { GroupInstance, Instance } from "../../core/cluster/ports/aws.ts";
import { type Lifecycle, lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { DRAIN_META_KEY } from "../../core/contracts/names.ts";
import { CAPACITY_VALID_SECONDS, type UnneededNode } from "../../core/contracts/stored/capacity.ts";
import { VOLUNTARY_REASONS } from "../../core/contracts/stored/node-item.ts";
import { addSeconds, formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { again, finish, next, waitFor } from "../../core/engine/engine.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { uncordon } from "../../core/nodes/cordons.ts";
import { readConsul, recheckHealth } from "../../core/nodes/diagnosis.ts";
import {
  explainForeignAccount,
  explainForeignGroup,
  findInstanceNodes,
  noteGroup,
  readCurrentNode,
  recentLifecycle,
  SETTLE_SECONDS,
} from "../../core/nodes/node.ts";
import { isDrainedByOthers } from "../../core/nodes/others.ts";
import { type Pass, PERSIST_BEFORE_ACTING, type StepResult } from "../../core/nodes/pass.ts";
import type { Intent } from "../../core/nodes/record.ts";
import { forgetLifecycle, noteLifecycle } from "../../core/nodes/state.ts";
import { cancel, waitForMode } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn, noteUnknownToEc2, replan } from "./state.ts";
import {
  isAutoScalingIntent,
  isCurrentSpotWarning,
  isEnding,
  type Observation,
  type Verdict,
  verify,
} from "./verify.ts";

/** Verifies each intent against its source, and builds the plan from the intents that still hold. */
export const decide: DrainStep = {
  id: "decide",
  name: "check the instance",
  async run(pass) {
    const { group } = pass.record;
    const foreign = explainForeignAccount(pass) ?? (group && explainForeignGroup(pass, group));
    if (foreign) return finish("not-ours", foreign);
    const early = (group && cancelIfIgnored(pass)) || waitForMode(pass);
    if (early) return early;
    const isWarned = pass.record.intents.some((each) => isCurrentSpotWarning(each, pass.now));
    const seen = await (isWarned ? observeSpotWarning(pass) : observe(pass));
    replan(pass);
    const result = "kind" in seen ? seen : await apply(pass, seen);
    if (result.kind !== "next") return result;
    // Checked again, since the group may be known only now, and has its own policies and possibly its own mode.
    return cancelIfIgnored(pass) ?? waitForMode(pass) ?? next;
  },
};

function cancelIfIgnored(pass: DrainPass): Promise<StepResult> | undefined {
  const { action, intents } = pass.plan;
  if (action !== "ignore" || intents.some(({ reason }) => reason === "left-over")) return undefined;
  return cancel(pass, "ignored", `${intents[0]?.found}: the group's policy is to ignore that`);
}

/** How long a pass waits for Auto Scaling and EC2 to confirm a Spot warning together. */
const BOTH_SOURCES_SECONDS = 5;

/**
 * A Spot warning can't wait for an outage to end, so one source is enough if it shows the instance in one of Drover's
 * groups. Each pass asks both sources again, and the other source can still refute the warning.
 */
async function observeSpotWarning(pass: DrainPass): Promise<Observation | StepResult> {
  const { clock, compute } = pass.ports;
  try {
    return await limitedTo(BOTH_SOURCES_SECONDS, clock, () => observe(pass));
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    // The pass has a lifecycle state only if Auto Scaling has named one of Drover's groups.
    if (!pass.lifecycle) {
      const { group, lifeCycle, state } = (await compute.instance(pass.instanceId)) ?? {};
      if (!group || explainForeignGroup(pass, group) || lifeCycle !== "spot" || state !== "running")
        throw error;
      noteGroup(pass, { group });
    }
    countFailure(error, pass);
    return next;
  }
}

/** Reads the instance from Auto Scaling and EC2. @returns the step's result if there is nothing to verify the intents against. */
async function observe(pass: DrainPass): Promise<Observation | StepResult> {
  const { autoScaling, compute } = pass.ports;
  const recent = mayUseCachedLifecycle(pass) && recentLifecycle(pass);
  if (recent) {
    pass.lifecycle = recent;
    return { lifecycle: recent, isUnneeded: await isUnneeded(pass) };
  }
  const member = await autoScaling.instance(pass.instanceId);
  const lifecycle = lifecycleOf(member?.lifecycleState);
  if (member) {
    const foreign = explainForeignGroup(pass, member.group);
    if (foreign) return finish("not-ours", foreign);
    recordGroup(pass, member);
    pass.lifecycle = lifecycle;
  }
  if (isEnding(lifecycle)) {
    pass.instanceEnds = lifecycle.stage === "terminating" && lifecycle.hooks === "passed";
    const needsEc2 = pass.record.intents.some(
      (each) => isUnconfirmed(each) && !isAutoScalingIntent(each),
    );
    return readSources(
      pass,
      lifecycle,
      needsEc2 ? await compute.instance(pass.instanceId) : undefined,
    );
  }
  const instance = await compute.instance(pass.instanceId);
  const group = member?.group ?? instance?.group ?? pass.record.group;
  const foreign = group
    ? explainForeignGroup(pass, group)
    : "the instance is in no Auto Scaling group, and is not known to have been in one of Drover's groups";
  if (foreign) return finish("not-ours", foreign);
  const disagree = member ? !instance : instance?.state === "running" && !pass.hookCompleted;
  if (disagree && pass.secondsWaitedFor(DISAGREEMENT) === 0) {
    return waitFor(
      DISAGREEMENT,
      2,
      "Auto Scaling and EC2 disagree on whether the instance exists: Drover asks again",
    );
  }
  if (!instance || instance.state === "terminated") return instanceIsGone(pass, member);
  pass.instanceEnds = instance.state === "shutting-down";
  // Auto Scaling forgets the instance shortly before EC2 shows it as shutting down.
  return pass.instanceEnds || pass.hookCompleted ? next : readSources(pass, lifecycle, instance);
}

const DISAGREEMENT = "sources-disagree";

/**
 * Whether the cached lifecycle state may be used. A drain polls every few seconds, and the whole account shares a rate
 * limit of a few calls a second. A voluntary drain reads fresh data before it begins, and before it terminates the
 * instance.
 */
function mayUseCachedLifecycle(pass: DrainPass): boolean {
  const { intents, progress } = pass.record;
  const isMoving =
    isIn(pass, "draining", "empty") || (isIn(pass, "cordoned") && progress.surges?.length);
  const isBusy = pass.plan.class === "forced" || Boolean(isMoving);
  return isBusy && !intents.some(isUnconfirmed);
}

function isUnconfirmed({ reason, confirmed }: Intent): boolean {
  return !confirmed && !VOLUNTARY_REASONS.has(reason);
}

/**
 * Stores the group, and recomputes the deadline of rebalance recommendations from the group's `patienceSeconds`. A
 * recommendation names no group, so it got the default value if Auto Scaling did not respond when the event arrived.
 */
function recordGroup(pass: Pass, member: GroupInstance): void {
  const { group } = member;
  noteGroup(pass, member);
  const intents = pass.record.intents.map((each) =>
    each.reason === "rebalance" && !each.group
      ? {
          ...each,
          group,
          deadlineAt: addSeconds(each.occurredAt, pass.policies.events.patienceSeconds),
        }
      : each,
  );
  pass.record = { ...pass.record, intents };
}

/** Reads the sources of the intents. A forced drain does not wait for the sources of intents that could wait. */
async function readSources(
  pass: DrainPass,
  lifecycle: Lifecycle,
  instance: Instance | undefined,
): Promise<Observation> {
  const has = (reason: Intent["reason"]): boolean =>
    pass.record.intents.some((each) => each.reason === reason);
  const mayWait = pass.plan.class !== "forced" && !isEnding(lifecycle);
  pass.isVerified = true;
  const [scheduledAt, health, isDrained, unneeded] = await Promise.all([
    has("health") ? readSchedule(pass, instance) : undefined,
    mayWait && has("replace") ? recheckHealth(pass) : undefined,
    mayWait && has("left-over") ? wasDrained(pass) : undefined,
    isUnneeded(pass),
  ]);
  const isHealthy = health && health === "recovered";
  return { lifecycle, instance, scheduledAt, isHealthy, isDrained, isUnneeded: unneeded };
}

/**
 * When EC2's next scheduled event starts: null if there is none, undefined if that is unknown. EC2 has a status only
 * for running instances.
 */
async function readSchedule(
  pass: DrainPass,
  instance: Instance | undefined,
): Promise<Date | null | undefined> {
  try {
    const status = await pass.ports.compute.status(pass.instanceId);
    if (status) return status.scheduled[0]?.notBefore ?? null;
    pass.isVerified = false;
    return instance?.state === "stopped" ? null : undefined;
  } catch (error) {
    if (error instanceof PortError && pass.plan.class === "forced") return undefined;
    throw error;
  }
}

async function wasDrained(pass: Pass): Promise<boolean> {
  const node = await readCurrentNode(pass);
  return node?.eligible === false && node.lastDrain?.meta[DRAIN_META_KEY] !== undefined;
}

async function isUnneeded(pass: DrainPass): Promise<boolean | undefined> {
  return pass.plan.action === "scale-in" ? (await readUnneeded(pass)) !== undefined : undefined;
}

/** The request of scale-pools to remove the node; undefined if there is none or it is stale. */
export async function readUnneeded({
  ports,
  instanceId,
  now,
}: Pass): Promise<UnneededNode | undefined> {
  const { checkedAt, unneeded = [] } = (await ports.capacity?.get("capacity")) ?? {};
  if (!checkedAt || secondsBetween(checkedAt, now) > CAPACITY_VALID_SECONDS) return undefined;
  return unneeded.find((each) => each.instanceId === instanceId && each.askedAt);
}

/** An instance that EC2 does not know is looked up again after this time. */
const RECHECK_SECONDS = 20;

async function instanceIsGone(pass: Pass, member: GroupInstance | undefined): Promise<StepResult> {
  const { progress, intents } = pass.record;
  // Unless an event has announced the termination, a single "not found" from EC2 is not enough to remove the node.
  if (intents.every(({ reason }) => reason === "gone") && !progress.goneAt) {
    if (!progress.goneSeenAt) {
      noteUnknownToEc2(pass);
      return again(
        RECHECK_SECONDS,
        "EC2 does not know the instance: Drover asks again before it removes the node",
      );
    }
    const isUp = (await findInstanceNodes(pass)).some((node) => !isDownOrDisconnected(node));
    if (isUp || (await readConsul(pass)).signs.consul === "alive") {
      const why =
        "EC2 does not know the instance, but its agents are alive: it may belong to another AWS account";
      return finish("cancelled", why);
    }
  }
  if (member) forgetLifecycle(pass);
  pass.instanceGone = true;
  pass.instanceEnds = true;
  return next;
}

const UNCONFIRMED = "end-unconfirmed";

/** Stores the verdict on the intents in the record. If no intent holds, cancels the operation. */
async function apply(pass: DrainPass, seen: Observation): Promise<StepResult> {
  const { record, policies, now, plan } = pass;
  const verdict = verify(record.intents, seen, { policies, progress: record.progress, now });
  const { kept, dropped } = verdict;
  const refusal =
    !isEnding(seen.lifecycle) && (await handleRefutedIntents(pass, verdict, seen.lifecycle));
  if (refusal) return refusal;
  if (pass.isVerified && pass.lifecycle) noteLifecycle(pass, seen.lifecycle.name);
  for (const { intent, why } of kept.length > 0 ? dropped : []) {
    pass.saw(`the reason ${intent.reason} no longer applies: ${why}`);
  }
  replan(
    pass,
    (kept.length > 0 ? kept : withoutEvent(pass)).map((each) => confirm(pass, each)),
  );
  if (seen.scheduledAt && plan.escalatesAt?.getTime() !== pass.plan.escalatesAt?.getTime()) {
    pass.saw(`EC2 has scheduled maintenance of the instance for ${formatTime(seen.scheduledAt)}`);
  }
  // While the plan was forced, the sources of the remaining intents were not read.
  if (plan.class === "forced" && pass.plan.class !== "forced") {
    forgetLifecycle(pass);
    return again(0, PERSIST_BEFORE_ACTING);
  }
  return next;
}

/**
 * Handles refuted intents: waits briefly for AWS to confirm a recent event, and cancels the operation if no intent is
 * left. @returns undefined if the operation continues, possibly with fewer intents.
 */
async function handleRefutedIntents(
  pass: DrainPass,
  { kept, dropped }: Verdict,
  lifecycle: Lifecycle,
): Promise<StepResult | undefined> {
  if (!dropped[0]) return undefined;
  const why = `${dropped[0].why}, and the instance's lifecycle state is ${lifecycle.name}`;
  const isUnsettled = dropped.some(
    ({ intent }) =>
      secondsBetween(intent.receivedAt, pass.now) < SETTLE_SECONDS &&
      (isAutoScalingIntent(intent) || (kept.length === 0 && !intent.scaleIn)),
  );
  if (isUnsettled) return waitFor(UNCONFIRMED, 2, `waiting for AWS to confirm the event: ${why}`);
  if (dropped.some(({ intent }) => intent.reason === "state-change" && intent.confirmed)) {
    await undoShutdownDrain(pass, kept);
  }
  return kept.length === 0 ? cancel(pass, "cancelled", why, pass.record.intents) : undefined;
}

/** An agent with `drain_on_shutdown` leaves its node ineligible when the instance is stopped. */
async function undoShutdownDrain(pass: Pass, kept: readonly Intent[]): Promise<void> {
  const node = kept.some(({ asked }) => asked) ? undefined : await readCurrentNode(pass);
  if (node?.hasDrainedItself && !node.eligible && !(await isDrainedByOthers(pass, node)))
    await uncordon(pass, node, "needed");
}

/**
 * The intent to use if Auto Scaling is terminating the instance and its event has not arrived. The drain's timeout starts
 * now.
 */
function withoutEvent({ record, now, policy }: Pass): Intent[] {
  const deadlineAt = addSeconds(now, policy.timeoutSeconds);
  return record.intents
    .slice(0, 1)
    .map((each) => (isUnconfirmed(each) ? { ...each, deadlineAt } : each));
}

/**
 * Marks an intent as confirmed. Auto Scaling has only just begun the termination, so the time spent waiting for
 * confirmation is added to the deadline: an early event, possibly forged, must not shorten the drain.
 */
function confirm(pass: Pass, intent: Intent): Intent {
  if (!isUnconfirmed(intent)) return intent;
  const early = Math.min(
    pass.secondsWaitedFor(UNCONFIRMED),
    secondsBetween(intent.receivedAt, pass.now),
  );
  const deadlineAt = addSeconds(intent.deadlineAt, isAutoScalingIntent(intent) ? early : 0);
  return { ...intent, deadlineAt, confirmed: true };
}
