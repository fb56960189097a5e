import { ignorePortError } from "../../core/cluster/failed-calls.ts";
import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { isLive } from "../../core/cluster/services.ts";
import { HOOKS } from "../../core/contracts/names.ts";
import type { Withheld } from "../../core/contracts/stored/table.ts";
import { counted, listed } from "../../core/contracts/util/text.ts";
import { canWait, drains, type Plan } from "../../core/disruption/plan.ts";
import { finish, next, waitFor } from "../../core/engine/engine.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { completeHook } from "../../core/nodes/hooks.ts";
import { readAllocations, readCurrentNode } from "../../core/nodes/node.ts";
import { releaseSlot } from "../../core/nodes/slots.ts";
import { noteGone } from "../../core/nodes/state.ts";
import { awaitEnd } from "./evacuate.ts";
import { followInstance, IN_THE_POOL } from "./instance.ts";
import { conclude } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn } from "./state.ts";
import { reportLeftOver } from "./terminate.ts";

/**
 * The steps of an operation that Drover only observes. The usual steps would wait for the effects of actions that never happen.
 * @returns undefined if the usual steps apply: for work that was begun in the mode `act`, for a pool with a kept volume, and for a
 *   plan that disrupts nothing.
 */
export function observedSteps(pass: DrainPass): readonly DrainStep[] | undefined {
  const { plan, policies } = pass;
  if (!pass.isObserving || !isIn(pass, "pending") || policies.disruption.keptMounts)
    return undefined;
  if (plan.class === "forced") return [completeOwnHook, recordPlan, followInstance, finishWhenGone];
  if (plan.action === "ignore" || plan.action === "uncordon") return undefined;
  return [reportLeftOver, releaseSlot, recordPlan, awaitModeAct];
}

const UNCHANGED = "the mode is observe, so nothing was changed";

/** Lets the termination proceed as it would without Drover. A hook with another name may also serve the team's own tool. */
const completeOwnHook: DrainStep = {
  name: "complete the hook",
  async run(pass) {
    const hook = pass.openHooks.find(({ name }) => name === HOOKS.terminate);
    return hook ? completeHook(pass, hook, "actWhileObserving") : next;
  },
};

const DRAINED = "drained the node";
/** Other instances' hooks may be queued behind this pass. The sweep reports a Nomad that does not answer. */
const READ_SECONDS = 4;

const recordPlan: DrainStep = {
  name: "record the plan",
  async run(pass) {
    const { plan, ports } = pass;
    if (plan.startAfter || pass.hasWithheld(DRAINED) || hasEndedUnannounced(pass)) return next;
    if (!drains(plan)) {
      const text = `cordoned the node (${reasonsOf(plan)})`;
      pass.withhold("cordoned the node", { action: "cordon", text });
      return next;
    }
    const reading = limitedTo(READ_SECONDS, ports.clock, () => readLiveAllocations(pass));
    const live = await reading.catch(ignorePortError);
    pass.withhold(DRAINED, live === "no live node" ? undefined : describeDrain(plan, live));
    return next;
  },
};

/** Whether the machine stopped before Drover could have drained it. Auto Scaling still calls the hook of such an instance. */
function hasEndedUnannounced({ instanceEnds, record: { intents, after } }: DrainPass): boolean {
  const isStopping = intents.some(({ reason }) => reason === "state-change");
  return instanceEnds || isStopping || after?.outcome === "instance-gone";
}

async function readLiveAllocations(pass: DrainPass): Promise<Allocation[] | "no live node"> {
  const node = await readCurrentNode(pass);
  if (!node || isDownOrDisconnected(node)) return "no live node";
  return (await readAllocations(pass, node.id)).filter(isLive);
}

/** @param live undefined if Nomad could not be read. */
function describeDrain(plan: Plan, live: readonly Allocation[] | undefined): Withheld {
  const services = live?.filter(({ jobType }) => jobType === "service");
  const batch = live?.filter(({ jobType }) => jobType === "batch");
  const parts = [
    `${DRAINED} (${reasonsOf(plan)})${canWait(plan) ? " once its jobs and the disruption budget allowed it" : ""}`,
    services?.length && `moved ${describeAllocations(services)}`,
    batch?.length && `given ${describeAllocations(batch)} time to finish`,
    plan.action === "replace" && "replaced the instance",
    plan.action === "scale-in" && "terminated the instance",
  ];
  const text = parts.filter(Boolean).join(", ");
  return services
    ? { action: "drain", text, allocations: services.length }
    : { action: "drain", text: `${text}; its allocations could not be read` };
}

function describeAllocations(allocations: readonly Allocation[]): string {
  const jobs = [...new Set(allocations.map(jobName))].sort();
  return `${counted(allocations.length, "allocation")} (${listed(jobs)})`;
}

function reasonsOf({ intents }: Plan): string {
  const reasons = intents.map(({ reason, found }) => (reason === "health" && found) || reason);
  return [...new Set(reasons)].join(", ");
}

/** Leaves the clean-up to the sweep, which requests it once the mode is `act`. */
const finishWhenGone: DrainStep = {
  name: "wait for the termination",
  async run(pass) {
    const end = await awaitEnd(pass);
    if (end.kind !== "next") return end;
    noteGone(pass);
    return pass.lifecycle?.stage === "stopped"
      ? finish("warmed", IN_THE_POOL)
      : finish("instance-gone", `the instance is gone; ${UNCHANGED}`);
  },
};

const AWAITS_ACT = "awaits-mode-act";
const POLL_SECONDS = 30;

/**
 * Keeps a drain pending for its timeout, so that a short time in `observe` cancels nothing. EC2's scheduled events stay pending
 * until EC2 no longer lists them, since they are reported only once.
 */
const awaitModeAct: DrainStep = {
  name: "observe",
  async run(pass) {
    const { plan, policy } = pass;
    const expiring = plan.intents.filter(({ reason }) => reason !== "health");
    const isPending = drains(plan) && pass.secondsWaitedFor(AWAITS_ACT) < policy.timeoutSeconds;
    if (expiring.length > 0 && !isPending) return conclude(pass, "ignored", UNCHANGED, expiring);
    const why = "the mode is observe: Drover begins with this node once the mode is act";
    return waitFor(AWAITS_ACT, POLL_SECONDS, why);
  },
};
