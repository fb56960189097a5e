import type { Instance } from "../../core/cluster/ports/aws.ts";
import type { Policies } from "../../core/contracts/config/groups.ts";
import type { Lifecycle } from "../../core/contracts/lifecycle.ts";
import { VOLUNTARY_REASONS } from "../../core/contracts/stored/node-item.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import { hasForcedReason, isIgnored, isLastMoment } from "../../core/disruption/plan.ts";
import { changeDeadline, SPOT_SECONDS } from "../../core/nodes/intents.ts";
import { SETTLE_SECONDS } from "../../core/nodes/node.ts";
import type { Intent, Progress } from "../../core/nodes/record.ts";

/** What the sources of the intents report. An undefined field was not read, and refutes no intent. */
export interface Observation {
  readonly lifecycle: Lifecycle;
  readonly instance?: Instance | undefined;
  /** When EC2's next scheduled change starts; null if there is none. */
  readonly scheduledAt?: Date | null | undefined;
  /** A node whose replacement heal-node has requested is healthy again. */
  readonly isHealthy?: boolean | undefined;
  /** The node is still ineligible after one of Drover's drains. */
  readonly isDrained?: boolean | undefined;
  /** scale-pools still asks to remove the node. */
  readonly isUnneeded?: boolean | undefined;
}

interface Context {
  readonly policies: Policies;
  readonly progress: Progress;
  readonly now: Date;
}

export interface Verdict {
  /** The intents that hold, with the current deadlines from their sources. */
  readonly kept: readonly Intent[];
  readonly dropped: readonly { readonly intent: Intent; readonly why: string }[];
}

/** Checks each intent against its source. A replayed or forged event is dropped entirely, including its deadline. */
export function verify(intents: readonly Intent[], seen: Observation, context: Context): Verdict {
  const judged = intents
    .map((intent) => rescheduled(intent, seen, context))
    .map((intent) => ({ intent, why: refuteIntent(intent, intents, seen, context) }));
  const unrefuted = judged.flatMap(({ intent, why }) => (why ? [] : intent));
  const all = judged.map(({ intent, why }) => ({
    intent,
    why: why ?? checkSuperseded(intent, unrefuted, context),
  }));
  return {
    kept: all.flatMap(({ intent, why }) => (why ? [] : intent)),
    dropped: all.flatMap(({ intent, why }) => (why ? { intent, why } : [])),
  };
}

/** Whether Auto Scaling has begun to terminate the instance or to replace its root volume. */
export function isEnding({ stage }: Lifecycle): boolean {
  return stage === "terminating" || stage === "replacing-root-volume";
}

export function isAutoScalingIntent({ reason }: Intent): boolean {
  return reason === "terminate-hook" || reason === "root-volume-hook" || reason === "retained";
}

/** Whether the intent is a Spot warning whose two minutes are running. */
export function isCurrentSpotWarning({ reason, occurredAt, replayed }: Intent, now: Date): boolean {
  return (
    reason === "spot-interruption" && !replayed && secondsBetween(occurredAt, now) < SPOT_SECONDS
  );
}

/** @returns why the intent no longer holds; undefined if it holds. */
function refuteIntent(
  intent: Intent,
  all: readonly Intent[],
  seen: Observation,
  context: Context,
): string | undefined {
  const { lifecycle } = seen;
  if (VOLUNTARY_REASONS.has(intent.reason)) {
    // A termination that Drover has ordered can't be cancelled.
    return context.progress.replacedAt ? undefined : refuteVoluntaryIntent(intent, seen, context);
  }
  if (isEnding(lifecycle) && intent.confirmed) return undefined;
  if (!isAutoScalingIntent(intent)) return refuteEc2Intent(intent, seen, context);
  if (!isEnding(lifecycle)) return "the instance is not terminating";
  // An instance has at most one lifecycle action for each hook.
  const isNewer = ({ hook }: Intent): boolean =>
    hook?.name === intent.hook?.name && (hook?.since ?? 0) > (intent.hook?.since ?? 0);
  return all.some(isNewer) ? "there is a newer event for the same lifecycle hook" : undefined;
}

