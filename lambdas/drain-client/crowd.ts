import { next } from "../engine/engine.ts";
import { isOwnIdea } from "../nodes/intents.ts";
import type { Step } from "../nodes/pass.ts";
import { markIneligible, rememberNode } from "./drain.ts";

/**
 * When many instances have to leave at once, work must stop going to all of them as soon as possible. Nomad's list is
 * enough to identify a node with the name and address of its instance, which saves a call for each. All others take
 * the usual steps.
 */
export const cordonCrowd: Step = {
  name: "make a crowd ineligible",
  isOptional: true,
  async run(pass) {
    const { record, config, ports, instanceId } = pass;
    // Only in the first pass: a failure here must not use up the time of the others.
    const isFirst = !record.waiting && !record.progress.ineligibleAt;
    const isForced = !isOwnIdea(pass) && !pass.instanceEnds && !pass.hookCompleted;
    if (!pass.isCrowded || !isFirst || !isForced || config.nodeNames !== "instance-id") return next;
    const address = (await ports.compute.instance(instanceId))?.privateIpAddress;
    const node = address && (await ports.nomad.findEligible(instanceId, address));
    if (!node) return next;
    rememberNode(pass, { ...node, name: instanceId, status: "ready" });
    return markIneligible(pass, node.id);
  },
};
