import type { GroupMember } from "../cluster/ports/aws.ts";
import { isInService } from "../contracts/lifecycle.ts";
import { IS_RAFT_PEER } from "../nodes/raft-peers.ts";
import { groupOf, outdatedIn } from "./group.ts";
import { byReason, describe } from "./outcome.ts";
import type { Roll } from "./roll.ts";
import { isTriedAgain } from "./window.ts";

/** The outdated members that wait for their turn. */
export function pendingMembers(roll: Roll): GroupMember[] {
  return outdatedIn(groupOf(roll)).filter((member) => !skipReason(member, roll));
}

function skipReason(member: GroupMember, roll: Roll): string | undefined {
  const { instanceId, lifecycleState, protectedFromScaleIn } = member;
  const tried = roll.node(instanceId);
  if (tried && !isTriedAgain(tried, roll)) return describe(tried) ?? "is still in the group";
  if (roll.isRaftPeer(instanceId)) return IS_RAFT_PEER;
  const isDrovers = (): boolean =>
    roll.isServers && roll.read("protectedServers").includes(instanceId);
  if (protectedFromScaleIn && !isDrovers()) return "is protected from scale-in";
  return isInService(member) ? undefined : `is ${lifecycleState}`;
}

/** The outdated members that the run has left, with their reasons. Empty if there are none. */
export function describeSkipped(roll: Roll): string {
  return byReason(
    outdatedIn(groupOf(roll)).map((each) => [each.instanceId, skipReason(each, roll)]),
  );
}
