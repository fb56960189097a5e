import { isRunning, isStoppedLast } from "../../core/cluster/services.ts";
import { isFallback } from "../../core/contracts/stored/node-item.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import type { Obstacle } from "../../core/disruption/obstacles.ts";
import { next, waitFor } from "../../core/engine/engine.ts";
import { hasUnacceptedHarm } from "../../core/nodes/harm.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { cancel } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn } from "./state.ts";
import { restoreCounts } from "./surge.ts";

// A drain's part in the trial of a roll. core/rolls/trial.ts has the roll's part.

const POLL_SECONDS = 15;

/** Keeps the drained instance until the trial has passed, and returns the node to service if it does not. */
export const awaitTrial: DrainStep = {
  name: "wait for the trial",
  async run(pass) {
    const stage = isIn(pass, "evacuated") && (await pass.readTrialStage());
    if (!stage || !(isFallback(pass.record) || (await mayBeFallback(pass)))) return next;
    if (stage === "abandoned")
      return cancel(
        pass,
        "released",
        "the roll no longer replaces the node, so the instance stays",
      );
    const why = "the node is drained, and stays as a fallback for the roll's trial";
    return (await restoreCounts(pass)) ?? waitFor(CODES.fallback, POLL_SECONDS, why);
  },
};

/** A drain that waits for capacity would begin as soon as the new node has joined, before its probe. A suspicion holds it too. */
export async function checkProbe(pass: DrainPass): Promise<Obstacle | undefined> {
  const why = "the roll's new nodes have to be healthy before allocations move";
  return (await pass.readTrialStage()) === "probing" ? { why } : undefined;
}

/** No service could return to a broken node, and the replacement of a hung allocation starts only when its node is gone. */
async function mayBeFallback(pass: DrainPass): Promise<boolean> {
  const { node, record } = pass;
  const { wasCordonedByHealing, failingTasks, harm } = statusOf(record);
  if (node?.status !== "ready" || wasCordonedByHealing || failingTasks) return false;
  // The roll learns of harm when the drain ends, and stops.
  if (hasUnacceptedHarm({ harm })) return false;
  const allocations = await readAllocations(pass, node.id);
  return allocations.every((each) => !isRunning(each) || isStoppedLast(each));
}
