// Nomad can't stop an allocation whose start hangs, so the probes that have found such a node broken stay on it.
import { expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("the drain of a node on which starts hang does not wait for Drover's probes", async () => {
  const world = await WholeCluster.deployed(SHIPPED.init());
  const { nomad, clock, aws } = world;
  const [id] = world.serving();
  const node = nomad.node(world.nodeId(id));
  nomad.setFault(node.id, { how: "hang" });
  nomad.registerJob({ id: "web" });
  await clock.until(() => Boolean(node.lastDrain), 3_600);

  await clock.advance(150);
  expect(aws.ec2.get(id).state).not.toBe("running");
});
