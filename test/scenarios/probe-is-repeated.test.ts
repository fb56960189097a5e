import { expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("a node that has failed its probe is probed again, and stays if it has recovered", async () => {
  const file = SHIPPED.init().replace("reboot: true", "$&, toleranceSeconds: 7200");
  const world = await WholeCluster.deployed(file);
  const { nomad, clock } = world;
  const [instance] = world.serving();

  nomad.setFault(world.nodeId(instance), { how: "driver" });
  nomad.registerJob({ id: "web" });
  await clock.advance(20 * 60);
  expect(world.serving()).not.toContain(instance);

  nomad.setFault(world.nodeId(instance), undefined);
  await clock.until(() => world.serving().includes(instance), 20 * 60);
  expect(nomad.serving("web")).toHaveLength(1);
});
