import type { Reason } from "../contracts/events.ts";
import { DRAIN_META_KEY } from "../contracts/names.ts";
import { BY_CHOICE } from "../contracts/node-item.ts";
import { addSeconds, secondsBetween } from "../contracts/time.ts";
import { again, type Finish, finish, next, waitFor } from "../engine/engine.ts";
import type { GroupInstance, Instance } from "../engine/ports/aws.ts";
import { isWell, readConsul } from "../nodes/health.ts";
import {
  changeDeadline,
  isLeftOver,
  isOnlyTo,
  isOwnIdea,
  isUnderWay,
  requestOf,
  SPOT_SECONDS,
} from "../nodes/intents.ts";
import {
  bestNode,
  foreignAccount,
  foreignGroup,
  giveWorkAgain,
  isSilent,
  ownNodes,
  PAUSED,
  rememberState,
} from "../nodes/node.ts";
import type { Pass, Step, StepResult } from "../nodes/pass.ts";
import { deadlineOf, earlier, type Intent, keysOf, type Outcome } from "../nodes/record.ts";

/** Checks with Auto Scaling and EC2 that the instance is one of Drover's and really has to be drained. */
export const isLeaving: Step = {
  name: "check the instance",
  async run(pass) {
    recoverCordon(pass);
    const { group } = pass.record;
    const foreign = foreignAccount(pass) ?? (group && foreignGroup(pass, group));
    if (foreign) return finish("not-ours", foreign);
    const early = group && ignored(pass);
    if (early) return early;
    if (waitsForResume(pass)) return PAUSED;
    const isHeld = pass.mode === "observe" && hasBegun(pass);
    if (isHeld && !pass.isRehearsal) return HELD;
    const result = await askAws(pass);
    if (result.kind !== "next") return result;
    // The group, which has policies and may have a mode of its own, may be known only now.
    return (!group && ignored(pass)) || (waitsForResume(pass) ? PAUSED : next);
  },
};

/** A pass that died may have made the node ineligible. Taken for an operator's doing, that would never be undone. */
function recoverCordon(pass: Pass): void {
  const { lease, progress } = pass.record;
  if (lease?.tookOver && progress.wasEligible && progress.slot) pass.progress({ cordoned: true });
}

function ignored(pass: Pass): StepResult | undefined {
  if (!isOnlyTo("ignore", pass) || isLeftOver(pass)) return undefined;
  const [intent] = pass.record.intents;
  return finish("ignored", `${intent?.found}: the group's policy is to ignore that`);
}

// An operator can release a node during a pause.
function waitsForResume(pass: Pass): boolean {
  return pass.isPaused() && !(isOwnIdea(pass) && requestOf(pass)?.action === "release");
}

// Drover has made the node ineligible, or has begun to introduce the instance.
function hasBegun({ record: { progress } }: Pass): boolean {
  return Boolean(progress.cordoned || progress.join?.turnAt);
}

/** What Drover has begun it also has to end: the node would stay without work, or its credentials would stay. */
const HELD = again(30, "the mode is observe: Drover continues with this node when it may act");

/** How long Auto Scaling and EC2 may take to show what an event has already reported. */
const SETTLE_SECONDS = 60;
const UNCONFIRMED = "end-unconfirmed";
/** An instance that EC2 does not know is looked up again after this time. */
const SECOND_LOOK_SECONDS = 20;

async function askAws(pass: Pass): Promise<StepResult> {
  if (!pass.record.intents.some(isUnchecked) && rememberState(pass)) return next;
  const member = await pass.ports.autoScaling.instance(pass.instanceId);
  pass.lifecycleState = member?.lifecycleState;
  if (member) {
    const foreign = foreignGroup(pass, member.group);
    if (foreign) return finish("not-ours", foreign);
    if (pass.record.group !== member.group) pass.record = { ...pass.record, group: member.group };
    usePatienceOfGroup(pass);
    // Terminating, Terminating:Wait, :Proceed, :Retained, the same with Warmed:, and Terminated.
    if (/^((Warmed:)?Terminat|ReplacingRootVolume)/.test(member.lifecycleState)) {
      rememberLifecycle(pass, member);
      pass.instanceEnds = /(Terminating:Proceed|Terminated)$/.test(member.lifecycleState);
      await dropRefuted(pass);
      return next;
    }
  }
  const instance = await pass.ports.compute.instance(pass.instanceId);
  if (!member) {
    const group = instance?.group ?? pass.record.group;
    const foreign = group
      ? foreignGroup(pass, group)
      : "no group has the instance, and nothing says that it was in one of Drover's groups";
    if (foreign) return finish("not-ours", foreign);
  }
  if (!instance || instance.state === "terminated") return instanceIsGone(pass, member);
  return instanceExists(pass, member, instance);
}

