import { type Lifecycle, lifecycleOf } from "../contracts/lifecycle.ts";
import { type FlowName, isJoinFlow, isServerFlow, METRICS } from "../contracts/names.ts";
import { addSeconds, secondsBetween } from "../contracts/util/time.ts";
import { again, next } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { hasNewerIntent, isAtHook } from "./node.ts";
import { type Pass, retrySeconds, type Step, type StepResult } from "./pass.ts";
import type { HookIntent } from "./record.ts";
import { forgetLifecycle, noteHookEnd } from "./state.ts";

// The steps that complete a lifecycle hook, send its heartbeats, and keep within its global timeout.

/** Completes every hook that holds the instance for Drover. */
export const completeHooks: Step = {
  name: "complete the hook",
  async run(pass) {
    for (const hook of pass.openHooks) {
      if (!pass.openHooks.includes(hook)) continue;
      const result = await completeHook(pass, hook);
      if (result.kind !== "next") return result;
    }
    return next;
  },
};

/** @param how the method of the pass that makes the call. */
export async function completeHook(
  pass: Pass,
  hook: HookIntent,
  how: "act" | "actWhileObserving" = "act",
): Promise<StepResult> {
  if (pass.instanceGone) return markHookEnded(pass, hook, "gone");
  const { instanceId } = pass;
  const { group, name, token } = hook;
  const action = { group, hook: name, token, instanceId };
  const verdict = pass.record.progress.join?.verdict;
  // If there is no verdict, as in observe mode, a join that has timed out is abandoned.
  const hasJoinFailed = verdict ? verdict.abandon : pass.record.progress.gaveUp !== undefined;
  const isAbandoned = isJoinFlow(pass.record.flow) && hasJoinFailed;
  const result = isAbandoned ? "ABANDON" : "CONTINUE";
  const done = await pass[how](`completed hook ${name} with ${result}`, () =>
    pass.ports.autoScaling.complete(action, result),
  );
  if (done === "held back") return next;
  if (done === "done") {
    // An instance has at most one lifecycle action for each hook, however many events have named the hook.
    for (const each of pass.openHooks.filter((other) => other.name === name))
      pass.hook(each, { over: { at: pass.now, by: "drover" } });
    pass.ports.metrics.count(METRICS.hookCompleted);
    return next;
  }
  return checkRefusal(pass, hook);
}

// Auto Scaling returns "No active Lifecycle Action" both after the action has ended and just before it becomes active. The
// instance's lifecycle state distinguishes the two cases.
async function checkRefusal(pass: Pass, hook: HookIntent): Promise<StepResult> {
  const member = await pass.ports.autoScaling.instance(pass.instanceId);
  const lifecycle = lifecycleOf(member?.lifecycleState);
  const state = lifecycle.name;
  if (isAtHook(pass, lifecycle, "before")) {
    return again(2, `hook ${hook.name} can't be completed yet: the instance is ${state}`);
  }
  if (isAtHook(pass, lifecycle, "waiting") && noteRefusal(pass, hook) < REFUSED_SECONDS) {
    // The token may be forged, or belong to an earlier lifecycle action. The next pass decides again, and uses the instance id.
    pass.hook(hook, { token: undefined });
    forgetLifecycle(pass);
    const why = `hook ${hook.name} can't be completed yet although the instance is ${state}`;
    return again(retrySeconds(pass), why);
  }
  return markHookEnded(pass, hook, state);
}

/**
 * For how long Auto Scaling may report no active lifecycle action although the instance is waiting. After this time, Drover
 * assumes that another hook holds the instance.
 */
const REFUSED_SECONDS = 60;

/** @returns for how many seconds Auto Scaling has refused calls about the hook. */
function noteRefusal(pass: Pass, hook: HookIntent): number {
  const { refusedSince = pass.now } = hook;
  pass.hook(hook, { refusedSince });
  return secondsBetween(refusedSince, pass.now);
}

function markHookEnded(pass: Pass, hook: HookIntent, state: string): StepResult {
  pass.hook(hook, { over: { at: pass.now, by: "somebody-else" } });
  pass.saw(`hook ${hook.name} has already timed out or been completed: the instance is ${state}`);
  if (pass.mode === "act") pass.ports.metrics.count(METRICS.hookLost);
  return next;
}

/** The heartbeat period if the hook's timeout can't be read. It suits any timeout of 90 s or more, which most hooks have. */
const UNKNOWN_PERIOD_SECONDS = 30;