function refuteEc2Intent(intent: Intent, seen: Observation, context: Context): string | undefined {
  const { instance, lifecycle } = seen;
  if (!instance) return undefined;
  const isServing = lifecycle.stage === "in-service" && instance.state === "running";
  if (intent.reason === "spot-interruption" || intent.reason === "capacity-interruption") {
    // EC2 can't confirm its warnings in time. The sweep finds a real interruption within a minute.
    if (intent.replayed && isEnding(lifecycle))
      return "the interruption warning was replayed, and did not come directly from EC2";
    return refuteInterruptionWarning(intent, instance, isServing, context);
  }
  if (!intent.confirmed) {
    const isUp = instance.state === "pending" || instance.state === "running";
    return isUp ? `EC2 reports the instance as ${instance.state}` : undefined;
  }
  const isSettled = secondsBetween(intent.receivedAt, context.now) >= SETTLE_SECONDS;
  return isServing && isSettled ? "the instance was stopped, and is running again" : undefined;
}

/** EC2 may take an instance back a little later than announced. */
const LATE_SECONDS = 30;
/** A drained instance that is still in service this long after the announced interruption is assumed to stay. */
const PATIENCE_SECONDS = 300;

function refuteInterruptionWarning(
  { reason, occurredAt, deadlineAt, confirmed }: Intent,
  { lifeCycle }: Instance,
  isServing: boolean,
  { now, progress }: Context,
): string | undefined {
  const isSpot = reason === "spot-interruption";
  if (isSpot && lifeCycle !== "spot") return "the instance is not a Spot instance";
  if (!isSpot && (lifeCycle === "on-demand" || lifeCycle === "spot")) {
    return "the instance is not in a time-limited capacity reservation";
  }
  const late = secondsBetween(isSpot ? addSeconds(occurredAt, SPOT_SECONDS) : deadlineAt, now);
  if (confirmed && progress.drain) {
    const why =
      "EC2 announced that it would reclaim the instance, but the instance is still in service";
    return isServing && late > PATIENCE_SECONDS ? why : undefined;
  }
  if (late < LATE_SECONDS) return undefined;
  return isSpot
    ? "the Spot interruption warning has expired"
    : "the capacity reservation's interruption warning has expired";
}

function refuteVoluntaryIntent(
  intent: Intent,
  seen: Observation,
  context: Context,
): string | undefined {
  const { lifecycle, instance, scheduledAt } = seen;
  const { reason, scaleIn } = intent;
  if (reason === "health" && scheduledAt === null)
    return "EC2 has no scheduled event for the instance";
  if (isEnding(lifecycle)) return undefined;
  if (lifecycle.stage !== "in-service" && !context.progress.ineligibleAt) {
    return "the instance is not in service";
  }
  if (reason === "health" && scheduledAt && scheduledAt <= context.now) {
    const isForcing = context.progress.planClass === "maintenance";
    const why = "EC2's scheduled event has already begun: Drover does not force a drain";
    return !isForcing && isLastMoment(intent, context) ? why : undefined;
  }
  if (reason === "rebalance" && instance && instance.lifeCycle !== "spot") {
    return "the instance is not a Spot instance";
  }
  if (reason === "replace" && seen.isHealthy) return "the node is healthy again";
  if (reason === "left-over" && seen.isDrained === false) {
    return "the node is eligible, or Drover did not drain it";
  }
  if (scaleIn && seen.isUnneeded === false) return "scale-pools no longer asks to remove the node";
  return undefined;
}

/** A scale-in yields to any other intent. A release or an expired request yields to a forced intent. */
function checkSuperseded(
  intent: Intent,
  unrefuted: readonly Intent[],
  { policies, progress, now }: Context,
): string | undefined {
  const { scaleIn, asked } = intent;
  const others = unrefuted.filter((each) => each !== intent && !isIgnored(each, policies));
  if (progress.replacedAt) return undefined;
  if (scaleIn && others.length > 0) return "there is another reason to drain the node";
  const isReleasedOrExpired = asked?.action === "release" || (asked?.until && asked.until <= now);
  return isReleasedOrExpired && hasForcedReason({ intents: others })
    ? "a forced drain takes precedence"
    : undefined;
}

/** Updates the deadline of a scheduled change from EC2. If the change has begun during its drain, the deadline stays. */
function rescheduled(intent: Intent, { scheduledAt }: Observation, context: Context): Intent {
  const { policies, progress, now } = context;
  if (intent.reason !== "health" || !scheduledAt) return intent;
  if (scheduledAt <= now && progress.planClass === "maintenance") return intent;
  return { ...intent, deadlineAt: changeDeadline(scheduledAt, intent.receivedAt, now, policies) };
}
