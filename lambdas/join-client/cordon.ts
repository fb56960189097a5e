import { again, next } from "../../core/engine/engine.ts";
import {
  claimCordon,
  claimOf,
  confirmClaim,
  cordonNode,
  ownsCordon,
} from "../../core/nodes/cordons.ts";
import { findInstanceNodes, hasExpectedNodeName, isLate } from "../../core/nodes/node.ts";
import { PERSIST_BEFORE_ACTING, type StepResult } from "../../core/nodes/pass.ts";
import type { JoinPass } from "./state.ts";

/**
 * Cordons the node of an instance that has failed the checks, and records that the cordon is Drover's and not an operator's.
 */
export async function cordon(pass: JoinPass): Promise<StepResult> {
  const [node] = (await findInstanceNodes(pass)).filter((each) => hasExpectedNodeName(pass, each));
  pass.node = node;
  if (!node) return next;
  if (!node.eligible) {
    if (ownsCordon(pass, node)) confirmClaim(pass, node);
    return next;
  }
  // An in-service instance that has passed no check may have joined long ago and run allocations, so its node is not cordoned.
  const { nomadReadyAt, intercepted, verdict } = pass.joining;
  if (isLate(pass) && !nomadReadyAt && !intercepted) return next;
  if (pass.mode === "act" && !verdict?.abandon && claimOf(pass) !== "open") {
    claimCordon(pass);
    return again(1, PERSIST_BEFORE_ACTING);
  }
  await cordonNode(pass, node.id);
  return next;
}
