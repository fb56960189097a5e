import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { isLive } from "../../core/cluster/services.ts";
import { KEEP_SYSTEM_JOBS_META_KEY } from "../../core/contracts/names.ts";
import { canWait, hasForcedReason } from "../../core/disruption/plan.ts";
import type { DrainPass } from "./state.ts";

// Auto Scaling deregisters an instance from its load balancer only when the termination begins, and starts the terminate hook
// after the deregistration delay. An ingress that is a system job has to serve until then. So do those on the fallbacks of a roll,
// since a trial may keep many nodes for long.

/**
 * Whether a drain that begins now leaves the system jobs running. A drain that keeps its instance stops them, unless Auto
 * Scaling would replace the instance for failing the load balancer's check.
 * @param allocations the node's, if known. Behind a load balancer they decide nothing: a stale read
 * may lack an ingress that has just been placed, and Nomad may place one until the drain begins.
 */
export async function mustKeepSystemJobs(
  pass: DrainPass,
  allocations?: readonly Allocation[],
): Promise<boolean> {
  const { plan, policy, policies, ports, group, record } = pass;
  if (!group || hasForcedReason(record)) return false;
  if (policy.ignoreSystemJobs || policies.disruption.keptMounts) return false;
  const hasSystemJobs =
    allocations?.some((each) => each.jobType === "system" && isLive(each)) ?? true;
  if (hasSystemJobs && plan.class === "voluntary" && (await pass.readTrialStage())) return true;
  const keepsInstance = plan.action === "drain" && plan.class !== "forced";
  const isTarget = async (age?: "fresh"): Promise<boolean> => {
    const reading = ports.autoScaling.group(group, age);
    const found = await (canWait(plan) ? reading : orUnread(pass, reading));
    // A drain with a deadline from AWS can't wait for the answer. Without a load balancer, the system jobs only stop later.
    if (!found) return true;
    const { loadBalancer } = found;
    return keepsInstance ? loadBalancer?.replacesFailingTargets === true : Boolean(loadBalancer);
  };
  // The cached group may be older than its load balancer.
  return (await isTarget()) || (hasSystemJobs && isTarget("fresh"));
}

/** Whether the node's latest drain leaves its system jobs running. */
export function keepsSystemJobs(node: NomadNode | undefined): boolean {
  return node?.lastDrain?.meta[KEEP_SYSTEM_JOBS_META_KEY] !== undefined;
}

/** Whether a terminate hook or a warning from EC2 has followed such a drain, so that the node has to be drained again. */
export function mustStopSystemJobs({ record, instanceEnds }: DrainPass, node: NomadNode): boolean {
  return keepsSystemJobs(node) && hasForcedReason(record) && !instanceEnds;
}
