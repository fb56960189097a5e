// Nomad 1.11.3 at times leaves a job's allocations `running` on a node that is down. The list of services counts such a
// replica as lost. The check before a voluntary drain has to count it in the same way, and wait for the degraded service.
import { expect, it } from "vitest";
import { Services } from "../helpers/services.ts";

async function oneOfThreeIsLost(check) {
  // A budget of three is the default for a pool of 30 nodes.
  const policies = { budget: { pool: 3, zone: 3 } };
  const job = { id: "worker", count: 3, check };
  const world = await Services.atWork({ group: { instances: 5 }, policies }, job);
  const [drained, lost] = world.hostsOf("worker");
  world.nomad.failEvaluations(world.nomad.job("worker"));
  world.nomad.stopAgent(world.node(lost).id);
  await world.until(() => world.node(lost).status === "down");
  return { world, drained, lost };
}

it.each([
  ["a job with a check", true],
  ["a job without a check", false],
])(
  "a drain waits while a replica is only running on a node that is down (%s)",
  async (_, check) => {
    const { world, drained } = await oneOfThreeIsLost(check);
    const moves = await world.moves(world.ask("Drain Nodes", { nodes: [drained], dryRun: true }));
    expect.soft(moves.map(({ how }) => how)).toContain("blocked");

    world.ask("Drain Nodes", { nodes: [drained] });
    await world.clock.advance(60);
    expect(world.node(drained).eligible).toBe(true);
  },
);

it("a replica is no survivor after its node has been purged", async () => {
  const { world, drained, lost } = await oneOfThreeIsLost(false);
  world.nomad.state.nodes.delete(world.node(lost).id);
  const moves = await world.moves(world.ask("Drain Nodes", { nodes: [drained], dryRun: true }));
  expect(moves).toMatchObject([{ how: "blocked", blocker: "degraded" }]);
});
