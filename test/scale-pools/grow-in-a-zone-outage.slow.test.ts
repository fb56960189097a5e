// A zone goes dark. EC2 still launches instances there, but they never come up (kubernetes-sigs/karpenter#2171).
// The pool is far below its maximum, and one more instance would land in a zone that works. All replicas have to run.
import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { startSettledSweeping } from "../helpers/launches.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";

const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
const policies = { disruption: { singleReplica: "auto" } } as const;

async function inOutage(isImageBroken: boolean): Promise<Scaling> {
  const group = { zones, minSize: 1, launchesFirst: true };
  const world = new Scaling({ instances: 5, group, policies, config: { introduction: {} } });
  const { aws, machines, nomad } = world.cluster;
  world.run({ id: "web", count: 18 });
  await startSettledSweeping(world);
  expect(nomad.serving("web")).toHaveLength(18);

  const isDark = (id: string) => aws.autoScaling.findMember(id)?.zone === "eu-central-1c";
  machines.setImage(GROUP, {
    resources: NODE,
    failure: (_, id) => (isImageBroken || isDark(id) ? { kind: "never-boots" } : undefined),
  });
  for (const id of world.instances.filter(isDark)) {
    await machines.find(id)?.goDown();
    nomad.powerOff(world.cluster.nodeId(id));
  }
  await world.clock.advance(45 * 60);
  return world;
}

it("a pool grows in the other zones while one zone is dark, and then keeps its size", async () => {
  const world = await inOutage(false);
  expect(world.cluster.nomad.serving("web").length, world.waiting[0]?.detail).toBe(18);
  const decisions = world.decisions("did");
  await world.clock.advance(3_600);
  expect(world.decisions("did")).toEqual(decisions);
  expect(world.size()).toBe(7);
});

outsideGate(() => {
  it("it stops growing when an instance fails in another zone, too", async () => {
    const world = await inOutage(true);
    await world.clock.advance(3_600);
    expect(world.size(), world.decisions("did").join("\n")).toBeLessThanOrEqual(9);
  });
});
