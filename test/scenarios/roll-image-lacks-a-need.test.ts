// Nomad places no task on a node that lacks what the task needs. On such an image, no task ever fails.
import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

type World = Awaited<ReturnType<typeof observedCluster>>;

async function rolled({ aws, run, instances }: World, more = {}, seconds = 24 * 60) {
  const group = aws.autoScaling.group("clients");
  group.launchTemplate.latest += 1;
  const { finished } = await run(
    "Roll Group",
    { group: "clients", settle: "1m", ...more },
    seconds,
  );
  return { ...finished, old: instances.filter((id) => group.members.has(id)) };
}

/** A service that needs Consul, in a group whose next instances start their Consul agent after this time. */
async function withLateConsul(seconds: number, { instances = 3, count = 3 } = {}) {
  const group = { instances, maxSize: 2 * instances };
  const world = await observedCluster({ group, edit: withHealing });
  const { nomad, clock, cluster } = world;
  nomad.stopJob("web");
  const idle = world.instances.slice(0, -count).map((id) => nomad.node(cluster.nodeId(id)));
  for (const node of idle) nomad.writes.setEligibility(node, false);
  nomad.registerJob({ id: "api", count, needs: ["consul"] });
  await clock.advance(5);
  for (const node of idle) nomad.writes.setEligibility(node, true);
  await clock.advance(55);
  const known = new Set(nomad.state.nodes.keys());
  nomad.onChange(() => {
    for (const node of nomad.state.nodes.values()) {
      if (known.has(node.id)) continue;
      known.add(node.id);
      Object.assign(node.attributes, { "consul.version": undefined });
      clock.in(seconds, () => {
        Object.assign(node.attributes, { "consul.version": "1.22.0" });
        // The client registers again.
        nomad.findGpus(node, 0);
      });
    }
  });
  return world;
}

const NEVER = 86_400;

it("an image without Consul costs no old node, and the outcome names job, constraint and flag", async () => {
  const world = await withLateConsul(NEVER);
  const before = world.nomad.serving("api");
  const { outcome, why, old } = await rolled(world);
  expect({ outcome, old }).toEqual({ outcome: "stopped", old: world.instances });
  expect(why).toMatch(/can't run api \(constraint \S+consul.version.*--accept-downtime api/);
  expect(world.nomad.serving("api")).toEqual(before);
});

it("a roll finishes if Consul only starts two minutes late", async () => {
  const world = await withLateConsul(120);
  expect(await rolled(world)).toMatchObject({ outcome: "done", old: [] });
  expect(world.nomad.serving("api")).toHaveLength(3);
});

/** A team takes the role `legacy` out of a group's launch template. */
async function withRole() {
  const world = await observedCluster({ group: { instances: 2, maxSize: 4 }, edit: withHealing });
  const { nomad, clock, cluster, instances } = world;
  for (const node of instances.map((id) => nomad.node(cluster.nodeId(id))))
    nomad.state.updateNode(node, { meta: { ...node.meta, role: "legacy" } });
  const constraints = [{ attribute: "meta.role", operator: "=", value: "legacy" }];
  nomad.registerJob({ id: "app", count: 2, constraints });
  await clock.advance(60);
  return world;
}

it("a role may pass to another group, and that pages nobody", async () => {
  const world = await withRole();
  const client = () => ({ meta: { role: "legacy" } });
  world.cluster.addGroup({ name: "legacy", instances: 2, hooks: [], client });
  await world.clock.advance(60);
  expect(await rolled(world)).toMatchObject({ outcome: "done", old: [] });
  expect(world.alarms()).toEqual([]);
  expect(world.nomad.serving("app")).toHaveLength(2);
});

outsideGate(() => {
  it("a role that no other node has stops the roll", async () => {
    const world = await withRole();
    const { outcome, why, old } = await rolled(world);
    expect({ outcome, old }).toEqual({ outcome: "stopped", old: world.instances });
    expect(why).toContain(`app (constraint \${meta.role} = legacy)`);
    expect(world.nomad.serving("app")).toHaveLength(2);
  });

  it("the flag that the outcome names lets the roll go on", async () => {
    const world = await withLateConsul(NEVER);
    expect(await rolled(world, { acceptDowntime: ["api"] }, 3_600)).toMatchObject({
      outcome: "done",
      old: [],
    });
  });

  it("a service on the last node of a large group is checked too", async () => {
    const world = await withLateConsul(NEVER, { instances: 22, count: 1 });
    expect(await rolled(world)).toMatchObject({ outcome: "stopped", old: world.instances });
  });
});
