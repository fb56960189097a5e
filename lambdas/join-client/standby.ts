import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import { allowsStandby } from "../../core/contracts/config/volumes.ts";
import { isHeldForDrain, isLaunching, isTerminating } from "../../core/contracts/lifecycle.ts";
import { again, next } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { type NodeStatus, statusOf } from "../../core/nodes/status.ts";
import { consulAlive, waitOrGiveUp } from "./checks.ts";
import { introduceAsStandby } from "./introduce.ts";
import type { JoinPass, JoinStep } from "./state.ts";

/**
 * Withholds Nomad's introduction token from an instance of a pool with a kept volume, while another instance of the pool may
 * run its jobs. EC2's attachment is no lock in a restore, where the two have different volumes under one name.
 */
export const awaitPredecessor: JoinStep = {
  name: "stand by",
  async run(pass) {
    const { ports, joining, joinPolicy } = pass;
    if (!mayStandBy(pass) || !pass.group || pass.isInService) return next;
    const group = await ports.autoScaling.group(pass.group, "fresh");
    const self = group?.members.find(({ instanceId }) => instanceId === pass.nodeId);
    if (!group || !self) return waitOrGiveUp(pass, "Auto Scaling does not list the instance yet");
    for (const member of group.members.filter((each) => each !== self)) {
      const predecessor = await asPredecessor(pass, self, member);
      if (predecessor) return standBy(pass, predecessor, allowsStandby(group));
    }
    if (joining.standby) pass.allow(joinPolicy.timeoutSeconds);
    return next;
  },
};

/** drain-client abandons the launch of a standby that it no longer needs. Such a hook was not lost. */
export const noteDropped: JoinStep = {
  name: awaitPredecessor.name,
  async run(pass) {
    if (!pass.instanceEnds || !mayStandBy(pass)) return next;
    for (const hook of pass.openHooks)
      pass.hook(hook, { over: { at: pass.now, by: "somebody-else" } });
    return next;
  },
};

function mayStandBy({ policies, joining }: JoinPass): boolean {
  return policies.disruption.keptMounts !== undefined && !joining.introduced;
}

interface Predecessor extends GroupMember {
  readonly status: NodeStatus | undefined;
}

/** @returns undefined if the member runs no job now, and will not run one later. */
async function asPredecessor(
  { ports, record: own }: JoinPass,
  self: GroupMember,
  member: GroupMember,
): Promise<Predecessor | undefined> {
  if (isTerminating(member) && !isHeldForDrain(member)) return undefined;
  const record = await ports.nodes.get(member.instanceId).catch(ifUnreadable(undefined));
  const predecessor = { ...member, status: record && statusOf(record) };
  if (isLaunching(member))
    return record && record.createdAt < own.createdAt ? predecessor : undefined;
  // Auto Scaling terminates an instance in a zone that its group has left, but can take hours if that zone is down.
  const isLeaving =
    isTerminating(member) || member.zone !== self.zone || predecessor.status?.isFailedJoin;
  if (!isLeaving) return predecessor;
  const nodes = await ports.nomad.findNodes(member.instanceId, []);
  return nodes.every(isDownOrDisconnected) ? undefined : predecessor;
}

/** While the jobs are down. */
const HANDOVER_POLL_SECONDS = 1;

/** @param canPrepare false for a launch template of 0.7.0, whose machines accept only one introduction. */
async function standBy(
  pass: JoinPass,
  predecessor: Predecessor,
  canPrepare: boolean,
): Promise<StepResult> {
  const { instanceId, status } = predecessor;
  if (canPrepare) {
    await introduceAsStandby(pass, status?.standbyImages ?? pass.joining.standby?.images ?? []);
    if (!(await pass.ports.introductions?.report(pass.nodeId)))
      return waitOrGiveUp(pass, "the instance has not reported the end of its installation");
    const inConsul = pass.joining.consulAliveAt ? next : await consulAlive.run(pass);
    if (inConsul.kind !== "next" || pass.record.progress.gaveUp) return inConsul;
  }
  const why = `waiting for ${instanceId} to give up the kept volume`;
  // Only the wait for a drain extends the timeout. Nothing would end the wait of an instance that was added by hand.
  if (status?.standbyImages || isTerminating(predecessor))
    pass.allow(pass.joinPolicy.timeoutSeconds);
  const isNear = status?.isInDrain && status.isEmpty && !pass.pastDeadline;
  return isNear ? again(HANDOVER_POLL_SECONDS, why) : waitOrGiveUp(pass, why);
}
