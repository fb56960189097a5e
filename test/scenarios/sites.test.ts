import { expect, it } from "vitest";
import { Group } from "../../core/contracts/config/groups.ts";
import { Site, siteGroup } from "../../core/contracts/config/platform-parts.ts";
import { RunEvent } from "../../core/contracts/events/outcomes.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { Launches, startSweeping } from "../helpers/launches.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const SITE = Group.parse(siteGroup("drover", Site.parse({ name: "berlin", cidr: "192.0.2.0/24" })));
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
  "a registered machine is introduced and gets work, with nodeNames: %s",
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
  expect(await world.finished(id, 4_500)).toBe("let-in-unproven");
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

it("a silent machine is not taken for gone while Systems Manager does not answer", async () => {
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
  expect(await world.finished(id, 900)).toBe("drained");
  expect(world.traces(id)).toEqual([]);
});

it("a request to replace a machine is refused", async () => {
  const { world, id } = await withSite();
  const told: unknown[] = [];
  world.cluster.aws.eventBridge.onEvent((event) => told.push(RunEvent.safeParse(event).data));
  ask(world, "Replace Nodes", { nodes: [id] });
  await world.clock.advance(60);
  expect(JSON.stringify(told)).toContain("use drover node remove");
  expect(world.node(id)?.eligible).toBe(true);
});
