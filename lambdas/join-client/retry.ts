import { mayHaveUnknownNode } from "../../core/cluster/read-roster.ts";
import { isRunning } from "../../core/cluster/services.ts";
import { isHybrid } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { obstacleInGroup } from "../../core/disruption/obstacles.ts";
import { again } from "../../core/engine/engine.ts";
import { ownsCordon } from "../../core/nodes/cordons.ts";
import { readLocalDataLoss } from "../../core/nodes/local-data.ts";
import { findInstanceNodes, isLate } from "../../core/nodes/node.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { isRaftPeer } from "../../core/nodes/raft-peers.ts";
import { forgetLifecycle } from "../../core/nodes/state.ts";
import type { JoinPass, JoinVerdict } from "./state.ts";
import { noteVerdict } from "./state.ts";

/** The polling interval for an instance that went into service without joining. */
export const WATCH_PAUSE_SECONDS = 30;
export const WATCHING =
  "the instance is in service, and becomes eligible once it passes the join checks";

/**
 * Replaces an instance that went into service without joining: at once if its group has a new launch template or its image is
 * not the cause, and otherwise when the circuit breaker allows a retry or has closed.
 * @returns undefined if join-client may not replace the instance.
 */
export async function retryLaunch(
  pass: JoinPass,
  verdict: JoinVerdict,
): Promise<StepResult | undefined> {
  const { ports } = pass;
  const { group } = pass.record;
  if (!group || !(await isDisposable(pass))) return undefined;
  const wait = (detail: string): StepResult => again(WATCH_PAUSE_SECONDS, WATCHING, detail);
  const obstacle =
    pass.mode === "act" ? (await obstacleInGroup(pass))?.why : `the mode is ${pass.mode}`;
  if (obstacle) return wait(`the instance is not replaced while ${obstacle}`);
  const { instanceId } = pass;
  const isOutdated = (await ports.templates.outdated(group)).has(instanceId);
  const whyAtOnce = isOutdated
    ? "its group has a new launch template"
    : pass.joining.hasOtherCause && "its image is not the cause of its failure";
  const dueAt = whyAtOnce
    ? undefined
    : await ports.trials.ask("launch", group, instanceId, verdict.at);
  if (dueAt) return wait(`the breaker tries a replacement at ${formatTime(dueAt)}`);
  const why = whyAtOnce || "the breaker allows a retry";
  const done = await pass.act(`told Auto Scaling to replace the instance: ${why}`, () =>
    ports.autoScaling.terminate(instanceId, { decrement: false }),
  );
  forgetLifecycle(pass);
  if (done !== "done") return wait("Auto Scaling has not terminated the instance");
  noteVerdict(pass, { ...verdict, abandon: true });
  ports.metrics.count(METRICS.joinAbandoned);
  return again(2, "Auto Scaling is terminating the instance");
}

/** Whether the policy allows a replacement, no job depends on the instance, and no operator has protected or cordoned it. */
async function isDisposable(pass: JoinPass): Promise<boolean> {
  const { ports, policies } = pass;
  const { nodeId, group } = pass.record;
  if (!policies.heal.enabled || !policies.heal.replace || isHybrid(nodeId)) return false;
  const { members = [] } = (group && (await ports.autoScaling.group(group))) || {};
  if (members.some((each) => each.instanceId === nodeId && each.protectedFromScaleIn)) return false;
  if (await isRaftPeer(pass)) return false;
  const nodes = await findInstanceNodes(pass);
  // If Drover did not see the launch, the instance may have joined long ago, so heal-node restarts its agents first.
  const hasSeenLaunch = !isLate(pass) || pass.joining.hasOutlastedHook === true;
  if (nodes.length === 0) return hasSeenLaunch && !(await mayHaveUnknownNode(pass));
  for (const node of nodes) {
    if (node.eligible || !ownsCordon(pass, node)) return false;
    const allocations = await ports.nomad.allocations(node.id);
    const jobs = allocations.filter(({ jobId }) => jobId !== pass.joining.smokeRun);
    if (jobs.some((each) => !each.jobType.startsWith("sys") && isRunning(each))) return false;
  }
  return (await readLocalDataLoss(pass)).kind === "none";
}
