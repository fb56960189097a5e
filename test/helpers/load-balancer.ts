import type { ModelCluster } from "../../local/cluster.ts";

/** A team's ingress. After SIGTERM it finishes its open requests. */
export const INGRESS = {
  ...{ id: "ingress", type: "system", staticPort: 80, memoryMb: 100, check: true },
  ...{ stopTakesSeconds: 10, killTimeoutSeconds: 20 },
} as const;

/**
 * Gives a group a target group, whose targets need the job `INGRESS`.
 * @returns a count that is kept up to date: the seconds for which a target that had answered has lacked the job, from its
 * registration to the end of its deregistration.
 */
export function attachLoadBalancer(
  { aws, nomad, machines }: ModelCluster,
  group: string,
  { delaySeconds = 60, healthCheckType = "EC2" } = {},
) {
  const answers = (id: string): boolean => {
    const { nodeId } = machines.find(id)?.nomad ?? {};
    return nomad.runningOn(nodeId).some((each) => each.job.id === INGRESS.id && nomad.serves(each));
  };
  aws.autoScaling.attachTargetGroup(group, {
    deregistrationDelaySeconds: delaySeconds,
    passesCheck: healthCheckType === "ELB" ? answers : undefined,
  });
  const found = { secondsWithoutIngress: 0, answers };
  const { members } = aws.autoScaling.group(group);
  const trusted = new Set<string>();
  const count = () => {
    for (const { instanceId: id, target } of members.values()) {
      if (!target) continue;
      if (answers(id)) trusted.add(id);
      else if (trusted.has(id)) found.secondsWithoutIngress += COUNT_SECONDS;
    }
    aws.clock.in(COUNT_SECONDS, count);
  };
  count();
  return found;
}

const COUNT_SECONDS = 2;
