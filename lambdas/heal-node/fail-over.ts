import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { isLive } from "../../core/cluster/services.ts";
import { again, next } from "../../core/engine/engine.ts";
import { readAllocations, readDataAtRisk } from "../../core/nodes/node.ts";
import type { HealStep } from "./state.ts";
import { noteFailOver } from "./state.ts";

/**
 * Purges the node of a dead machine that Nomad still shows as ready, since a new leader waits five minutes for a heartbeat.
 * Stopping the allocations would not help: a replacement waits until the dead client reports that the old allocation has
 * ended. If the machine returns, its agent re-registers.
 */
export const failOver: HealStep = {
  name: "fail over",
  isOptional: true,
  async run(pass) {
    const { node, policies } = pass;
    const { nomad } = pass.ports;
    if (node?.status !== "ready" || !pass.verdict.isDead || !policies.heal.enabled) return next;
    // A purge would forget an operator's cordon.
    if (!node.eligible) return next;
    // Only data in use rules out the purge. A purge does not touch other data on the machine.
    const { kind, items } = await readDataAtRisk(pass);
    if (kind === "unreadable" || items.some(({ state }) => state === "in-use")) return next;
    if ((await readAllocations(pass, node.id)).some(waitsForItsNode)) return next;
    const text = `purged Nomad node ${node.name} (${node.id}), so that its allocations are replaced now`;
    const repair = pass.asRepair(
      "purged the dead node, so that its allocations are replaced sooner",
    );
    const purged = await pass.act(text, () => nomad.purge(node.id), repair);
    if (purged !== "done") return next;
    noteFailOver(pass, node);
    return again(1, "Nomad is replacing the purged node's allocations");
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
