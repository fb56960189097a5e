// A check with `on_update = "ignore"` passes only on the leader. Nomad calls it a readiness check, and marks the standby healthy.
import { describe, expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

async function withStandby(check: true | "consul") {
  const world = await WholeCluster.deployed(SHIPPED.init().replace("minSize: 1", "minSize: 3"));
  const { nomad, clock } = world;
  nomad.registerJob({ id: "queue", count: 2, check, hasLeaderCheck: true, distinctHosts: true });
  await clock.advance(120);
  const [leader, standby] = nomad.serving("queue");
  const mails = () => world.mails.map(({ text }) => text).filter((text) => text.includes("queue"));
  return { world, leader, standby, mails };
}

describe.each([
  ["Nomad", true],
  ["Consul", "consul"],
] as const)("with checks in %s", (_, check) => {
  it("no outage is reported, and the leader's node is replaced", async () => {
    const { world, leader, mails } = await withStandby(check);
    await world.clock.advance(3_900);
    world.ask("Replace Nodes", { nodes: [leader.nodeName] });
    await world.clock.until(() => world.runs.length > 0, 1_200);
    expect([world.runs[0].outcome, mails()]).toEqual(["done", []]);
  });

  it("a standby that also fails its other check keeps the leader's node", async () => {
    const { world, leader, standby } = await withStandby(check);
    world.nomad.setFailing(standby);
    world.ask("Replace Nodes", { nodes: [leader.nodeName] });
    await world.clock.advance(300);
    expect(world.nomad.serving("queue")).toEqual([leader]);
  });
});
