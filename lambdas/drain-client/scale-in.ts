import { CAPACITY_VALID_SECONDS, type UnneededNode } from "../contracts/capacity.ts";
import { secondsBetween } from "../contracts/time.ts";
import { again, finish, next } from "../engine/engine.ts";
import { KEEP_META_KEY } from "../engine/ports/workloads.ts";
import { jobName } from "../nodes/harm.ts";
import { isOwnIdea, wanted } from "../nodes/intents.ts";
import { isServing } from "../nodes/obstacles.ts";
import type { Pass, Step } from "../nodes/pass.ts";
import { isRunning } from "./drain.ts";
import { cancel, keepIntents } from "./is-leaving.ts";

/** Whether scale-pools has asked to remove the node, and nothing ends its instance yet. */
export function isScaleIn(pass: Pass): boolean {
  const isAsked = pass.record.intents.some(({ scaleIn }) => scaleIn);
  const isEnding = pass.instanceEnds || /^(Warmed:)?Terminat/.test(pass.lifecycleState ?? "");
  return isAsked && isOwnIdea(pass) && !isEnding;
}

/** Gives the node work again unless scale-pools still finds it unneeded. Any other reason to drain it counts instead. */
export const checkUnneeded: Step = {
  name: "check that it is unneeded",
  async run(pass) {
    if (pass.record.progress.replacedAt) return next;
    const others = wanted(pass).filter(({ scaleIn }) => !scaleIn);
    if (others.length > 0) {
      pass.saw("the group does not shrink by this node: there is another reason to work on it");
      keepIntents(pass, others);
      return next;
    }
    if (await readUnneeded(pass)) return next;
    return cancel(pass, "cancelled", "scale-pools no longer asks to remove the node");
  },
};

async function readUnneeded({ ports, instanceId, now }: Pass): Promise<UnneededNode | undefined> {
  const { checkedAt, unneeded = [] } = (await ports.capacity?.get("capacity")) ?? {};
  if (!checkedAt || secondsBetween(checkedAt, now) > CAPACITY_VALID_SECONDS) return undefined;
  return unneeded.find((each) => each.instanceId === instanceId && each.askedAt);
}

/** Nomad may have placed work on the node until it became ineligible. */
export const keepForNewWork: Step = {
  name: "look for new work",
  async run(pass) {
    const { node, ports, record } = pass;
    if (record.progress.drain) return next;
    if (!node) return cancel(pass, "cancelled", "the instance has no Nomad node");
    const { isEmpty = true } = (await readUnneeded(pass)) ?? {};
    for (const allocation of (await ports.nomad.allocations(node.id)).filter(isRunning)) {
      if (allocation.jobType === "system") continue;
      const name = jobName(allocation);
      if (isEmpty || allocation.jobType !== "service") {
        return cancel(pass, "cancelled", `job ${name} has come to the node`);
      }
      const job = await ports.nomad.job(allocation);
      if (job?.groups.some((each) => each.name === allocation.group && each.keepsNode)) {
        return cancel(pass, "cancelled", `job ${name} has ${KEEP_META_KEY} in its meta`);
      }
    }
    return next;
  },
};

/** How long Auto Scaling may take to show that it terminates an instance. A second request could lower the size twice. */
const TERMINATION_SECONDS = 120;

/** Ends the instance of an empty node, and lowers the size of its group so that it gets no successor. */
export const removeInstance: Step = {
  name: "remove the instance",
  async run(pass) {
    const { ports, record, instanceId } = pass;
    const { gaveUp, replacedAt } = record.progress;
    if (gaveUp) {
      const why = `the instance stays, since tasks may still run on it: ${gaveUp.why}`;
      return cancel(pass, "gave-up", why);
    }
    // The next pass reads the state of the instance again.
    pass.progress({ lifecycle: undefined });
    const why = "Auto Scaling has to terminate the instance";
    if (replacedAt) {
      if (secondsBetween(replacedAt, pass.now) < TERMINATION_SECONDS) return again(2, why);
      return cancel(pass, "held-off", "Auto Scaling has not terminated the instance");
    }
    const group = record.group && (await ports.autoScaling.group(record.group, "fresh"));
    const member = group?.members.find((each) => each.instanceId === instanceId);
    if (!group || !member || !isServing(member)) return again(2, why);
    if (member.protectedFromScaleIn) {
      return cancel(pass, "cancelled", "the instance is protected from scale-in");
    }
    if (group.desiredCapacity <= group.minSize) {
      return cancel(pass, "cancelled", `group ${group.name} has its minimum size`);
    }
    const done = await pass.act(
      "told Auto Scaling to terminate the instance without a successor",
      () => ports.autoScaling.terminate(instanceId, { decrement: true }),
    );
    if (done === "held back") return finish("drained", "nothing was changed");
    if (done) pass.progress({ replacedAt: pass.now });
    return again(2, why);
  },
};
