// Consul's `node_name` and Nomad's `name` are separate settings.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { CLIENTS } from "../helpers/team-cluster.ts";
import { teamWithConsul, CHECKED_IN_CONSUL as WEB } from "../helpers/team-consul.ts";

const ownName = ({ id }) => `worker-${id.slice(-6)}`;

const NAMINGS = {
  "the instance id in Consul, and the host name in Nomad": { consulName: ({ id }) => id },
  "the host name in Consul, and the instance id in Nomad": {
    isNamedAfterHost: false,
    consulName: ({ name }) => name,
  },
  "a domain only in Consul": { consulName: ({ name }) => `${name}.eu-central-1.compute.internal` },
  // Such machines write `instance_id` into their agent's metadata.
  "a name of the team's own in Consul, and node_meta": {
    isNamedAfterHost: false,
    consulName: ownName,
  },
  "the same name": {},
};
const namings = Object.entries(NAMINGS);

it.each(gateRow([...namings, ["a name of the team's own in Consul", { consulName: ownName }]]))(
  "with %s, a drain spares the last healthy replica",
  async (_, agents) => {
    const { nomad, clock, instancesOf, start, secondsDown } = await teamWithConsul(agents);
    nomad.registerJob(WEB);
    await clock.advance(300);
    const [healthy] = instancesOf("web");
    nomad.setFailing(nomad.serving("web")[1]);
    start("Replace Nodes", { nodes: [healthy] });
    expect(await secondsDown("web", 300)).toBe(0);
  },
);

it.each(gateRow(namings))(
  "with %s, a blocked gossip port costs one node at most",
  async (_, agents) => {
    const { world, clock, old, terminated } = await teamWithConsul(agents);
    world.machines.setImage(CLIENTS, { ...world.image, failure: { kind: "consul-never-joins" } });
    for (const id of old) await world.breakAgent(id, "consul");
    await clock.advance(70 * 60);
    expect(terminated().length).toBeLessThanOrEqual(1);
  },
);

it.each(gateRow(namings))(
  "with %s, a replacement whose agent joins lets healing go on",
  async (_, agents) => {
    const { world, clock, old, terminated } = await teamWithConsul(agents);
    const broken = old.slice(0, 3);
    for (const id of broken) await world.breakAgent(id, "consul");
    await clock.until(() => terminated().length === broken.length, 120 * 60);
    expect(terminated()).toEqual(broken);
  },
);
