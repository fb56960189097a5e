// Nomad collects evictions for a second, and carries them out even if the drain has been cancelled meanwhile.
import { expect, it } from "vitest";
import { Services } from "../helpers/services.ts";

it.each([
  ["restarted: api", { count: 1, meta: { drover_single_replica: "restart" } }, {}],
  [
    "was not copied: api",
    { count: 3, dockerVolumes: ["/srv/data:/data"] },
    { acceptDowntime: ["api"] },
  ],
])("the outcome of a drain that is released at once says: %s", async (text, job, detail) => {
  const world = await Services.atWork({}, { id: "api", ...job });
  world.askFor("Replace", detail);
  await world.until(() => Boolean(world.node().drain), 60);
  await world.clock.advance(0.5);
  world.askFor("Release");
  await world.until(() => !world.node().drain, 1);
  expect(world.running().map(({ migrate }) => migrate)).toEqual([false]);
  expect(await world.finished()).toBe("released");
  expect((await world.record()).finished.why).toContain(text);
});
