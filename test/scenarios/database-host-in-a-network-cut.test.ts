// A wrong network rule cuts the clients off from the servers, and their tasks run on (kubernetes/kubernetes#46641). The
// database's pool has one node, so only the other pools show that its host is not the cause.
import { describe, expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

async function deployed(file = SHIPPED.production()) {
  const world = await WholeCluster.deployed(file);
  const { nomad, clock, aws } = world;
  nomad.registerJob({ id: "db", check: true, nodePool: "database", hostVolume: "database" });
  await clock.advance(60);
  const [host] = world.serving("database");
  const hosts = () => nomad.serving("db").map(({ nodeName }) => nodeName);
  return { world, nomad, clock, aws, host, hosts };
}

const TWO_NODES = SHIPPED.init().replace(
  "  pools:\n",
  `$&    - { name: database, zone: a, instanceTypes: [m7g.large], minSize: 1, maxSize: 1,
        volumes: [{ name: database, gigabytes: 20, keep: true }] }\n`,
);

it.each(
  gateRow([
    ["production.yaml", SHIPPED.production()],
    ["a cluster with one other client", TWO_NODES],
  ]),
)(
  "a cut of three hours costs no database host in %s, also if it reconnects last",
  async (_, file) => {
    const { world, clock, aws, host, hosts } = await deployed(file);
    const { machines, config } = world;
    const clients = config.cluster.pools.flatMap(({ name }) => world.serving(name));
    for (const id of clients) await machines.find(id).cut();
    const endCut = aws.ec2.onStateChange(({ id, state }) => {
      if (state !== "running") return;
      clients.push(id);
      void machines.find(id).cut();
    });
    await clock.advance(3 * 3_600);
    expect(world.alarmStates("heal-breaker-open")).toEqual(["ALARM"]);

    endCut();
    for (const id of clients)
      if (id !== host && aws.ec2.find(id)?.state === "running") machines.find(id).mend();
    await clock.advance(90);
    machines.find(host).mend();
    await clock.advance(600);
    expect(hosts()).toEqual([host]);
  },
);

outsideGate(() => {
  describe("a dead database host", () => {
    async function withDeadHost(otherSickNodes: number) {
      const cluster = await deployed();
      const { world, aws, host, hosts } = cluster;
      const sick = world.serving("ingress").slice(0, otherSickNodes);
      // Healing leaves a protected instance alone, so it stays sick.
      for (const id of sick) aws.autoScaling.findMember(id).protectedFromScaleIn = true;
      for (const id of [host, ...sick]) await world.breakAgent(id, "nomad");
      return { ...cluster, isReplaced: () => hosts().some((id) => id !== host) };
    }

    it("is replaced if the other nodes are healthy", async () => {
      const { clock, isReplaced } = await withDeadHost(0);
      await clock.advance(20 * 60);
      expect(isReplaced()).toBe(true);
    });

    it("is replaced beside another sick node, if EC2 reports it impaired", async () => {
      const { clock, aws, host, isReplaced } = await withDeadHost(1);
      aws.ec2.impair(host, "system");
      await clock.advance(20 * 60);
      expect(isReplaced()).toBe(true);
    });

    it("is replaced beside another sick node, once a new node has joined in its zone", async () => {
      const { world, clock, aws, isReplaced } = await withDeadHost(1);
      const replaceIn = (zone: string) =>
        aws.ec2.terminate(world.serving().find((id) => aws.ec2.get(id).zone.endsWith(zone)));
      await clock.advance(5 * 60);
      replaceIn("b");
      await clock.advance(40 * 60);
      expect(isReplaced()).toBe(false);

      replaceIn("a");
      await clock.advance(15 * 60);
      expect(isReplaced()).toBe(true);
    });
  });
});