/** EC2's recommendation names no group. If Auto Scaling did not answer when it came, it has the default patience. */
function usePatienceOfGroup(pass: Pass): void {
  const { group, intents } = pass.record;
  const lacksGroup = (each: Intent): boolean => each.reason === "rebalance" && !each.group;
  if (!intents.some(lacksGroup)) return;
  const { patienceSeconds } = pass.policies.events;
  const withGroup = (each: Intent): Intent =>
    lacksGroup(each)
      ? { ...each, group, deadlineAt: addSeconds(each.occurredAt, patienceSeconds) }
      : each;
  keepIntents(pass, intents.map(withGroup));
}

function rememberLifecycle(pass: Pass, { lifecycleState: state }: GroupInstance): void {
  pass.progress({ lifecycle: { state, at: pass.now } });
}

async function instanceIsGone(pass: Pass, member: GroupInstance | undefined): Promise<StepResult> {
  const { progress, intents } = pass.record;
  // Without an event that announced the end, one answer of EC2 is not enough to remove the node.
  if (intents.every(({ reason }) => reason === "gone") && !progress.goneAt) {
    if (!progress.goneSeenAt) {
      pass.progress({ goneSeenAt: pass.now });
      const why = "EC2 does not know the instance: Drover asks again to be sure";
      return again(SECOND_LOOK_SECONDS, why);
    }
    if (await isAlive(pass)) {
      const why =
        "EC2 does not know the instance, but its agents are alive: it may be another account's";
      return finish("cancelled", why);
    }
  }
  if (member) pass.progress({ lifecycle: undefined });
  pass.instanceGone = true;
  pass.instanceEnds = true;
  return next;
}

async function isAlive(pass: Pass): Promise<boolean> {
  const isUp = (await ownNodes(pass)).some((node) => !isSilent(node));
  return isUp || (await readConsul(pass)).signs.consul === "alive";
}

async function instanceExists(
  pass: Pass,
  member: GroupInstance | undefined,
  instance: Instance,
): Promise<StepResult> {
  if (instance.state === "shutting-down") {
    pass.instanceEnds = true;
    return next;
  }
  // Auto Scaling forgets the instance a moment before EC2 shows that it ends.
  if (pass.hookCompleted) return next;
  await dropRefuted(pass, instance);
  if (isInterruptionOver(pass, member, instance)) {
    if (pass.record.intents.some(isPowerOff)) return runsAgain(pass);
    const why = "EC2 announced that it would take the instance back, but it is still in service";
    if (pass.record.progress.drain) return cancel(pass, "cancelled", why);
  }
  const confirmation = await isConfirmed(pass, member, instance);
  if (confirmation === true) {
    if (member) rememberLifecycle(pass, member);
    return next;
  }
  const seen = member
    ? `Auto Scaling says ${member.lifecycleState}`
    : `no group has it and EC2 says ${instance.state}`;
  const why = confirmation ? `${confirmation}, and ${seen}` : seen;
  if (pass.secondsSinceMessage < SETTLE_SECONDS) {
    return waitFor(UNCONFIRMED, 2, `the event says the instance leaves, but ${why}`);
  }
  return cancel(pass, "cancelled", `the instance does not leave: ${why}`);
}

/** What speaks against the reason, or true if nothing does; undefined if that can't be told yet. */
type Answer = true | string | undefined;

const OF_AUTO_SCALING: readonly Reason[] = ["terminate-hook", "root-volume-hook", "retained"];
const OF_EC2: readonly Reason[] = [
  "spot-interruption",
  "capacity-interruption",
  "state-change",
  "gone",
];
const isOfAutoScaling = ({ reason }: Intent) => OF_AUTO_SCALING.includes(reason);
const isOfEc2 = ({ reason }: Intent) => OF_EC2.includes(reason);
/**
 * EC2 can't be asked about its warnings in time. A replayed one does not count beside the end that Auto Scaling has
 * begun: what EC2 really takes back is found by the sweep within a minute.
 */
const isReplayedWarning = ({ reason, replayed }: Intent) =>
  replayed && (reason === "spot-interruption" || reason === "capacity-interruption");
