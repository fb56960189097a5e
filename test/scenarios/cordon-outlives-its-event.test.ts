// Nomad keeps ten events for each node, and each mount or unmount of a CSI volume adds one.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { teamCluster } from "../helpers/team-cluster.ts";

/** Healing has cordoned a node with a full disk. */
async function cordoned() {
  const { world, aws, nomad, clock, old } = await teamCluster();
  nomad.registerJob({ id: "web", count: 3 });
  await clock.advance(600);
  const node = nomad.node(world.nodeId(old[0]));
  nomad.setDiskUsed(node.id, 99);
  await clock.until(() => !node.eligible, 1_800);
  await clock.advance(30);
  /** Batch runs with a volume end on the node, which frees its disk. */
  async function recover(unmounts: number) {
    for (let each = 0; each < unmounts; each++)
      nomad.state.updateNode(node, { statusUpdatedAt: node.statusUpdatedAt }, "Unmount volume");
    nomad.setDiskUsed(node.id, 30);
    await clock.advance(80 * 60);
  }
  return { aws, nomad, node, recover };
}

it.each(gateRow([10, 3]))("healing lifts its cordon after %i other node events", async (count) => {
  const { aws, node, recover } = await cordoned();
  await recover(count);
  expect([node.eligible, aws.mails]).toEqual([true, []]);
});

it("a node that an operator has drained since stays cordoned, although the drain's event is gone too", async () => {
  const { nomad, node, recover } = await cordoned();
  const startedAt = nomad.state.now();
  nomad.state.updateNode(node, {
    lastDrain: { status: "complete", startedAt, updatedAt: startedAt, meta: null },
  });
  await recover(10);
  expect(node.eligible).toBe(false);
});

it("a cordon that an operator has set anew stays", async () => {
  const { nomad, node, recover } = await cordoned();
  nomad.state.updateNode(node, { eligible: true }, "Node marked as eligible for scheduling");
  nomad.state.updateNode(node, { eligible: false }, "Node marked as ineligible for scheduling");
  await recover(0);
  expect(node.eligible).toBe(false);
});
