import { expect, it } from "vitest";
import { RunEvent } from "../../core/contracts/events/outcomes.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { Launches, startSweeping } from "../helpers/launches.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { siteNamed } from "../helpers/sites.ts";

const SITE = siteNamed("berlin");
const IMAGE = { nodePool: "berlin", datacenter: "berlin" };

/** A cluster with a site whose two machines have joined. */
async function withSite(nodeNames: "instance-id" | "host-name" = "instance-id") {
  const runbooks = { principals: ["arn:aws:iam::111111111111:root"] };
  const world = new Launches({ config: { groups: [{ name: GROUP }, SITE], runbooks, nodeNames } });
  const ssm = { isDown: false };
  const sweeping = startSweeping(world, (ports) => ({
    ...ports,
    sites: {
      async machines() {
        if (ssm.isDown) throw new PortError("ssm", "unavailable", "no answer");
        return ports.sites.machines();
      },
    },
  }));
  startRunbooks(world);
  const { machines } = world.cluster;
  const id = machines.addOutside(SITE.name, "192.0.2.1", IMAGE);
  const other = machines.addOutside(SITE.name, "192.0.2.2", IMAGE);
  for (const each of [id, other]) expect(await world.finished(each, 240)).toBe("joined");
  const outcomes = () =>
    world.ports.told.filter(({ nodeId }) => nodeId === id).map(({ outcome }) => outcome);
  return { world, id, other, machine: machines.find(id), outcomes, ssm, sweeping };
}

it.each(["instance-id", "host-name"] as const)(
  "a registered machine is introduced and becomes eligible, with nodeNames: %s",
  async (nodeNames) => {
    const { world, id, sweeping } = await withSite(nodeNames);
    expect(world.node(id)).toMatchObject({ name: id, eligible: true, ...IMAGE });
    expect(world.traces(id)).toContain("a Consul node");
    expect(sweeping.log.join()).not.toContain("knows no group");
  },
);

it("a machine with another role gets no credentials", async () => {
  const { world } = await withSite();
  const stranger = world.cluster.machines.addOutside("printers", "192.0.2.3", IMAGE);
  await world.clock.advance(300);
  expect(world.traces(stranger)).toEqual([]);
});

it("a machine can't join a pool in AWS, and is reported", async () => {
  const { world } = await withSite();
  const id = world.cluster.machines.addOutside(SITE.name, "192.0.2.3", { nodePool: "default" });
  await world.clock.advance(300);
  expect(world.traces(id)).toContain("a parameter");
  expect(world.traces(id)).not.toContain("a Nomad node");
  expect(await world.finished(id, 900)).toBe("let-in-unproven");
});

it("a dead agent is restarted", async () => {
  const { world, id, machine, outcomes } = await withSite();
  await machine?.kill("nomad");
  await world.until(() => outcomes().includes("recovered"), 1_800);
  expect(world.node(id)?.status).toBe("ready");
});

it("a machine that is off is reported and kept, and removed once it is deregistered", async () => {
  const { world, id, machine, outcomes } = await withSite();
  await machine?.goDown();
  await world.until(() => outcomes().includes("reported"), 3_600);
  expect(world.traces(id)).toContain("a Consul token");
  world.cluster.aws.managedNodes.deregister(id);
  await world.until(() => world.traces(id).length === 0, 600);
});

it("a disconnected machine is not considered gone while Systems Manager does not answer", async () => {
  const { world, machine, ssm, sweeping } = await withSite();
  ssm.isDown = true;
  await machine?.goDown();
  await world.clock.advance(900);
  expect(JSON.stringify(sweeping.sent)).not.toContain("gone");
});

it("a machine is drained on request, and nothing is left of it after its removal", async () => {
  const { world, id, other, machine } = await withSite();
  await world.startWork({ id: "web", count: 2, nodePool: "berlin" });
  expect(world.running(id)).toHaveLength(1);
  ask(world, "Drain Nodes", { nodes: [id] });
  await world.until(async () => Boolean((await world.record(id))?.progress.keptUntil), 600);
  expect(world.running(other)).toHaveLength(2);
  await machine?.goDown();
  world.cluster.aws.managedNodes.deregister(id);
  expect(await world.finished(id, 90)).toBe("drained");
  expect(world.traces(id)).toEqual([]);
});

it("a request to replace a machine or to roll its site is refused", async () => {
  const { world, id } = await withSite();
  const told: unknown[] = [];
  world.cluster.aws.eventBridge.onEvent((event) => told.push(RunEvent.safeParse(event).data));
  ask(world, "Replace Nodes", { nodes: [id] });
  ask(world, "Roll Group", { group: SITE.name });
  await world.clock.advance(60);
  expect(JSON.stringify(told)).toContain("use drover node remove");
  expect(JSON.stringify(told)).toContain("use drover node update");
  expect(world.node(id)?.eligible).toBe(true);
});

const journalOf = (world: Launches, id: string) =>
  world.journal
    .all()
    .flatMap(({ nodeId, text }) => (nodeId === id ? text : []))
    .join("\n");

