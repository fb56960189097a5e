import { instanceIdsOf } from "../cluster/group-size.ts";
import { entryOf } from "../contracts/config/group-names.ts";
import { nodesOf } from "../contracts/config/groups.ts";
import { isLaunching, isTerminating } from "../contracts/lifecycle.ts";
import { counted } from "../contracts/util/text.ts";
import { again, finish } from "../engine/engine.ts";
import { choose } from "./choose.ts";
import { planCordon } from "./cordon.ts";
import { awaitNodes } from "./follow.ts";
import { findGroup, groupOf, outdatedIn } from "./group.ts";
import { awaitSystemUpdates, refuseOrStop } from "./guards.ts";
import { describeSkipped, pendingMembers } from "./pending.ts";
import type { Roll, RunResult } from "./roll.ts";
import { beginNodes } from "./waves.ts";
import { inProgress, MAX_CHECKED } from "./window.ts";

/* The steps in which Empty Group differs from a roll. */

const POLL_SECONDS = 10;

/** Checked in each pass, since a deployment can restore the group's minimum size or its `capacity` setting. */
export function refuseEmptying(roll: Roll): RunResult | undefined {
  const group = findGroup(roll);
  if (!group) return finish("refused", `Auto Scaling has no group ${roll.groupName}`);
  const why = whyNotEmptiable(roll, group.minSize);
  return why ? refuseOrStop(roll, why) : undefined;
}

function whyNotEmptiable(
  { config, nodes, asked, groupName }: Roll,
  minSize: number,
): string | undefined {
  const configured = entryOf(config, groupName);
  const harmed = nodes.find(({ hasHarmed }) => hasHarmed);
  if (harmed) return `${harmed.nodeId} ${harmed.state}`;
  if (!configured) return `${groupName} is not a group of clients in the configuration`;
  if (asked.dryRun) return undefined;
  if (minSize > 0) return `the group has a minimum size of ${minSize}: set it to 0`;
  return (
    configured.capacity &&
    "the group would grow again: remove its capacity section from the configuration"
  );
}

/**
 * Drains as many nodes as the disruption budget allows, and terminates each with a decrement of the desired capacity.
 */
export function beginEmptying(roll: Roll): RunResult | undefined {
  const { asked, policies, record } = roll;
  const left = pendingMembers(roll);
  const width = asked.dryRun ? MAX_CHECKED : nodesOf(policies.budget.pool, record.total ?? 0);
  const free = Math.min(left.length, width - inProgress(roll).length);
  if (free <= 0) return undefined;
  const wait = awaitSystemUpdates(roll);
  if (wait || planCordon(roll, outdatedIn(groupOf(roll))) === "not yet") return wait;
  const chosen = instanceIdsOf(choose(roll, left, free));
  return beginNodes(roll, chosen, chosen);
}

export function concludeEmptying(roll: Roll): RunResult {
  const busy = awaitNodes(roll);
  if (busy) return { ...busy, afterSeconds: Math.min(busy.afterSeconds, POLL_SECONDS) };
  const { members, desiredCapacity } = groupOf(roll);
  if (members.some((member) => isTerminating(member) || isLaunching(member)))
    return again(POLL_SECONDS, "Auto Scaling is launching or terminating instances");
  const ended = roll.nodes.filter(({ hasFailed }) => !hasFailed);
  const removed = `${counted(ended.length, "instance")} terminated`;
  if (members.length === 0 && desiredCapacity === 0)
    return finish("done", `${removed}, and the group is empty`);
  const left =
    describeSkipped(roll) ||
    `a desired capacity of ${desiredCapacity} without instances: set it to 0`;
  return finish("incomplete", `${removed}; left: ${left}`);
}
