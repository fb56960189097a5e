import { expect, it, vi } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { Services } from "../helpers/services.ts";

const JOB = { id: "shop", count: 3, stopTakesSeconds: 10, killTimeoutSeconds: 20 };

/** The model has neither raft indexes of allocations nor blocking queries. Here each query is one change. */
async function watched(waitForChange) {
  const ports = (all) => {
    const allocations = async (id) =>
      (await all.nomad.allocations(id)).map((each) => ({
        ...each,
        modifyIndex: 1 + waitForChange.mock.calls.length,
      }));
    return { ...all, nomad: { ...all.nomad, allocations, waitForChange } };
  };
  return Services.atWork({ ports }, JOB);
}

it("a lone scale-in completes its hook in the pass that sees the last task end", async () => {
  let endedAt: Date;
  const world = await watched(
    vi.fn(async () => {
      endedAt = world.clock.now();
      for (const each of world.nomad.allocationsOn(world.node().id))
        world.nomad.state.update(each, { clientStatus: "complete" });
    }),
  );
  world.scaleIn();
  await world.finished();
  expect((await world.record()).intents[0].hook.over).toEqual({ at: endedAt, by: "drover" });
});

it("ticks are enough where blocking queries fail", async () => {
  const refuse = vi.fn(() => Promise.reject(new PortError("nomad", "unavailable", "no answer")));
  const world = await watched(refuse);
  world.scaleIn();
  expect(await world.finished()).toBe("drained");
  expect(refuse).toHaveBeenCalled();
  expect(world.cluster.killed).toEqual([]);
});

it("instances that leave together hold no function with a blocking query", async () => {
  const wait = vi.fn(() => Promise.reject(new PortError("nomad", "unavailable", "no answer")));
  const world = await watched(wait);
  for (const id of world.instances) world.scaleIn(id);
  await world.clock.advance(12);
  expect(world.nomad.allocationsOn(world.node().id)[0].desiredStatus).toBe("stop");
  expect(wait).not.toHaveBeenCalled();
});
