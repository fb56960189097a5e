// The pass that cordons or drains a node may never store its record. Drover still has to take back what it did.
import { expect, it } from "vitest";
import type { Ports } from "../../core/cluster/ports/index.ts";
import { aroundPortCalls, Crashes } from "../helpers/crash.ts";
import { Delays } from "../helpers/delays.ts";
import { GROUP } from "../helpers/scenario.ts";
import { Services } from "../helpers/services.ts";

const HOUR = 3_600;
const REPORT = { id: "report", type: "batch", count: 3, runsSeconds: 3 * HOUR } as const;

/** A world in which heal-node hears of the first node while Nomad takes its time over a call. */
async function healingDuring(call: string): Promise<Services> {
  let isDone = false;
  const ports = (inner: Ports): Ports =>
    aroundPortCalls(inner, async (carryOut, _args, name) => {
      if (name !== call || isDone) return carryOut();
      isDone = true;
      const occurredAt = world.clock.now();
      const hint = { key: "down", reason: "unhealthy", group: GROUP, occurredAt, why: "found" };
      world.queuesOf.get("heal-node")?.queue.send(JSON.stringify({ nodeId: world.first, hint }));
      await delays.sleep(2);
      return carryOut();
    });
  const world: Services = await Services.atWork({ ports }, REPORT);
  const delays = new Delays(world.clock);
  return world;
}

it("a cordon on request ends although healing was asked for while Nomad set it", async () => {
  const world = await healingDuring("nomad.setEligibility");
  world.askFor("Cordon", { for: "20m" });
  await world.clock.advance(120);
  expect(world.node()?.eligible).toBe(false);
  await world.clock.advance(1_200);
  expect(world.node()?.eligible).toBe(true);
});

it("the drain of an operator's cordoned node ends although healing was asked for while it began", async () => {
  const world = await healingDuring("nomad.drain");
  world.nomad.writes.setEligibility(world.node(), false);
  world.askFor("Drain", { for: "20m" });
  await world.clock.advance(120);
  expect(world.node()?.drain).toBeTruthy();
  await world.clock.advance(1_200);
  expect(world.node()?.drain).toBeFalsy();
  expect(world.node()?.eligible).toBe(false);
});

it("a node is eligible after cancelled maintenance, although the function died at its cordon", async () => {
  const crashes = new Crashes();
  const ports = (inner: Ports): Ports =>
    aroundPortCalls(crashes.ports(inner), (carryOut, _args, name) => {
      if (name === "nomad.setEligibility" && crashes.deaths === 0) crashes.dieIn(1);
      return carryOut();
    });
  const world = await Services.atWork({ ports, invoke: crashes.invoke }, REPORT);
  world.retireIn(800);
  await world.until(() => Boolean(world.node()?.drain));
  expect(crashes.deaths).toBe(1);
  world.cluster.aws.ec2.scheduled.end(world.first, "Canceled");
  expect([await world.finished(), world.node()?.eligible]).toEqual(["cancelled", true]);
});
