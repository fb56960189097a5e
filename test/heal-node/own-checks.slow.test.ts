import { expect, it } from "vitest";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";

/** @returns how many instances are gone 25 minutes after a check of so many nodes has begun to fail. */
async function lostAfter(check, count) {
  const world = await HealWorld.atWork({ instances: 6, heal: { checks: ["gpu"] } });
  await startSettledSweeping(world);
  for (const id of world.instances.slice(0, count)) world.cluster.consul.setCheck(id, check);
  await world.clock.advance(1_500);
  return world.instances.filter((id) => !world.members().includes(id)).length;
}

it.each([
  ["is named by its id", { id: "gpu", status: "critical" }, 1, 1],
  ["is named by its name", { id: "check-7", name: "gpu", status: "critical" }, 1, 1],
  ["only warns", { id: "gpu", status: "warning" }, 1, 0],
  ["is not named", { id: "clock", status: "critical" }, 1, 0],
  ["fails on every node, and so opens the breaker", { id: "gpu", status: "critical" }, 6, 0],
])("heal.checks and a check that %s", async (_, check, nodes, replaced) => {
  expect(await lostAfter(check, nodes)).toBe(replaced);
});
