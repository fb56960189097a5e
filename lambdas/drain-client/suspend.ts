import { DRAIN_META_KEY } from "../contracts/names.ts";
import { again, next } from "../engine/engine.ts";
import { isByChoice, isOnlyTo } from "../nodes/intents.ts";
import { type Pass, type Step, WRITTEN_DOWN_FIRST } from "../nodes/pass.ts";
import { deadlineOf } from "../nodes/record.ts";

/**
 * Stops Drover's voluntary drain during a pause, or when the node is now only to be cordoned. The node stays ineligible.
 * After the pause the drain begins anew, with all checks and its full time.
 */
export const suspendDrain: Step = {
  name: "suspend the drain",
  async run(pass) {
    const { drain, emptyAt, ineligibleAt } = pass.record.progress;
    const isUnwanted = pass.isPaused() || isOnlyTo("cordon", pass);
    if (!isUnwanted || !isByChoice(pass) || !ineligibleAt || emptyAt || drain?.by === "operator")
      return next;
    forgetDrain(pass);
    // With a drain in the record, a cancelled one would count as an operator's decision.
    if (drain) return again(1, WRITTEN_DOWN_FIRST);
    await cancelOwnDrain(pass);
    return next;
  },
};

/** Cancels the drains that this work has started, and leaves the nodes ineligible. */
export async function cancelOwnDrain(pass: Pass): Promise<void> {
  const { nomad } = pass.ports;
  const { nomadNodeId, progress, drainId } = pass.record;
  for (const id of nomadNodeId ? [nomadNodeId, ...(progress.otherNodes ?? [])] : []) {
    const node = await nomad.node(id);
    if (!node?.drain || node.lastDrain?.meta[DRAIN_META_KEY] !== drainId) continue;
    await pass.undo("cancelled the drain; the node stays ineligible", () => nomad.cancelDrain(id));
  }
}

/** Makes the next drain of this work begin from the start. */
export function forgetDrain(pass: Pass): void {
  pass.progress({
    drain: undefined,
    checkedAt: undefined,
    emptyAt: undefined,
    arrivedAt: undefined,
    gaveUp: undefined,
  });
  pass.record = { ...pass.record, deadlineAt: deadlineOf(pass.record.intents) };
}
