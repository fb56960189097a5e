import type { ModeOf } from "../../core/cluster/ports/index.ts";
import type { SystemAllocation } from "../../core/cluster/ports/system-jobs.ts";
import { jobKey } from "../../core/cluster/services.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { holdOnDisruption, systemJobsIn } from "../../core/disruption/system-updates.ts";
import type { SweepPorts } from "./ports.ts";
import { inService, isReady, type PlacedNode, type Survey } from "./survey.ts";
import { rotatingSlice, type TryCall } from "./sweeper.ts";

/** The backoff doubles with each failed allocation that Nomad has not garbage-collected yet. */
const BACKOFF_SECONDS = 15;
const MAX_BACKOFF_SECONDS = 900;

/**
 * Makes Nomad replace failed allocations of system jobs. Nomad does that only at the job's next evaluation, so a Traefik that
 * starts just before its node reaches Consul would stay down until some node joins.
 */
export async function rescheduleSystemJobs(
  survey: Survey,
  { nomad, control, clock, log }: SweepPorts,
  tryCall: TryCall,
): Promise<void> {
  if (!survey.members || !survey.nodes) return;
  await tryCall("Nomad's system jobs", async () => {
    const due = pastBackoff(await nomad.systemAllocations("failed"), clock.now());
    if (due.length === 0) return;
    const byNode = Map.groupBy(due, ({ nodeId }) => nodeId);
    const nodes = nodesWithHealing(survey, await control.modes()).filter(({ id }) =>
      byNode.has(id),
    );
    // One node per sweep is enough: evaluating it reconciles its system jobs on all of their nodes.
    const [node] = rotatingSlice(nodes, 1, clock.now());
    if (!node) return;
    const details = { nodeId: node.instanceId, jobs: byNode.get(node.id)?.map(jobKey) };
    const pool = policiesOf(survey.config, inService(survey, node.instanceId)?.group).join.nodePool;
    const hold = holdOnDisruption(systemJobsIn(pool, await nomad.systemJobs()), clock.now());
    if (hold) return log.warn(`a failed system job is not rescheduled: ${hold.why}`, details);
    await nomad.evaluate(node.id);
    log.info("Nomad was asked to reschedule a failed system job", details);
  });
}

function pastBackoff(failed: readonly SystemAllocation[], now: Date): SystemAllocation[] {
  const series = Map.groupBy(failed, (each) => `${each.nodeId} ${each.namespace} ${each.name}`);
  return [...series.values()].flatMap((failures) => {
    const backoff = Math.min(BACKOFF_SECONDS * 2 ** (failures.length - 1), MAX_BACKOFF_SECONDS);
    return failures.filter(
      ({ isReplaced, changedAt }) => !isReplaced && secondsBetween(changedAt, now) >= backoff,
    );
  });
}

/** The ready, eligible nodes of the groups that have healing enabled and are in mode `act`. */
function nodesWithHealing(survey: Survey, modeOf: ModeOf): PlacedNode[] {
  return [...(survey.nodes?.values() ?? [])].flat().filter((node) => {
    const group = inService(survey, node.instanceId)?.group;
    if (!group || !isReady(node) || !node.eligible) return false;
    return modeOf(group) === "act" && policiesOf(survey.config, group).heal.enabled;
  });
}
