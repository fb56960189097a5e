import { jobName } from "../../core/cluster/job-names.ts";
import { isSchedulable } from "../../core/cluster/picture.ts";
import type { TaskGroup } from "../../core/cluster/ports/workloads.ts";
import { isSameGroup } from "../../core/cluster/services.ts";
import { isHybrid } from "../../core/contracts/ids.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { forecastMove } from "../../core/disruption/forecast.ts";
import { type Crowded, groupsByNode, recentMoves, steadyServices } from "./crowded.ts";
import type { NodeGroup } from "./node-group.ts";
import type { ScalePass } from "./pass.ts";
import { recentRestarts } from "./shrink.ts";
import { sitesIn, staysInAws } from "./sites.ts";
import type { Survey } from "./survey.ts";

/** Finds the services with a replica on the nodes of these groups, in pools that a site shares. */
export function findReturning(nodeGroups: readonly NodeGroup[], survey: Survey): Crowded[] {
  const groups = groupsByNode(nodeGroups);
  return steadyServices(survey).flatMap((all) => {
    const replicaInAws = all.find(({ node }) => groups.has(node));
    const nodeGroup = replicaInAws && groups.get(replicaInAws.node);
    if (!nodeGroup) return [];
    return sitesIn(replicaInAws.node.nodePool, survey.sites).map((site) => ({
      ...replicaInAws,
      nodeGroup,
      site,
      count: all.length,
      where: "in AWS",
      targets: [...site.nodes.values()].filter(isSchedulable),
    }));
  });
}

/**
 * Whether a replica may return to its site. A single replica returns only by a restart that shrinking would allow. If it would
 * move by a surge instead, it waits for shrinking.
 */
export function mayReturn(crowded: Crowded, group: TaskGroup, survey: Survey): boolean {
  const { allocation, node, nodeGroup, site } = crowded;
  if (!site || staysInAws(group, node, site, survey)) return false;
  if (group.count > 1) return true;
  const { disruption, capacity } = nodeGroup.config;
  return (
    forecastMove(group, 1, disruption).how === "restart" &&
    capacity?.restarts !== "never" &&
    !recentRestarts(survey).some((each) => isSameGroup(each, allocation))
  );
}

/**
 * How long passes run frequently after a replica has returned to its site. Most replicas are healthy within this time.
 */
const FOLLOW_SECONDS = 120;

/** Whether a replica has just returned, so that the next one may follow soon. */
export function isReturning({ record, now }: ScalePass): boolean {
  const last = record.rebalancing?.moved.at(-1);
  return last?.returned !== undefined && secondsBetween(last.at, now) < FOLLOW_SECONDS;
}

/**
 * How long a returned replica is watched. Longer than Nomad needs to fail and reschedule a replica that does not start.
 */
const RETURN_WATCH_SECONDS = 900;

/** Marks the moves whose replica was soon back in AWS. That service then stays in AWS for a day, so that it does not flap. */
export function markFailedReturns(pass: ScalePass, survey: Survey): Survey {
  const { rebalancing } = pass.record;
  if (!rebalancing?.moved.some(({ returned }) => returned)) return survey;
  const inAws = survey.nodes
    .filter(({ name }) => !isHybrid(name))
    .flatMap(({ nodePool, allocations }) =>
      allocations.map((allocation) => ({ nodePool, allocation })),
    )
    .filter(({ allocation }) => !allocation.isStopping);
  const moved = recentMoves(survey).map((move) => {
    const isWatched = !move.isBack && secondsBetween(move.at, survey.now) <= RETURN_WATCH_SECONDS;
    const back = inAws.find(
      ({ allocation }) =>
        isWatched && allocation.name === move.returned && isSameGroup(allocation, move),
    );
    // If the site has been unstable since the move, as in a network partition, the service is not to blame and is not
    // marked.
    const sites = back ? sitesIn(back.nodePool, survey.sites) : [];
    if (!back || sites.some(({ memory }) => memory.since > move.at)) return move;
    pass.saw(
      `${move.returned} is in AWS again after its move to a site, so Drover leaves ${jobName(move)} in AWS for a day`,
    );
    return { ...move, isBack: true };
  });
  pass.record = { ...pass.record, rebalancing: { ...rebalancing, moved } };
  return { ...survey, before: pass.record };
}