const isUnchecked = (intent: Intent) =>
  !intent.confirmed && (isOfAutoScaling(intent) || isOfEc2(intent));

/**
 * Checks each new event with AWS before it counts beside other reasons. One that was replayed or forged leaves nothing
 * behind, above all no deadline.
 * @param serving the instance in EC2, if Auto Scaling does not end it.
 */
async function dropRefuted(pass: Pass, serving?: Instance): Promise<void> {
  const { record, now, policy, instanceId } = pass;
  const { compute } = pass.ports;
  // In service, scheduled changes are checked in every pass.
  const isScheduled = ({ reason, confirmed }: Intent) =>
    !serving && reason === "health" && !confirmed;
  const news = record.intents.filter((each) => isUnchecked(each) || isScheduled(each));
  if (news.length === 0) return;
  const isEc2Asked = !serving && news.some(isOfEc2);
  const instance = isEc2Asked ? await compute.instance(instanceId) : serving;
  const status = news.some(isScheduled) ? await compute.status(instanceId) : undefined;
  const refuted = news.filter((intent) => {
    if (isScheduled(intent)) return status?.scheduled.length === 0;
    if (!serving && isReplayedWarning(intent)) return true;
    if (isOfEc2(intent)) return instance && ec2Says(intent, instance, now) !== true;
    const isSettled = secondsBetween(intent.receivedAt, now) >= SETTLE_SECONDS;
    return (serving && isSettled) || record.intents.some((other) => isNewer(other, intent));
  });
  const kept = record.intents.filter((each) => !refuted.includes(each));
  const [first] = refuted;
  if (first && kept.length === 0) {
    if (serving) return;
    // Auto Scaling ends the instance, and its event is still to come: the time of a drain counts from here.
    const deadlineAt = addSeconds(now, policy.timeoutSeconds);
    kept.push({ ...first, deadlineAt, confirmed: true });
  }
  const isConfirmed = (each: Intent) => news.includes(each) && !(serving && isOfAutoScaling(each));
  // The end has only just begun, so an event that said so earlier, and may be forged, takes none of its time.
  const earlySeconds = serving ? 0 : pass.secondsWaitedFor(UNCONFIRMED);
  const confirm = (each: Intent): Intent => {
    const seconds = Math.min(earlySeconds, secondsBetween(each.receivedAt, now));
    const deadlineAt = addSeconds(each.deadlineAt, isOfAutoScaling(each) ? seconds : 0);
    return { ...each, deadlineAt, confirmed: true };
  };
  const intents = kept.map((each) => (isConfirmed(each) ? confirm(each) : each));
  pass.record = { ...record, intents };
  if (earlySeconds > 0) keepIntents(pass, intents);
  if (refuted.length === 0) return;
  const reasons = refuted.map(({ reason }) => reason).join(", ");
  pass.saw(`no reason any more, since AWS does not confirm it: ${reasons}`);
  keepIntents(pass, intents);
}

/** Whether it is about a newer stay at the same hook, which holds an instance once at a time. */
function isNewer({ hook: newer }: Intent, { hook }: Intent): boolean {
  return hook?.name === newer?.name && (newer?.since ?? 0) > (hook?.since ?? 0);
}

/** Forgets the other intents and their deadlines. The deadline of a drain that has begun never moves later. */
export function keepIntents(pass: Pass, intents: readonly Intent[]): void {
  const { record } = pass;
  const { drain } = record.progress;
  const earliest = deadlineOf(intents);
  const deadlineAt = drain ? earlier(drain.forDeadlineAt, earliest) : earliest;
  pass.record = { ...record, intents, heard: keysOf(record, intents), deadlineAt };
}

/** EC2 may take an instance back a little later than announced. */
const LATE_SECONDS = 30;

/**
 * Whether the instance, which still runs, really has to be drained. One confirmed reason is enough, and a
 * drain that has begun needs none until it is over.
 * @returns true, or what speaks against it.
 */
async function isConfirmed(
  pass: Pass,
  member: GroupInstance | undefined,
  instance: Instance,
): Promise<Answer> {
  const { intents, progress } = pass.record;
  const { ineligibleAt, drain, emptyAt, gaveUp, replacedAt } = progress;
  // Auto Scaling shows a moment after its event that it ends the instance.
  if (intents.some((each) => isOfAutoScaling(each) && isUnchecked(each))) return undefined;
  const hasOtherReason = intents.some((each) => !isOfAutoScaling(each));
  // Its replacement may be blocked until there is no reason for it any more.
  const isKept = (emptyAt ?? gaveUp) && !replacedAt && isOwnIdea(pass);
  if (drain && hasOtherReason && !isKept) return true;
  let against: string | undefined;
  for (const intent of intents) {
    const answer = await isStillTrue(pass, intent, member, instance);
    if (answer === true) return true;
    against ??= answer;
  }
  return ineligibleAt && hasOtherReason && !against ? true : against;
}

