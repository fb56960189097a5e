import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { isLive } from "../../core/cluster/services.ts";
import { again, next } from "../../core/engine/engine.ts";
import { admitNode, dropClaim, ownsCordon } from "../../core/nodes/cordons.ts";
import { readLocalDataLoss } from "../../core/nodes/local-data.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { PERSIST_BEFORE_ACTING } from "../../core/nodes/pass.ts";
import { isNeededForDiskCopy } from "../../core/nodes/purge.ts";
import type { HealPass, HealStep } from "./state.ts";
import { forgetPurge, planPurge } from "./state.ts";

/**
 * Purges the node of a dead machine that Nomad still shows as ready, since a new leader waits five minutes for a heartbeat.
 * Stopping the allocations would not help: a replacement waits until the dead client reports that the old allocation has
 * ended. If the machine returns, its client registers again, at the latest after the restart for `nomad-purged`.
 * Between the plan and the purge, the step `cordon` cordons the node.
 */
export const failOver: HealStep = {
  name: "fail over",
  isOptional: true,
  async run(pass) {
    const { node, policies } = pass;
    const { nomad } = pass.ports;
    // The cordon has ended with the node.
    if (pass.healing.purgedNodeId && pass.signs?.nomad === "missing") dropClaim(pass);
    if (node?.status !== "ready" || !pass.verdict.isDead || !policies.heal.enabled) return next;
    const isPlanned = awaitsPurge(pass);
    // A purge would forget any cordon but the one that prepares it.
    if (!node.eligible && !(isPlanned && ownsCordon(pass, node))) return next;
    // Only data in use rules out the purge. A purge does not touch other data on the machine.
    const { kind, items } = await readLocalDataLoss(pass);
    if (kind === "unreadable" || items.some(({ state }) => state === "in-use")) return next;
    if ((await readAllocations(pass, node.id)).some(waitsForItsNode)) return next;
    if (await isNeededForDiskCopy(pass, node.id)) return next;
    if (pass.mode === "act" && !isPlanned) {
      planPurge(pass, node);
      // A claim whose cordon an operator has lifted would rule out another.
      dropClaim(pass);
      return again(0, PERSIST_BEFORE_ACTING);
    }
    const text = `purged Nomad node ${node.name} (${node.id}), so that its allocations are replaced now`;
    const repair = pass.asRepair(
      "purged the dead node, so that its allocations are replaced sooner",
    );
    const purged = await pass.act(text, () => nomad.purge(node.id), repair);
    return purged === "done" ? again(1, "Nomad is replacing the purged node's allocations") : next;
  },
};

/** Whether the node's purge is planned, and its machine is still dead. */
export function awaitsPurge({ node, healing, verdict }: HealPass): boolean {
  return node?.status === "ready" && healing.purgedNodeId === node.id && verdict.isDead;
}

/**
 * Ends a fail-over when the client is back. With `default_ineligible`, a client that has restarted
 * registers as ineligible, although Drover purges no node that somebody else has cordoned.
 */
export const failBack: HealStep = {
  name: "fail back",
  async run(pass) {
    const { node, healing, signs } = pass;
    if (!healing.purgedNodeId || !node) return next;
    // A client that has lost its data registers under another id, and has to pass a join.
    const awaitsAdmission =
      node.id === healing.purgedNodeId && node.isAsRegistered && !node.eligible;
    if (awaitsAdmission) {
      const done = await admitNode(pass, node.id, "made the purged node eligible again");
      if (done === "done") return again(1, "Nomad does not show the node as eligible yet");
    }
    // A stale read still shows the purged node, but then neither of its agents answers.
    if (signs?.disk !== "none" || signs.consul === "alive") forgetPurge(pass);
    return next;
  },
};

/**
 * Whether the allocation rules out a purge. A purge ignores `disconnect`, and a replacement must not start beside a
 * volume's writer.
 */
function waitsForItsNode(allocation: Allocation): boolean {
  const { hasDisconnect, volumes } = allocation.outline;
  if (!isLive(allocation) || allocation.jobType === "system") return false;
  return hasDisconnect || volumes.some(({ isExclusive }) => isExclusive);
}
