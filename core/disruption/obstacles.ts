import type { ScalingGroup } from "../cluster/ports/aws.ts";
import type { Subject } from "../cluster/subject.ts";
import { isInService, suspendedForReplacement } from "../contracts/lifecycle.ts";
import { outage, serverOutage } from "../health/outage.ts";

/**
 * What blocks a voluntary replacement of this node: an outage, or the state of its group. Checked before each action, because
 * both can change.
 * @param isBreakerRetry the breaker has let the node through, although too much of its pool is unhealthy.
 * @returns undefined if nothing blocks the replacement.
 */
export async function obstacleTo(
  subject: Subject,
  isBreakerRetry: boolean,
): Promise<Obstacle | undefined> {
  return (await (isBreakerRetry ? serverOutage : outage)(subject)) ?? obstacleInGroup(subject);
}

/** What in the node's group blocks its replacement. */
export async function obstacleInGroup(subject: Subject): Promise<Obstacle | undefined> {
  const { ports } = subject;
  const group = subject.group && (await ports.autoScaling.group(subject.group));
  if (!group) return { why: "Auto Scaling does not know the node's group" };
  const suspended = suspendedForReplacement(group);
  if (suspended.length > 0) {
    return {
      why: `group ${group.name} has suspended Auto Scaling processes: ${suspended.join(", ")}`,
    };
  }
  if (await ports.autoScaling.isRefreshing(group.name)) {
    return { why: `an instance refresh of group ${group.name} is in progress` };
  }
  return obstacleAmongMembers(subject, group);
}

// All the instances that the group must have, except this one, have to be in service.
function obstacleAmongMembers({ nodeId }: Subject, group: ScalingGroup): Obstacle | undefined {
  const { members, minSize, name } = group;
  const member = members.find(({ instanceId }) => instanceId === nodeId);
  if (member?.protectedFromScaleIn) return { why: "the instance is protected from scale-in" };
  const serving = members.filter(
    (each) => each.instanceId !== nodeId && isInService(each) && each.healthy,
  );
  if (serving.length >= minSize - 1) return undefined;
  return {
    why: `group ${name} would have fewer instances in service than its minimum size`,
    detail: `${serving.length} others are in service, and its minimum is ${minSize}`,
  };
}

/** What blocks a voluntary replacement. */
export interface Obstacle {
  readonly why: string;
  /** Details that change from pass to pass. */
  readonly detail?: string;
  /** The machine-readable code of the resulting wait. Set if other parts of Drover have to recognize this obstacle. */
  readonly code?: string;
  /** The network or the servers are the cause, not this node. */
  readonly isOutage?: true;
}
