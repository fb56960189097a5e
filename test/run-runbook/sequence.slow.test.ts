import { expect, it } from "vitest";
import { Runbooks } from "../helpers/runbooks.ts";

it("a run is done when its own request is fulfilled, not the one before it", async () => {
  const scenario = await Runbooks.atWork(
    {},
    { id: "web", count: 3, stopTakesSeconds: 20, killTimeoutSeconds: 30 },
  );
  const nodes = [scenario.first];
  await scenario.runToEnd("Cordon Nodes", { nodes });
  expect(await scenario.runToEnd("Drain Nodes", { nodes })).toMatchObject({ outcome: "done" });
  expect(scenario.running()).toEqual([]);
  expect(await scenario.runToEnd("Replace Nodes", { nodes })).toMatchObject({ outcome: "done" });
  expect(scenario.lifecycleState()).toBeUndefined();
});
