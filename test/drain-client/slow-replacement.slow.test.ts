import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

it("a replacement that takes more than an hour to launch costs no other instance", async () => {
  const group = { launchesFirst: true, maxSize: 6 };
  const world = await Runbooks.atWork({ instances: 3, group }, { id: "web", count: 3 });
  const { autoScaling, ec2 } = world.cluster.aws;
  autoScaling.putHook(GROUP, {
    name: "slow",
    transition: "launching",
    heartbeatTimeoutSeconds: 4_000,
    defaultResult: "CONTINUE",
  });
  const [first, second, last] = world.instances;
  world.ask("Replace Nodes", { nodes: [last] });
  await world.clock.advance(4_800);
  const running = ec2.list().flatMap(({ id, state }) => (state === "running" ? id : []));
  expect(running).toEqual([first, second, expect.not.stringMatching(last)]);
  expect(world.metric(METRICS.heldOff)).toBeGreaterThan(0);
});
