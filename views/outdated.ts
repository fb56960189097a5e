import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import { listGroups } from "../core/clients/aws/auto-scaling.ts";
import { findOutdated } from "../core/clients/aws/outdated.ts";
import { readScalingGroup } from "../core/clients/aws/scaling-group.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { withDataAdviceOnce } from "../core/contracts/data-advice.ts";
import { isInService } from "../core/contracts/lifecycle.ts";
import type { RunItem } from "../core/contracts/stored/run-item.ts";
import { counted, listed } from "../core/contracts/util/text.ts";
import { openClient } from "./sources/aws.ts";

/** A group's in-service instances that differ from what the group would launch now. */
export interface OutdatedNodes {
  readonly group: string;
  readonly ids: readonly string[];
}

export function readOutdated({ groups }: Config): Promise<OutdatedNodes[]> {
  return readOutdatedOf(groups.filter(({ site }) => !site).map(({ name }) => name));
}

export async function readOutdatedOf(names: readonly string[]): Promise<OutdatedNodes[]> {
  const ec2 = openClient(EC2Client);
  const found = (await listGroups(openClient(AutoScalingClient), names)).map(async (group) => {
    const outdated = await findOutdated(ec2, group);
    const { name, members } = readScalingGroup(group);
    const serving = members.filter(isInService).map(({ instanceId }) => instanceId);
    return { group: name, ids: serving.filter((id) => outdated.has(id)) };
  });
  return Promise.all(found);
}

/** A line for each reason why outdated nodes of the group remain, according to its latest roll. */
export function outdatedLines({ group, ids }: OutdatedNodes, runs: readonly RunItem[]): string[] {
  const [roll] = runs
    .filter(
      ({ runbook, asked }) => runbook === "Roll Group" && asked?.group === group && !asked.dryRun,
    )
    .sort((a, b) => Number(!b.finished) - Number(!a.finished) || +b.askedAt - +a.askedAt);
  const byReason = Map.groupBy(ids, (id) => describeWhyNotRolled(id, roll));
  return [...byReason].map(([why, { length }]) => `${counted(length, "node")} of ${group}: ${why}`);
}

function describeWhyNotRolled(id: string, roll: RunItem | undefined): string {
  const isTried = roll && (!roll.finished || roll.stayed?.some((each) => each === id));
  if (!isTried) return "not rolled since the launch template changed";
  const { blockers = [] } = roll.nodes?.find(({ nodeId }) => nodeId === id) ?? {};
  if (blockers.length > 0)
    return withDataAdviceOnce(
      listed(
        blockers.map(({ why }) => why),
        "; ",
      ),
    );
  return roll.finished
    ? `not replaced by roll ${roll.id}: ${roll.finished.why}`
    : "a roll is in progress";
}