async function isStillTrue(
  pass: Pass,
  intent: Intent,
  member: GroupInstance | undefined,
  instance: Instance,
): Promise<Answer> {
  const isServing = member?.lifecycleState === "InService";
  switch (intent.reason) {
    case "health":
      return isServing ? isScheduled(pass, intent) : undefined;
    case "rebalance":
      if (instance.lifeCycle !== "spot") return "it is no Spot instance";
      return isServing || undefined;
    case "replace":
      if (!isServing) return undefined;
      // The node may recover while it waits for its turn. What Auto Scaling was told can't be taken back.
      if (pass.record.progress.replacedAt || !(await isWell(pass))) return true;
      return "its node is healthy again";
    case "left-over":
      if (!isServing) return undefined;
      return (await wasDrained(pass)) || "its node is not one that Drover has drained";
    case "asked":
      return isServing || undefined;
    default:
      return ec2Says(intent, instance, pass.now);
  }
}

async function wasDrained(pass: Pass): Promise<boolean> {
  const node = await bestNode(pass);
  return node?.eligible === false && node.lastDrain?.meta[DRAIN_META_KEY] !== undefined;
}

/** Whether EC2 confirms its own event. */
function ec2Says(
  { reason, occurredAt, deadlineAt }: Intent,
  instance: Instance,
  now: Date,
): Answer {
  switch (reason) {
    case "spot-interruption":
      if (instance.lifeCycle !== "spot") return "it is no Spot instance";
      return (
        now < addSeconds(occurredAt, SPOT_SECONDS + LATE_SECONDS) ||
        "the two minutes of its Spot warning are over"
      );
    case "capacity-interruption":
      if (instance.lifeCycle === "on-demand" || instance.lifeCycle === "spot") {
        return "its capacity is not reserved for a limited time";
      }
      return (
        now < addSeconds(deadlineAt, LATE_SECONDS) || "the time of its capacity warning is over"
      );
    case "state-change":
    case "gone":
      return !["pending", "running"].includes(instance.state) || undefined;
    default:
      return undefined;
  }
}

/** Asks EC2 what is scheduled: it may have been postponed or cancelled since the event. */
async function isScheduled(pass: Pass, { key }: Intent): Promise<true | string> {
  const status = await pass.ports.compute.status(pass.instanceId);
  const [first] = status?.scheduled ?? [];
  if (!first) return "EC2 has nothing scheduled for it";
  reschedule(pass, first.notBefore);
  const intent = pass.record.intents.find((each) => each.key === key);
  const { drain } = pass.record.progress;
  if (!isUnderWay(first.notBefore, pass.now) || !intent || drain) return true;
  return (
    pass.now < addSeconds(intent.deadlineAt, -pass.policy.timeoutSeconds) ||
    "EC2 has already begun what was scheduled: Drover forces nothing for it"
  );
}

/** Moves the deadline with the scheduled time; once the work on the node has begun only to an earlier one. */
function reschedule(pass: Pass, startsAt: Date): void {
  const { record, policies, now } = pass;
  const isBegun = record.progress.ineligibleAt !== undefined;
  const intents = record.intents.map((intent) => {
    if (intent.reason !== "health") return intent;
    const deadlineAt = changeDeadline(startsAt, intent.receivedAt, now, policies);
    return { ...intent, deadlineAt: isBegun ? earlier(intent.deadlineAt, deadlineAt) : deadlineAt };
  });
  const earliest = intents.map((intent) => intent.deadlineAt).reduce(earlier);
  const deadlineAt = isBegun ? earlier(record.deadlineAt, earliest) : earliest;
  pass.record = { ...record, intents, deadlineAt };
  if (deadlineAt.getTime() !== record.deadlineAt.getTime()) {
    pass.saw(`EC2 has scheduled the change for ${startsAt.toISOString()}`);
  }
}

/** Once this long after the announced time, an instance that is still in service is taken to stay. */
const PATIENCE_SECONDS = 300;

