import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import { again, next } from "../../core/engine/engine.ts";
import { cordonNode } from "../../core/nodes/cordons.ts";
import { hasJoinCordon, hasOwnName, ownNodes } from "../../core/nodes/node.ts";
import { type Pass, type StepResult, WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";

/** Keeps the node of an instance that has failed the checks ineligible, and notes which cordon is join-client's own. */
export async function cordon(pass: Pass): Promise<StepResult> {
  const [node] = (await ownNodes(pass)).filter((each) => hasOwnName(pass, each));
  pass.node = node;
  if (!node) return next;
  if (!node.eligible) {
    claimCordon(pass, node);
    return next;
  }
  // An instance in service that has proved nothing may have joined long ago, and its node has allocations.
  const { nomadReadyAt, intercepted, verdict } = pass.joining;
  if (isLate(pass) && !nomadReadyAt && !intercepted) return next;
  if (pass.mode === "act" && !verdict?.abandon && !isClaimOpen(pass)) {
    pass.progress({ joinCordon: {} });
    return again(1, WRITTEN_DOWN_FIRST);
  }
  await cordonNode(pass, node.id);
  return next;
}

/** Whether the node is ineligible only because it has not passed the checks, and nobody has decided about it since. */
export function isOwnCordon(pass: Pass, node: NomadNode): boolean {
  return node.isAsRegistered || hasJoinCordon(pass, node) || isClaimOpen(pass);
}

/** Notes the cordon of an ineligible node, if it is join-client's own. @returns whether it is. */
export function claimCordon(pass: Pass, node: NomadNode): boolean {
  if (!isOwnCordon(pass, node)) return false;
  pass.progress({ joinCordon: { since: node.eligibilitySince } });
  return true;
}

/** The first cordon that Nomad shows is join-client's if it has just asked for one, or if the instance is launching. */
function isClaimOpen(pass: Pass): boolean {
  const { joinCordon } = pass.record.progress;
  return joinCordon ? !joinCordon.since : !isLate(pass);
}

/** Whether the instance is in service without having passed a launch hook's checks, and joins now. */
export function isLate({ record, lifecycle }: Pass): boolean {
  const isAsked = record.intents.some(({ reason }) => reason === "late-join");
  return isAsked && lifecycle?.stage === "in-service";
}
