// Nomad's servers are overloaded: each request takes some seconds, but less than its timeout of five, so none fails.
import { expect, it } from "vitest";
import type { Transport } from "../../core/clients/http/transport.ts";
import { createNomad } from "../../core/clients/nomad/index.ts";
import type { Nomad } from "../../core/cluster/ports/cluster.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { inProcessNomad } from "../../local/in-process.ts";
import { Delays } from "../helpers/delays.ts";
import { type HealOptions, HealWorld } from "../helpers/launches.ts";

/** A cluster whose first node is down. Requests that begin together also end together. */
async function withSlowNomad(seconds: number, options: HealOptions = {}): Promise<HealWorld> {
  const slowNomad = ({ cluster: { nomad }, clock }: HealWorld): Nomad => {
    const model = inProcessNomad(nomad);
    const send: Transport["send"] = (request) =>
      delays.sleep(seconds).then(() => model.send(request));
    return createNomad({
      address: "model:",
      token: async () => nomad.managementToken,
      transport: { ...model, send },
      now: () => clock.now().getTime(),
    });
  };
  const world: HealWorld = new HealWorld({
    instances: 4,
    ports: (ports) => ({ ...ports, nomad: slowNomad(world) }),
    ...options,
  });
  const delays = new Delays(world.clock);
  await world.fallIll(world.first, "nomad");
  return world;
}

it.each([3, 4.5])("restarts a dead agent with %f s for each request", async (seconds) => {
  const world = await withSlowNomad(seconds);
  expect(await world.finished(world.first, 300)).toBe("recovered");
  expect(world.restarts()).toHaveLength(1);
  expect(world.metric(METRICS.nomadUnavailable)).toBe(0);
});

it("raises an alarm if no pass has the time to act, and gives up at the deadline", async () => {
  const world = await withSlowNomad(4, {
    heal: { toleranceSeconds: 60, softToleranceSeconds: 60 },
    policies: { events: { patienceSeconds: 600 } },
  });
  // To be sure that a known node is gone takes three requests in a row.
  await world.until(async () => (await world.record())?.nomadNodeId !== undefined, 60);
  world.loseNode(world.first);
  await world.clock.advance(60);
  for (let minute = 0; minute < 3; minute++) {
    const before = world.metric(METRICS.nomadUnavailable);
    await world.clock.advance(60);
    expect(world.metric(METRICS.nomadUnavailable)).toBeGreaterThan(before);
  }

  expect(await world.finished(world.first, 600)).toBe("held-off");
  expect(world.metric(METRICS.heldOff)).toBe(1);
  expect(world.restarts()).toEqual([]);
  expect(world.members()).toContain(world.first);
});
