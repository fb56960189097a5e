// By default a Consul client that gets SIGTERM leaves: Consul deletes its node with all services and checks. Nomad does not notice.
import { describe, expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { CLIENTS } from "../helpers/team-cluster.ts";
import { teamWithConsul, CHECKED_IN_CONSUL as WEB } from "../helpers/team-consul.ts";

const STOPS = {
  "has left": (world, id) => world.leaveConsul(id),
  "has crashed": (world, id) => world.killAgent(id, "consul"),
};

/** A single replica of `web`, beside a service on every node. */
async function withSingleReplica(job = {}) {
  const team = await teamWithConsul();
  team.nomad.registerJob({ ...WEB, id: "api", count: 5 });
  team.nomad.registerJob({ ...WEB, count: 1, ...job });
  await team.clock.advance(300);
  const [replica] = team.nomad.serving("web");
  const subjects = () => team.aws.mails.map(({ subject }) => subject);
  return { ...team, replica, host: team.instancesOf("web")[0], subjects };
}

describe.each(gateRow(Object.entries(STOPS)))("if a Consul agent %s", (_, stop) => {
  it("its service is back within 20 minutes", async () => {
    const { world, clock, host, reachable } = await withSingleReplica();
    await stop(world, host);
    await clock.advance(20 * 60);
    expect(reachable("web")).toHaveLength(1);
  });

  it("a drain does not rely on its replica", async () => {
    const { world, nomad, clock, instancesOf, start, secondsDown } = await teamWithConsul();
    nomad.registerJob(WEB);
    await clock.advance(300);
    const [listed, other] = instancesOf("web");
    await stop(world, other);
    await world.breakAgent(other, "consul");
    await clock.advance(60);
    start("Replace Nodes", { nodes: [listed] });
    expect(await secondsDown("web", 300)).toBe(0);
  });
});

it("the mail and the history name the missing node, and blame no check", async () => {
  const { world, aws, clock, host, history } = await withSingleReplica({ disk: { sticky: true } });
  await world.leaveConsul(host);
  await clock.advance(20 * 60);
  const { text } = aws.mails.find(({ subject }) => subject === "[shop] web: no healthy replica");
  expect(text).toContain("Consul does not list its node");
  expect(history(host)).toContain("is on a node that Consul does not list");
  expect(text + history(host)).not.toMatch(/fails its health checks|health checks fail/);
});

it("a roll stops at an image whose agents never join, and the service stays reachable", async () => {
  const { world, nomad, clock, group, start, finished, secondsDown } = await teamWithConsul();
  nomad.registerJob(WEB);
  await clock.advance(300);
  world.machines.setImage(CLIENTS, { ...world.image, failure: { kind: "consul-never-joins" } });
  group.launchTemplate.latest += 1;
  const run = start("Roll Group", { group: CLIENTS });
  expect(await secondsDown("web", 45 * 60)).toBe(0);
  expect(finished(run)?.outcome).toBe("stopped");
});

describe("no outage is reported, and no replica moves,", () => {
  it("on a client of another Consul datacenter", async () => {
    const { world, nomad, clock, replica, host, subjects } = await withSingleReplica();
    const node = nomad.node(replica.nodeId);
    Object.assign(node, { attributes: { ...node.attributes, "consul.datacenter": "dc2" } });
    await world.leaveConsul(host);
    await clock.advance(20 * 60);
    expect([subjects(), nomad.serving("web")]).toEqual([[], [replica]]);
  });

  it("while Consul lists no allocation at all, since it may be another cluster's", async () => {
    const { world, nomad, clock, old, replica, subjects } = await withSingleReplica();
    for (const id of old) await world.leaveConsul(id);
    await clock.advance(20 * 60);
    expect([subjects(), nomad.serving("web")]).toEqual([[], [replica]]);
  });

  outsideGate(() => {
    it("on a client of another admin partition", async () => {
      const { world, nomad, clock, replica, host, subjects } = await withSingleReplica();
      const node = nomad.node(replica.nodeId);
      Object.assign(node, { attributes: { ...node.attributes, "consul.partition": "edge" } });
      await world.leaveConsul(host);
      await clock.advance(20 * 60);
      expect([subjects(), nomad.serving("web")]).toEqual([[], [replica]]);
    });

    it("if an agent leaves for a minute while it restarts", async () => {
      const { world, nomad, clock, replica, host, subjects } = await withSingleReplica();
      await world.leaveConsul(host);
      await clock.advance(70);
      await world.machines.find(host).consul.restart();
      await clock.advance(30 * 60);
      expect([subjects(), nomad.serving("web")]).toEqual([[], [replica]]);
    });
  });
});
