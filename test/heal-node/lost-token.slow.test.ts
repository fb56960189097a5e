// A clean-up deletes the Consul token of a running client (hashicorp/nomad#20159). Gossip still calls the node alive.
import { expect, it } from "vitest";
import { accessorOf } from "../../core/clients/consul/index.ts";
import { startSettledSweeping } from "../helpers/launches.ts";
import { Scaling } from "../helpers/scaling.ts";

function cluster() {
  const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
  const group = { zones, minSize: 3, launchesFirst: true };
  const policies = { disruption: { singleReplica: "auto" } };
  const world = new Scaling({ instances: 3, group, policies, config: { introduction: {} } });
  world.run({ id: "web", count: 3, needs: ["consul"] });
  return {
    world,
    first: world.first,
    deleteToken: (id) => world.cluster.consul.access.delete(accessorOf(id)),
  };
}

it("a client whose Consul token is gone is replaced", async () => {
  const { world, first, deleteToken } = cluster();
  await startSettledSweeping(world);
  deleteToken(first);
  await world.clock.advance(3_600);
  expect(world.members()).toHaveLength(3);
  expect(world.members()).not.toContain(first);
  expect(world.ports.told).toContainEqual(
    expect.objectContaining({ nodeId: first, why: expect.stringContaining("consul-token-lost") }),
  );
  expect(world.cluster.killed).toEqual([]);
});

it("a client whose token is created again in time stays", async () => {
  const { world, first, deleteToken } = cluster();
  await startSettledSweeping(world);
  deleteToken(first);
  await world.clock.advance(600);
  world.cluster.consul.createToken({ accessorId: accessorOf(first) });
  await world.clock.advance(2_400);
  expect(world.ports.told).toMatchObject([{ nodeId: first, outcome: "recovered" }]);
});

it("a client of an attached cluster that never had a token of Drover's stays", async () => {
  const { world, first, deleteToken } = cluster();
  deleteToken(first);
  await startSettledSweeping(world);
  await world.clock.advance(2_400);
  expect(world.members()).toContain(first);
  expect(world.ports.told).toEqual([]);
});
