import { counted } from "../../core/contracts/util/text.ts";
import { isLastMoment, isRepair } from "../../core/disruption/plan.ts";
import { next, waitFor } from "../../core/engine/engine.ts";
import { leaveCordonToOperator } from "../../core/nodes/cordons.ts";
import { DRAINED_BY_OTHERS, isDrainedByOthers } from "../../core/nodes/others.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { IS_RAFT_PEER, isRaftPeer } from "../../core/nodes/raft-peers.ts";
import { cancel } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn } from "./state.ts";

/** Decides before any drain whether Drover may end the instance by choice. A drain before EC2's scheduled event always goes on. */
export const permitTermination: DrainStep = {
  name: "check whether the instance may end",
  needsNomad: true,
  async run(pass) {
    const { action, intents } = pass.plan;
    const chosen = intents.filter(({ reason }) => reason !== "health");
    const isPlanned = (action === "replace" || action === "scale-in") && chosen.length > 0;
    if (!isPlanned || pass.record.progress.admittedAt || !isIn(pass, "pending", "cordoned"))
      return next;
    if (await isRaftPeer(pass)) {
      // A run reports its nodes itself.
      const outcome = chosen.every(({ reason }) => reason === "asked") ? "cancelled" : "reported";
      return cancel(pass, outcome, `the instance ${IS_RAFT_PEER}`, chosen);
    }
    if (chosen.some(isRepair) && (await isDrainedByOthers(pass, pass.node))) {
      leaveCordonToOperator(pass);
      return cancel(pass, "cancelled", DRAINED_BY_OTHERS, chosen.filter(isRepair));
    }
    return awaitRuleBreaker(pass);
  },
};

const RULE_BREAKER = "rule-breaker";
const POLL_SECONDS = 60;

/** Limits the replacements that `runbooks.on` requests in a group, since a rule may fire for each new instance, too. */
async function awaitRuleBreaker(pass: DrainPass): Promise<StepResult> {
  const { plan, ports, policies, group, nodeId, record } = pass;
  const request = plan.intents.find(({ rule }) => rule);
  if (!request || !group || plan.class !== "voluntary" || pass.mode !== "act") return next;
  const { replacements: most, windowSeconds } = policies.heal.breaker;
  if ((await ports.breaker.ask("rule", group, nodeId, { most, windowSeconds })) !== "open")
    return next;
  const why = `the rule ${request.rule} of runbooks.on asks for another replacement in ${group}, where rules may replace ${counted(most, "instance")} within ${windowSeconds / 60} min. If it fires for new instances too, correct the rule or the image`;
  if (isLastMoment(request, pass)) return cancel(pass, "held-off", why);
  // notify sends one message for the findings with the same text.
  if (record.waiting?.code !== RULE_BREAKER)
    await ports.outcomes.report({ finding: "rule-breaker-open", group, why, at: pass.now });
  return waitFor(RULE_BREAKER, POLL_SECONDS, why);
}
