// A check with `on_update = "ignore"` passes only on the leader. Nomad calls it a readiness check, and marks the standby healthy.
import { describe, expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const QUEUE = { id: "queue", count: 2, hasLeaderCheck: true };
const deployed = () => WholeCluster.deployed(SHIPPED.init().replace("minSize: 1", "minSize: 3"));

async function withStandby(check: true | "consul") {
  const world = await deployed();
  const { nomad, clock } = world;
  nomad.registerJob({ ...QUEUE, check, distinctHosts: true });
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

  it("a service without a ready replica is reported as down", async () => {
    const { world, mails } = await withStandby(check);
    world.nomad.leads = () => false;
    await world.clock.advance(25 * 60);
    expect(world.alarmStates("service-down")).toEqual(["ALARM"]);
    expect(mails()).toEqual([expect.stringContaining("(its readiness checks fail)")]);
  });

  it("a canary that has become the leader is no outage", async () => {
    const world = await deployed();
    const queue = { ...QUEUE, check, canaries: 1 };
    world.nomad.registerJob(queue);
    await world.clock.advance(120);
    world.nomad.registerJob({ ...queue, image: "2" });
    world.nomad.leads = ({ canary }) => canary;
    await world.clock.advance(25 * 60);
    expect(world.alarmStates("service-down")).toEqual([]);
  });
});
