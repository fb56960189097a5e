// Nomad's servers are down for longer than the clients' identities live, so the servers deny their heartbeats afterwards.
import { expect, it } from "vitest";
import { VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";

async function afterThreeDays(watchesServers: boolean) {
  const clock = new VirtualClock();
  const { aws, machines, nomad } = new ModelCluster(clock);
  const image = { introductionPath: false, consul: false, defaultIneligible: false } as const;
  machines.setImage("pool", { ...image, watchesServers });
  aws.autoScaling.createGroup({ name: "pool", minSize: 2, maxSize: 2, desiredCapacity: 2 });
  nomad.registerJob({ id: "web", count: 2 });
  await clock.advance(300);
  const before = nomad.serving("web");
  expect(before).toHaveLength(2);

  const [{ name }] = nomad.servers.all;
  nomad.servers.kill(name);
  await clock.advance(3 * 86_400);
  nomad.servers.start(name);
  await clock.advance(600);
  return {
    nodes: [...nomad.state.nodes.values()].map(({ status }) => status),
    allocations: before.map(({ clientStatus, starts }) => `${clientStatus}, ${starts} start`),
  };
}

it("clients that watch the servers return after an outage of days, and no task restarts", async () => {
  expect(await afterThreeDays(true)).toEqual({
    nodes: ["ready", "ready"],
    allocations: ["running, 1 start", "running, 1 start"],
  });
});

it("other clients stay down", async () => {
  expect((await afterThreeDays(false)).nodes).toEqual(["down", "down"]);
});
