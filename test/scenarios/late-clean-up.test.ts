import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("an instance whose end was observed over an hour ago is cleaned up without an alarm", async () => {
  const world = await WholeCluster.deployed(SHIPPED.production());
  const { nomad, consul, clock } = world;
  const [host] = world.serving();
  const nodeId = world.nodeId(host);
  const isInConsul = () => consul.nodes().some(({ name }) => name === host);
  world.turn("observe");
  await clock.advance(60);
  world.aws.ec2.terminate(host);
  await clock.advance(70 * 60);
  expect(isInConsul()).toBe(true);

  world.turn("act");
  await clock.until(() => !nomad.node(nodeId) && !isInConsul(), 5 * 60);
  await clock.advance(120);
  expect(world.metricValues(METRICS.leftBehind)).toEqual([]);
});