/** Sends each hook a heartbeat after a third of its timeout, so that two heartbeats may be lost. */
export const heartbeatHooks: Step = {
  name: "heartbeat the hook",
  async run(pass) {
    if (pass.instanceGone || !needsHeartbeats(pass)) return next;
    const state = pass.lifecycle ?? lastState(pass);
    if (state && !isAtHook(pass, state, "waiting")) return next;
    let seconds = Number.POSITIVE_INFINITY;
    for (const hook of pass.openHooks) {
      const period = await heartbeatSeconds(pass, hook);
      if (period === undefined) continue;
      const latest = hook.heartbeatAt ?? hook.since;
      if (secondsBetween(latest, pass.now) >= period) await heartbeat(pass, hook);
      seconds = Math.min(seconds, period);
    }
    return Number.isFinite(seconds) ? again(seconds, "the hook needs its next heartbeat") : next;
  },
};

// The cached state, for a pass in which Auto Scaling has not responded. A state from before the event, or from just before the
// instance began to wait, is ignored, so the heartbeat is sent. An unnecessary heartbeat is harmless.
function lastState(pass: Pass): Lifecycle | undefined {
  const { lifecycle } = pass.record.progress;
  if (!lifecycle || hasNewerIntent(pass, lifecycle.at)) return undefined;
  const state = lifecycleOf(lifecycle.state);
  return isAtHook(pass, state, "before") ? undefined : state;
}

// The hook of a paused or abandoned drain may time out, since the instance was going to terminate anyway. A launch hook
// must not time out: Auto Scaling would replace the instance, which nobody has decided.
function needsHeartbeats({ mode, record }: Pass): boolean {
  return mustHookStayAlive(record.flow) || (mode !== "pause" && !record.progress.gaveUp);
}

function mustHookStayAlive(flow: FlowName): boolean {
  return isJoinFlow(flow) || isServerFlow(flow);
}

/** An outage of Drover begins with nearly the whole timeout of a launch hook left. */
const MAX_LAUNCH_PERIOD_SECONDS = 100;

// At most a third of the hook's timeout; undefined if the hook no longer exists.
async function heartbeatSeconds(
  pass: Pass,
  { group, name }: HookIntent,
): Promise<number | undefined> {
  try {
    const known = await pass.ports.autoScaling.hooks(group);
    const hook = known.find((each) => each.name === name);
    const most = hook?.transition === "launching" ? MAX_LAUNCH_PERIOD_SECONDS : Infinity;
    return hook && Math.min(hook.heartbeatTimeoutSeconds / 3, most);
  } catch (error) {
    if (error instanceof PortError) return UNKNOWN_PERIOD_SECONDS;
    throw error;
  }
}

async function heartbeat(pass: Pass, hook: HookIntent): Promise<void> {
  const { instanceId } = pass;
  const { group, name } = hook;
  // Sent without the token, which may be wrong. A heartbeat is safe for any lifecycle action at the hook.
  const send = () => pass.ports.autoScaling.heartbeat({ group, hook: name, instanceId });
  // An operation that Drover has begun must not time out while an operator pauses it or switches to observe mode. Neither
  // must a launch, or Auto Scaling would replace instances in a loop.
  const isWaiting = mustHookStayAlive(pass.record.flow) || pass.hasBegun;
  const bypassesMode = pass.mode === "pause" || (pass.mode === "observe" && isWaiting);
  const done = await (bypassesMode ? send() : pass.act(`sent a heartbeat to hook ${name}`, send));
  if (done === "done") pass.hook(hook, { heartbeatAt: pass.now, refusedSince: undefined });
  if (done !== "no-active-action" || !pass.lifecycle) return;
  if (noteRefusal(pass, hook) < REFUSED_SECONDS) return;
  // Another hook holds the instance. Drover's hook has timed out, or somebody else has completed it.
  pass.hook(hook, { over: { at: pass.now, by: "somebody-else" } });
  pass.saw(`hook ${name} has timed out, or somebody else has completed it`);
  pass.ports.metrics.count(METRICS.hookLost);
}

/** Margin between Drover's deadline and the hook's global timeout, which heartbeats can't extend. */
const MARGIN_SECONDS = 15;

/** Moves the deadline to before the global timeout of each open hook. */
export const capDeadlineAtHookTimeout: Step = {
  name: "keep within the hook's cap",
  isOptional: true,
  async run(pass) {
    for (const hook of pass.openHooks) {
      const known = await pass.ports.autoScaling.hooks(hook.group);
      const cap = known.find(({ name }) => name === hook.name)?.globalTimeoutSeconds;
      if (cap === undefined) continue;
      // If the hook would have timed out before the record was created, the event belongs to an earlier lifecycle action.
      const isOld = addSeconds(hook.since, cap) <= pass.record.createdAt;
      const since = isOld ? pass.record.createdAt : hook.since;
      const latest = addSeconds(since, cap - MARGIN_SECONDS);
      noteHookEnd(pass, latest);
      pass.setDeadline(pass.record.deadlineAt);
    }
    return next;
  },
};
