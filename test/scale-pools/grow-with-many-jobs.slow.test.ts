// A new instance of scale-pools knows no job yet, and Lambda replaces instances at a deployment, after a timeout, and
// every few hours. A busy Nomad must not keep a pool from growing: that is when it is needed.
import { expect, it } from "vitest";
import { RealLimits } from "../helpers/real-limits.ts";
import { GROUP } from "../helpers/scenario.ts";

it.each([20, 250])("a pool with 450 jobs grows if Nomad answers in %i ms", async (milliseconds) => {
  const policies = { capacity: {} };
  const world = new RealLimits({ nodes: 50, slots: 16, scalePools: true, policies });
  world.milliseconds.nomad = milliseconds;
  await world.startServices(15);
  world.cluster.nomad.registerJob({ id: "new", count: 80 });
  const size = () => world.cluster.aws.autoScaling.group(GROUP).desiredCapacity;
  await world.wait(() => size() > 50, 600);
  expect(size()).toBeGreaterThan(50);
});
