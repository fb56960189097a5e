import { jobName } from "../../core/cluster/job-names.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { keptData } from "../../core/disruption/local-data.ts";
import { readHeldData } from "../../core/nodes/local-data.ts";
import { readZone } from "../../core/nodes/node.ts";
import { type Obstacle, obstacleInGroup, outage } from "../../core/nodes/obstacles.ts";
import type { Pass } from "../../core/nodes/pass.ts";

// Many unhealthy nodes suggest an outage, but may as well be broken themselves. So the breaker lets one node through from
// time to time. If a restart heals that node, or a new instance joins in its zone, the others follow.

/** The outage that keeps the node's agents from being restarted. */
export async function obstacleToRestart(pass: Pass): Promise<Obstacle | undefined> {
  const obstacle = await outage(pass);
  if (!obstacle?.isInferred) return obstacle;
  return askForTrial(pass, obstacle);
}

/** What keeps the node from being replaced. The record tells the drain if the breaker has let the node through. */
export async function obstacleToReplacement(pass: Pass): Promise<Obstacle | undefined> {
  const obstacle = await outage(pass);
  if (!obstacle?.isInferred) return obstacle ?? obstacleInGroup(pass);
  const held = await readHeldData(pass);
  const owner =
    keptData(held, pass.policies.disruption)[0] ?? held.find((each) => each.hasMigratingDisk);
  const data = owner && `the node may come back with the data of ${jobName(owner)}`;
  // A node that could not use the trial leaves it to the others.
  const own = data ?? (await obstacleInGroup(pass))?.why;
  if (own) return { ...obstacle, detail: `${obstacle.detail}; ${own}` };
  const refusal = await askForTrial(pass, obstacle);
  if (!refusal) pass.heal({ isLetThrough: true });
  return refusal;
}

async function askForTrial(pass: Pass, obstacle: Obstacle): Promise<Obstacle | undefined> {
  const { group, nodeId } = pass.record;
  const since = pass.healing.condition?.since;
  if (!group || !since || pass.mode !== "act") return obstacle;
  const dueAt = await pass.ports.trials.ask("outage", group, nodeId, since, await readZone(pass));
  return (
    dueAt && {
      ...obstacle,
      detail: `${obstacle.detail}; the breaker tries one node at ${formatTime(dueAt)}`,
    }
  );
}
