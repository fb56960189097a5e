import { expect, it } from "vitest";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { Servers } from "../helpers/servers.ts";

// Agents, autopilot, EC2 and Auto Scaling can disagree about a server. Drover then takes the careful side.

/** Changes what autopilot shows. @returns ends that. */
function showOtherwise(raft, change) {
  let { shown } = raft;
  let isChanged = true;
  Object.defineProperty(raft, "shown", {
    get: () => (isChanged ? change(shown) : shown),
    set: (peers) => {
      shown = peers;
    },
  });
  return () => {
    isChanged = false;
  };
}

it.each(PRODUCTS)(
  "a server stays while %s calls another one unhealthy whose agent answers",
  async (product) => {
    const world = await Servers.started();
    const [leaving, lagging] = world.serverIds();
    const catchUp = showOtherwise(world.servers.rafts[product], (peers) =>
      peers.map((peer) => (peer.name === lagging ? { ...peer, healthy: false } : peer)),
    );
    // Otherwise Drover would replace it.
    world.group.members.get(lagging).protectedFromScaleIn = true;
    world.aws.autoScaling.terminateInstance(leaving, false);
    await world.clock.advance(600);
    expect(world.serverIds("Terminating:Wait")).toEqual([leaving]);
    expect(world.servers.rafts[product].voters).toContain(leaving);
    catchUp();
    await world.settle();
    expect(world.serverIds()).not.toContain(leaving);
  },
);

it("a peer that EC2 does not know is left alone until autopilot calls it unhealthy", async () => {
  const world = await Servers.started();
  const id = "i-0fedcba9876543210";
  const peer = { id, name: id, address: id, voter: true, healthy: true, leader: false };
  const raft = world.servers.rafts.nomad;
  raft.peers.set(id, true);
  showOtherwise(raft, (peers) => (raft.peers.has(id) ? [...peers, peer] : peers));
  await world.clock.advance(600);
  expect(raft.voters).toContain(id);
  expect(world.history(id)).toEqual([]);
  peer.healthy = false;
  await world.clock.advance(600);
  expect(raft.voters).not.toContain(id);
});

it.each([1, 3])(
  "a roll to a broken image keeps all %i voters, even if Auto Scaling ends a server first and for good",
  async (count) => {
    const world = await Servers.started({ count, group: { launchesFirst: false } });
    const old = world.serverIds();
    world.servers.broken = ["consul"];
    world.roll();
    // Two successors are given up in that time, and the order of the roll runs out.
    await world.clock.advance(2_100);
    expect(world.serverIds("Terminating:Wait").filter((id) => old.includes(id))).toHaveLength(1);
    const rafts = Object.values(world.servers.rafts);
    for (const raft of rafts)
      expect(raft.voters.filter((id) => raft.isUp(id))).toEqual(expect.arrayContaining(old));
    world.servers.broken = [];
    await world.settle();
    expect(rafts.map(({ foundings }) => foundings)).toEqual([1, 1, 1]);
    expect(world.servers.lostByDrover).toEqual([]);
  },
);
