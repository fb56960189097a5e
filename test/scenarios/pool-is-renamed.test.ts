// A pool that has grown to three nodes is renamed as docs/tasks/cluster.md says: the new one is added, with its
// minimum of one node, and then the old one is removed (eksctl-io/eksctl#1524, aws/containers-roadmap#1636).
// The hooks leave 15 minutes, and a node boots in two.
import { expect, it } from "vitest";
import { startSettledSweeping } from "../helpers/launches.ts";
import { Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
const policies = { disruption: { singleReplica: "auto" } } as const;

it("no service waits for a machine to boot when its pool is renamed", async () => {
  const image = { bootSeconds: 120 };
  const group = { zones, minSize: 1, maxSize: 3, launchesFirst: true };
  const second = { name: "renamed", image, ...policies };
  const config = { introduction: {} };
  const world = new Scaling({ instances: 3, group, second, policies, config });
  const { aws, nomad } = world.cluster;
  const counts = { web: 3, api: 3, shop: 2, wiki: 1, blog: 1 };
  for (const [id, count] of Object.entries(counts)) world.run({ id, count });
  await startSettledSweeping(world);
  aws.autoScaling.updateGroup("renamed", { min: 1, max: 3 });
  await world.clock.advance(180);

  // CloudFormation empties a group before it deletes it.
  aws.autoScaling.updateGroup(GROUP, { min: 0, max: 0, desired: 0 });
  let downSeconds = 0;
  for (let seconds = 0; seconds < 1_200; seconds += 1) {
    await world.clock.advance(1);
    if (Object.keys(counts).some((id) => nomad.serving(id).length === 0)) downSeconds += 1;
  }
  expect(world.members()).toEqual([]);
  expect(downSeconds, "seconds in which a service had no replica").toBeLessThan(30);
});