/** Whether the node was only drained for a warning of EC2 that has not come true, or for a stop that is over. */
function isInterruptionOver(
  { record, now }: Pass,
  member: GroupInstance | undefined,
  instance: Instance,
): boolean {
  if (member?.lifecycleState !== "InService" || instance.state !== "running") return false;
  const forced = record.intents.filter(({ reason }) => !BY_CHOICE.has(reason));
  return (
    forced.length > 0 &&
    forced.every((intent) => {
      if (isPowerOff(intent)) return secondsBetween(intent.receivedAt, now) >= SETTLE_SECONDS;
      const end = announcedEnd(intent);
      return end !== undefined && secondsBetween(end, now) > PATIENCE_SECONDS;
    })
  );
}

function isPowerOff({ reason, confirmed }: Intent): boolean {
  return reason === "state-change" && confirmed === true;
}

/** An instance was stopped and started. Its node gets work again, unless an operator still wants it without. */
async function runsAgain(pass: Pass): Promise<StepResult> {
  const why = "the instance was stopped, and runs again";
  const { intents, progress } = pass.record;
  const asked = intents.filter((intent) => intent.asked);
  if (asked.length > 0 && progress.keptUntil) {
    pass.saw(why);
    keepIntents(pass, asked);
    return next;
  }
  const node = await bestNode(pass);
  if (node?.hasDrainedItself && !node.eligible) await giveWorkAgain(pass, node);
  return cancel(pass, "cancelled", why);
}

function announcedEnd({ reason, occurredAt, deadlineAt }: Intent): Date | undefined {
  if (reason === "spot-interruption") return addSeconds(occurredAt, SPOT_SECONDS);
  return reason === "capacity-interruption" ? deadlineAt : undefined;
}

/** Ends the work on a node that stays, and makes it eligible again if Drover had made it ineligible. */
export async function cancel(pass: Pass, outcome: Outcome, why: string): Promise<StepResult> {
  await makeEligibleAgain(pass);
  return finish(outcome, why);
}

/** Makes a node eligible again if Drover had made it ineligible, and perhaps drained it. */
export async function makeEligibleAgain(pass: Pass): Promise<void> {
  const { progress, nomadNodeId, drainId } = pass.record;
  const { nomad } = pass.ports;
  if (!progress.cordoned || progress.drain?.by === "operator" || !nomadNodeId) return;
  for (const id of [nomadNodeId, ...(progress.otherNodes ?? [])]) {
    const node = await nomad.node(id);
    const isOthers = node?.drain && node.lastDrain?.meta[DRAIN_META_KEY] !== drainId;
    if (node && !node.eligible && !isOthers) await giveWorkAgain(pass, node);
  }
  if (pass.mode === "act") pass.progress({ cordoned: undefined, ineligibleAt: undefined });
}

const IN_THE_POOL = "the instance is in the warm pool, and joins when it returns to service";

/**
 * An instance that Auto Scaling takes back into the warm pool is not terminated. In a pool of stopped instances its
 * machine is off, and what is left of its node is removed like that of a terminated one.
 */
export const returnToPool: Step = {
  name: "return to the warm pool",
  async run(pass) {
    const state = pass.lifecycleState ?? "";
    const isBack = /^(Pending|InService|Warmed:(Pending|Running|Hibernated))/.test(state);
    return pass.hookCompleted && isBack ? finish("warmed", IN_THE_POOL) : next;
  },
};

/** The outcome of a drain. An instance that join-client had given up is reported as abandoned. */
export function drainEnding(pass: Pass): Finish<Outcome> {
  const { record, lifecycleState, joining, mode } = pass;
  const { verdict } = joining;
  const { gaveUp, cutShort, neverJoined, ineligibleAt, emptyAt } = record.progress;
  if (gaveUp) return finish("gave-up", `Drover completed the hook at the deadline: ${gaveUp.why}`);
  if (cutShort) return finish("cut-short", `the instance ended too early: ${cutShort.why}`);
  if (lifecycleState === "Warmed:Stopped") return finish("warmed", IN_THE_POOL);
  if (verdict?.abandon) return finish("abandoned", verdict.why);
  const hasActed = ineligibleAt || record.intents.some(({ hook }) => hook?.over?.by === "drover");
  if (hasActed && !emptyAt && !neverJoined) {
    return finish("cut-short", "the instance ended before its node was known to be empty");
  }
  const outcome = neverJoined ? "never-joined" : hasActed ? "drained" : "instance-gone";
  const how = mode === "observe" ? "nothing was changed" : "nothing is left of it";
  return finish(outcome, `the instance is gone, and ${how}`);
}
