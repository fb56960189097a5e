// Two passes take slots of one pool at the same time.
import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { aroundPortCalls } from "../helpers/crash.ts";
import { Delays } from "../helpers/delays.ts";
import { Services } from "../helpers/services.ts";

const policies = { budget: { pool: 3, zone: 3 } };

it("a cordon leaves the capacity to a drain whose admission is not stored yet", async () => {
  let onSlot: (() => Promise<void>) | undefined;
  const ports = (inner) =>
    aroundPortCalls(inner, async (carryOut, _args, name) => {
      const answer = await carryOut();
      if (name === "budget.take") await onSlot?.();
      return answer;
    });
  const world = new Services({ ports, policies, group: { instances: 2 } });
  await world.startWork({ id: "wiki", count: 1, meta: { drover_single_replica: "restart" } });
  const [, spare] = world.instances;
  expect(world.running(spare)).toEqual([]);
  onSlot = async () => {
    onSlot = undefined;
    world.ask("Cordon Nodes", { nodes: [spare] });
    await delays.sleep(5);
  };
  const delays = new Delays(world.clock);
  world.askFor("Drain");
  await world.until(() => world.running(spare).length === 1, 120);
});

it("a node gives its slot back if the check against a newcomer fails", async () => {
  const takers: string[] = [];
  let failures = 0;
  const ports = (inner) =>
    aroundPortCalls(inner, async (carryOut, args, name) => {
      if (name === "nomad.hosts" && takers.length === 2 && failures++ === 0)
        throw new PortError("nomad", "unavailable", "no answer");
      if (name !== "budget.take") return carryOut();
      const { nodeId } = args[1];
      if (nodeId === world.first) {
        world.ask("Cordon Nodes", { nodes: [world.instances[1]] });
        await delays.sleep(5);
      }
      takers.push(nodeId);
      return carryOut();
    });
  const world = await Services.atWork({ ports, policies });
  const delays = new Delays(world.clock);
  world.askFor("Drain");
  await world.until(async () => (await world.record())?.waiting?.why === "no answer", 60);
  expect(takers).toEqual([world.instances[1], world.first]);
  expect(world.ports.budget.holders("default")).toHaveLength(1);
});
