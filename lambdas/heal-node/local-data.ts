import { orUnread } from "../../core/cluster/failed-calls.ts";
import { acceptsDataLoss, acceptsDowntime } from "../../core/cluster/job-names.ts";
import {
  type BlockingGroup,
  dataWarning,
  downNodeWarning,
  warningText,
} from "../../core/data/advice.ts";
import { finish, next } from "../../core/engine/engine.ts";
import { outage } from "../../core/health/outage.ts";
import { blockDownNode } from "../../core/nodes/blockers.ts";
import { readBlockersOfDownNode, readMovedData } from "../../core/nodes/local-data.ts";
import { reportBlock } from "./blocked.ts";
import { findings } from "./diagnose.ts";
import { describeReboot, isAboutToReboot, isAlreadyBlockedByData, rebootOnce } from "./reboot.ts";
import { releaseSlotWhileBlocked, waitForObstacle } from "./replace.ts";
import { forgetBlockedByData, type HealPass, type HealStep, noteBlockedByData } from "./state.ts";
import { isBreakerClosed } from "./trial.ts";

/**
 * Keeps a down node whose local data nobody has given up, after a reboot if that may help. The report waits for no slot, and uses
 * up no replacement of the breaker.
 */
export const checkLocalData: HealStep = {
  name: "check the data",
  async run(pass) {
    const blocking = await readBlockersOfDownNode(pass);
    if (blocking.length === 0) {
      forgetBlockedByData(pass);
      return next;
    }
    // A request waits until healing has ended.
    const isGivenUp = (data: BlockingGroup): boolean =>
      (data.localData.length > 0 ? acceptsDataLoss : acceptsDowntime)(
        pass.record.later ?? [],
        data,
      );
    if (pass.isReplacedOnRequest && blocking.every(isGivenUp))
      return finish("to-be-replaced", `${findings(pass)}; a request has given its data up`);
    if (!isAlreadyBlockedByData(pass) && (await isPartOfOutage(pass))) return next;
    const rebooting = await rebootOnce(pass);
    if (rebooting) {
      // A service that runs without its data needs the owner, whether or not the host returns.
      if (blocking.some(({ state }) => state === "moved") && !isAboutToReboot(pass))
        await reportBlock(pass, downNodeWarning(pass.nodeId, blocking), describeReboot(pass));
      return (await releaseSlotWhileBlocked(pass)) ?? rebooting;
    }
    const obstacle = blockDownNode(pass, blocking);
    await reportBlock(pass, obstacle.why, describeReboot(pass));
    if (pass.mode === "act") noteBlockedByData(pass);
    return (await releaseSlotWhileBlocked(pass)) ?? waitForObstacle(pass, obstacle);
  },
};

/** Wraps a step so that a node's all-clear names the data that its services have left behind. */
export function namingMovedData(step: HealStep): HealStep {
  return {
    ...step,
    async run(pass) {
      const result = await step.run(pass);
      if (result.kind !== "finish" || result.outcome !== "recovered") return result;
      const moved = await orUnread(pass, readMovedData(pass));
      const warning = moved && dataWarning(pass.nodeId, moved, pass.policies.disruption);
      return warning ? { ...result, why: `${result.why}. ${warningText(warning)}` } : result;
    },
  };
}

/** In an outage the breaker keeps the node. Without the node in its count, the breaker could close for the other cut-off nodes. */
async function isPartOfOutage(pass: HealPass): Promise<boolean> {
  return (await outage(pass)) !== undefined && !(await isBreakerClosed(pass));
}
