import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import { again, next } from "../../core/engine/engine.ts";
import { cordonNode, uncordon } from "../../core/nodes/cordons.ts";
import { bestNode } from "../../core/nodes/node.ts";
import { outage } from "../../core/nodes/obstacles.ts";
import { type Pass, type Step, WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";
import { locationIn, readRoster } from "../../core/nodes/roster.ts";
import { verdictIn } from "./diagnose.ts";

/**
 * Cordons a node that Nomad takes for healthy although its tasks fail. Nomad then places them elsewhere, or the pool grows
 * for them. A node that an operator makes eligible again stays so.
 */
export const cordon: Step = {
  name: "cordon",
  async run(pass) {
    const { node, healing, policies, record } = pass;
    if (!node || !policies.heal.enabled) return next;
    if (!node.eligible) {
      const isClaimOpen = record.progress.cordoned && !healing.cordon?.since;
      if (isClaimOpen) pass.heal({ cordon: { since: node.eligibilitySince } });
      return next;
    }
    if (healing.cordon?.since) return next;
    if (!verdictIn(pass).cordons || !(await mayCordon(pass, node))) {
      // An open claim would take an operator's later cordon for Drover's.
      if (record.progress.cordoned) pass.progress({ cordoned: undefined });
      return next;
    }
    if (pass.mode === "act" && !record.progress.cordoned) {
      pass.progress({ cordoned: true });
      return again(0, WRITTEN_DOWN_FIRST);
    }
    const done = await cordonNode(
      pass,
      node.id,
      "cordoned the node, so that no more tasks fail on it",
    );
    return done === "done" ? again(1, "Nomad has to show the cordon") : next;
  },
};

/** For so long the list of nodes may lack a cordon that another pass is setting. */
const UNLISTED_SECONDS = 30;

/** If tasks seem to fail on most nodes, the nodes are not the cause, and the pool needs their capacity. */
async function mayCordon(pass: Pass, { nodePool }: NomadNode): Promise<boolean> {
  const [obstacle, whole] = await Promise.all([outage(pass), readRoster(pass, nodePool, false)]);
  const { nodes, isPassing } = locationIn(whole, nodePool, pass).roster;
  const staying = nodes.filter((each) => !isPassing(each));
  const most = Math.ceil(staying.length / 2) - staying.filter(({ eligible }) => !eligible).length;
  const { group, nodeId } = pass.record;
  if (obstacle || !group || most <= 0) return false;
  if (pass.mode !== "act") return true;
  const limit = { most, windowSeconds: UNLISTED_SECONDS };
  return (await pass.ports.breaker.ask("cordon", group, nodeId, limit)) !== "open";
}

/** Has a step lift healing's cordon before it ends the work. Only the drain that replaces the node takes the cordon over. */
export function liftingCordon(step: Step): Step {
  return {
    ...step,
    async run(pass) {
      const result = await step.run(pass);
      if (result.kind !== "finish" || result.outcome === "to-be-replaced") return result;
      if (pass.record.progress.cordoned && !pass.instanceEnds) {
        const node = await bestNode(pass);
        if (node && hasOwnCordon(pass, node)) await uncordon(pass, node, "choice");
      }
      pass.progress({ cordoned: undefined });
      // An eligible node gets new tasks, which show whether it works.
      pass.heal({ tasks: undefined, cordon: undefined });
      return result;
    },
  };
}

function hasOwnCordon(
  { healing }: Pass,
  { eligible, drain, eligibilitySince }: NomadNode,
): boolean {
  const since = healing.cordon?.since ?? eligibilitySince;
  return !eligible && !drain && since.getTime() === eligibilitySince.getTime();
}