it("a machine whose node was collected rejoins as the same node, each time", async () => {
  const { world, id, machine, outcomes } = await withSite();
  const { nomad } = world.cluster;
  const nodeId = world.cluster.nodeId(id);
  nomad.identities.ttlSeconds.set("berlin", 60);
  for (const times of [2, 3]) {
    // It is on all the time, so that it looks for no introduction by itself.
    await world.cluster.setLink(SITE.name, false);
    await world.clock.advance(600);
    nomad.purge(world.node(id));
    await world.clock.advance(600);
    machine?.mend();
    await world.until(() => outcomes().filter((each) => each === "joined").length === times, 240);
    expect(world.node(id)).toMatchObject({ id: nodeId, status: "ready", eligible: true });
  }
  expect(world.traces(id).filter((each) => /token/.test(each))).toEqual([
    "a Consul token",
    "a Vault token",
  ]);
});

it("a machine that was removed while it was away stays out", async () => {
  const { world, id, machine } = await withSite();
  world.cluster.nomad.identities.ttlSeconds.set("berlin", 60);
  await world.cluster.setLink(SITE.name, false);
  world.cluster.aws.managedNodes.deregister(id);
  await world.until(() => world.traces(id).length === 0, 900);
  await world.clock.advance(120);
  machine?.mend();
  await world.clock.advance(900);
  // The gossip key is enough for that entry, which can have no service.
  expect(world.traces(id)).toEqual(["a Consul node"]);
});

it("intercepted credentials are revoked when Consul is back, although nothing terminates the machine", async () => {
  const { world } = await withSite();
  const image = { ...IMAGE, failure: { kind: "introduction-intercepted" } } as const;
  const { machines, consul } = world.cluster;
  const id = machines.addOutside(SITE.name, "192.0.2.3", image);
  await world.until(() => world.traces(id).includes("a parameter"), 240);
  consul.faults.set("away");
  await world.clock.advance(120);
  expect(world.traces(id)).toContain("a Consul token");
  consul.faults.clear();
  await world.clock.advance(300);
  expect(world.traces(id)).not.toContain("a Consul token");
});

it("a machine that never had a node loses its credentials when it is removed", async () => {
  const { world } = await withSite();
  const image = { nodePool: "default", failure: { kind: "no-consul" } } as const;
  const id = world.cluster.machines.addOutside(SITE.name, "192.0.2.3", image);
  await world.clock.advance(1_500);
  expect(world.traces(id)).toContain("a Consul token");
  world.cluster.aws.managedNodes.deregister(id);
  await world.until(() => world.traces(id).length === 0, 300);
});

it.each([
  [{}, "4646 (Nomad), 8301 (Consul), 20000 to 32000 (tasks)"],
  [{ ports: [20_000] }, "20000 to 32000 (tasks)"],
])(
  "behind the firewall %j a machine gets no credentials, until that is opened",
  async (firewall, ports) => {
    const { world } = await withSite();
    const { siteNetwork } = world.cluster.aws;
    siteNetwork.setFirewall("192.0.2.3", firewall);
    const id = world.cluster.machines.addOutside(SITE.name, "192.0.2.3", IMAGE);
    expect(await world.finished(id, 1_200)).toBe("let-in-unproven");
    expect((await world.record(id))?.finished?.why).toContain(
      `does not reach 192.0.2.3 on TCP ${ports}:`,
    );
    expect(world.traces(id)).toEqual([]);
    siteNetwork.setFirewall("192.0.2.3");
    await world.until(
      () => world.traces(id).includes("a Nomad node") && world.node(id).eligible,
      3_600,
    );
  },
);

it("a node that registers as eligible is cordoned while the VPC does not reach it", async () => {
  const { world } = await withSite();
  const { siteNetwork } = world.cluster.aws;
  const id = world.cluster.machines.addOutside(SITE.name, "192.0.2.3", {
    ...IMAGE,
    defaultIneligible: false,
  });
  await world.until(() => world.traces(id).includes("a parameter"), 240);
  siteNetwork.setFirewall("192.0.2.3", { ports: [4_646] });
  expect(await world.finished(id, 1_200)).toBe("let-in-unproven");
  await world.clock.advance(600);
  expect(world.node(id).eligible).toBe(false);
  siteNetwork.setFirewall("192.0.2.3");
  await world.until(() => world.node(id).eligible, 180);
});

it("no address outside the site is probed, whatever a machine reports", async () => {
  const { world } = await withSite();
  world.cluster.aws.siteNetwork.setFirewall("10.0.0.5", {});
  const id = world.cluster.machines.addOutside(SITE.name, "10.0.0.5", IMAGE);
  await world.clock.advance(600);
  expect(journalOf(world, id)).not.toContain("does not reach");
});

it("in a cut, machines are reported as unreachable, and neither restarted nor cordoned", async () => {
  const { world, id, outcomes } = await withSite();
  await world.clock.advance(400);
  const commands = world.cluster.aws.runCommand.list().length;
  await world.cluster.setLink(SITE.name, false);
  await world.until(() => outcomes().includes("reported"), 900);
  expect(journalOf(world, id)).toContain("the link to its site is cut");
  await world.cluster.setLink(SITE.name, true);
  await world.clock.advance(600);
  expect(world.node(id)).toMatchObject({ status: "ready", eligible: true });
  expect(world.cluster.aws.runCommand.list()).toHaveLength(commands);
});
