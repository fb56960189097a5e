import * as fc from "fast-check";
import { expect, it } from "vitest";
import type { Budget, Ports } from "../../core/cluster/ports/index.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { Crashes, crashAtAnyCall, PROPERTY } from "../helpers/crash.ts";
import { HealWorld } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

const SHORT = { toleranceSeconds: 60, verifySeconds: 15, pollSeconds: 60 };

function worldWith(
  { ports, invoke }: Pick<Crashes, "ports" | "invoke">,
  restartHelps: boolean,
): HealWorld {
  return new HealWorld({ instances: 4, heal: SHORT, restartHelps, ports, invoke });
}

it("restarts agents once, whatever single call the function dies after", () =>
  crashAtAnyCall(async (crashes) => {
    const world = worldWith(crashes, true);
    await world.kill(world.first, "nomad");
    expect(await world.healed(world.first, 900)).toBe("recovered");
    expect(world.node()).toMatchObject({ status: "ready", eligible: true });
    expect(world.restarts()).toHaveLength(1);
    expect(world.metric(METRICS.healReplaced)).toBe(0);
  }));

it("replaces a node once, although the function crashes twice before the replacement is requested", async () => {
  const call = fc.integer({ min: 1, max: await callsUntilReplaced() });
  await fc.assert(
    fc.property(call, call, async (...calls) => {
      const world = worldWith(new Crashes(...calls), false);
      const others = world.instances.slice(1);
      await world.fallIll(world.first, "nomad");
      const successor = await world.replaced(world.first, 3_600);
      expect(world.restarts()).toHaveLength(1);
      expect(world.members().toSorted()).toEqual([...others, successor].toSorted());
      expect(await world.finished(world.first, 600)).toBe("drained");
      expect(world.ports.budget.holders("default")).toEqual([]);
    }),
    PROPERTY,
  );
});

it("gives a slot back that was taken by a pass that died, when the node has healed meanwhile", async () => {
  const crashes = new Crashes(await callsUntilSlotTaken());
  const world = worldWith(crashes, false);
  await world.fallIll(world.first, "nomad");
  await world.until(() => crashes.deaths === 1, 600);
  expect(world.ports.budget.holders("default")).toHaveLength(1);
  world.start(world.first, "nomad");
  expect(await world.finished(world.first, 600)).toBe("recovered");
  expect(world.ports.budget.holders("default")).toEqual([]);
});

it("hands a node over with a slot, although a pass died after releasing the first slot", async () => {
  const crashes = new Crashes();
  const world = worldWith(crashes, false);
  const { autoScaling } = world.cluster.aws;
  const holders = () => world.ports.budget.holders("default");
  await world.fallIll(world.first, "nomad");
  await world.until(() => holders().length === 1, 600);
  // The first crash delays the next pass until the cached answer about the group has expired.
  crashes.dieIn(1);
  crashes.diesAfter = (name) => name === "budget.release" && crashes.deaths === 1;
  autoScaling.protectInstances(GROUP, [world.first]);
  await world.until(() => crashes.deaths === 2, 600);
  expect([world.outcomes("heal-node"), holders()]).toEqual([[], []]);
  autoScaling.protectInstances(GROUP, [world.first], false);
  await world.until(() => world.outcomes("heal-node").length > 0, 900);
  expect(holders()).toMatchObject([{ nodeId: world.first }]);
});

async function callsUntilSlotTaken(): Promise<number> {
  const crashes = new Crashes();
  let calls = 0;
  const take = (budget: Budget): Budget["take"] => {
    return (...args) => {
      calls ||= crashes.calls;
      return budget.take(...args);
    };
  };
  const ports = ({ budget, ...others }: Ports) =>
    crashes.ports({ ...others, budget: { ...budget, take: take(budget) } });
  const world = worldWith({ ports, invoke: crashes.invoke }, false);
  await world.fallIll(world.first, "nomad");
  await world.until(() => calls > 0, 600);
  return calls;
}

async function callsUntilReplaced(): Promise<number> {
  const crashes = new Crashes();
  const world = worldWith(crashes, false);
  await world.fallIll(world.first, "nomad");
  await world.until(() => world.lifecycleState() !== "InService", 600);
  return crashes.calls;
}
