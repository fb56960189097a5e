import { type AllocationStatus, presumedState } from "../../cluster/picture.ts";
import { isUnready } from "../../cluster/replicas.ts";
import { isLive } from "../../cluster/services.ts";

/**
 * What was seen of the newest replica that is not healthy, in brackets. Allocations of a replaced version do not count. Empty if
 * nothing was seen.
 */
export function describeUnhealthy(unhealthy: readonly AllocationStatus[], version: number): string {
  const sign = unhealthy
    .filter((each) => each.version === version || each.desiredStatus === "run")
    .sort((a, b) => b.createdAt.getTime() - a.createdAt.getTime())
    .map(signOf)
    .find(Boolean);
  return sign ? ` (${sign})` : "";
}

function signOf(allocation: AllocationStatus): string | undefined {
  const { clientStatus, checks, cause, isPending, taskPhase } = allocation;
  if (clientStatus === "unknown") return "its node is disconnected, and it may still run";
  if (!isLive(allocation)) return cause;
  if (checks?.kind === "failing" && checks.isUnlisted) return "Consul does not list its node";
  if (isUnready(checks)) return "its readiness checks fail";
  // Nomad's message about an unhealthy start blames the task, even if that runs and only a check fails.
  const hasRunSteadily = !isPending && allocation.exits.length === 0;
  if (checks?.kind === "failing" && (hasRunSteadily || !cause)) return "its health checks fail";
  if (cause) return cause;
  const isFailing = presumedState(allocation) === "failing";
  if (taskPhase === "waiting" || (isPending && isFailing)) return "its main task is not running";
  return isFailing ? "Nomad marked it unhealthy at its start" : undefined;
}
