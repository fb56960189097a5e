import { instanceIdsOf } from "../cluster/group-size.ts";
import { PERSIST_BEFORE_ACTING } from "../contracts/stored/table.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { isPartlyUpdated } from "../disruption/system-updates.ts";
import { again } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { planCordon } from "./cordon.ts";
import { idsOf, isPreparing } from "./follow.ts";
import { forecastOf } from "./forecast.ts";
import { findGroup, outdatedIn } from "./group.ts";
import { describeModeHold, runAhead, systemJobsOf } from "./guards.ts";
import { delayingOf } from "./new-instances.ts";
import { awaitJoins } from "./replacements.ts";
import { orError, type Roll, type RunResult } from "./roll.ts";
import { raiseSize, toDecrement } from "./surge.ts";
import type { GroupToRoll } from "./view.ts";
import { beginNodes } from "./waves.ts";

/**
 * When Replace Nodes drains an outdated node, its services could land on other outdated nodes, and move again in the next roll.
 * So the run adds extra instances and cordons as a roll does. Unlike a roll, it replaces its nodes even if those instances fail.
 */

/**
 * Decides in the run's first pass whether it takes the steps of a roll. If so, it sets `known` in the record, which
 * selects those steps from then on.
 */
export function planReplacing(roll: Roll): RunResult | undefined {
  const { record, nodes } = roll;
  const isFirstPass = !record.waiting && !record.continued && !record.stopped;
  if (!isFirstPass || nodes.some(({ group }) => group !== roll.groupName)) return undefined;
  const group = orError(() => (isWorthRolling(roll) ? findGroup(roll) : undefined));
  if (!group || group instanceof PortError) return undefined;
  roll.update({ known: instanceIdsOf(group.members) });
  return again(1, PERSIST_BEFORE_ACTING);
}

function isWorthRolling(roll: Roll): boolean {
  const group = findGroup(roll);
  if (!group || outdatedIn(group).length < 2 || describeModeHold(roll)) return false;
  return (
    countSurgeNeeded(roll, group) > 0 &&
    !runAhead(roll) &&
    !systemJobsOf(roll).some(isPartlyUpdated)
  );
}

/** How many of the named nodes are outdated, and have services that can move. */
function countSurgeNeeded(roll: Roll, group: GroupToRoll): number {
  const named = instanceIdsOf(outdatedIn(group)).filter(
    (id) => roll.node(id) && !roll.isRaftPeer(id),
  );
  return named.filter((id) => forecastOf(roll, id) === "moves").length;
}

/** Adds an instance for each node, waits for them to join, cordons the outdated nodes, and asks for all drains. */
export function beginNamedNodes(roll: Roll): RunResult | undefined {
  const group = findGroup(roll);
  if (!isPreparing(roll.record)) return undefined;
  if (group && !describeModeHold(roll)) {
    const isRaised = roll.surge.count > 0;
    const wait =
      (isRaised ? undefined : raiseSize(roll, countSurgeNeeded(roll, group))) ??
      awaitNewNodes(roll);
    if (wait) return wait;
    const current = group.members.some(({ instanceId }) => !group.outdated.has(instanceId));
    if (current && delayingOf(roll).length === 0) planCordon(roll, outdatedIn(group));
  }
  const open = idsOf(roll.nodes.filter(({ isOver }) => !isOver));
  return beginNodes(roll, open, toDecrement(roll, open, 0));
}

/** Waits for the new instances until the join timeout. After that, the named nodes are drained without them. */
export function awaitNewNodes(roll: Roll): RunResult | undefined {
  const isInTime = delayingOf(roll).some(
    ({ since }) => secondsBetween(since, roll.now) < roll.policies.join.timeoutSeconds,
  );
  return isInTime ? awaitJoins(roll) : undefined;
}
