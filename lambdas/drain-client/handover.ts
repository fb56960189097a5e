import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import { again, next } from "../../core/engine/engine.ts";
import { type Outage, outage } from "../../core/health/outage.ts";
import { hasGivenUpVolumes, isHostDown, isInOwnHandover } from "../../core/nodes/handover.ts";
import { completeHooks } from "../../core/nodes/hooks.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { awaitSnapshot } from "./final-snapshot.ts";
import { followReturns } from "./kept-volumes.ts";
import { type DrainPass, type DrainStep, noteKeptGroups } from "./state.ts";

/**
 * Decides about a down node that may still write to its kept volumes. Only the end of its instance proves the opposite, so
 * waiting for its tasks would only prolong the downtime.
 * @returns `end` if the drain may go on to the termination, or the outage that forbids that; undefined if the rules of an
 *   ordinary node apply.
 */
export async function judgeDownHost(
  pass: DrainPass,
  node: NomadNode,
): Promise<"end" | Outage | undefined> {
  const { ports, instanceId, plan, record, policies } = pass;
  if (!policies.disruption.keptMounts?.length || !isDownOrDisconnected(node)) return undefined;
  if (await hasGivenUpVolumes(ports, instanceId, statusOf(record))) return undefined;
  if (plan.class === "forced") return "end";
  const isVoluntary = plan.class === "voluntary";
  const found = await outage(pass);
  // A host that an outage has cut off may still serve.
  if (found) return isVoluntary ? found : undefined;
  if (isVoluntary && !record.progress.standby?.isReady) return undefined;
  return (await isHostDown(ports, instanceId, [node])) ? "end" : undefined;
}

const POLL_SECONDS = 5;

/**
 * Outside the mode `act`, lets an instance end that Drover has terminated, and notes when its jobs return. join-client admits
 * the replacement meanwhile. The clean-up waits for the mode `act`.
 */
export const finishHandover: DrainStep = {
  name: "finish the handover",
  isForKeptVolumes: true,
  async run(pass) {
    const { mode, ports, record } = pass;
    if (mode === "act" || pass.isDryRun || !(await isInOwnHandover(ports, record))) return next;
    if (pass.openHooks.length > 0) {
      pass.overrideMode();
      for (const step of [awaitSnapshot, completeHooks]) {
        const result = await step.run(pass);
        if (result.kind !== "next") return result;
      }
    } else if (pass.hookCompleted)
      noteKeptGroups(pass, await followReturns(pass, record.progress.keptGroups ?? []));
    const why = `the mode is ${mode}, but Drover had terminated the instance: it only finishes the handover of the kept volume`;
    return again(POLL_SECONDS, why);
  },
};
