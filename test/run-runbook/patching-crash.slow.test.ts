import { describe, expect, it } from "vitest";
import { rowsToTry } from "../helpers/crash.ts";
import { BAD, NEW, OLD, Patched } from "../helpers/patching.ts";

// After a new version come the group's update, the journal and the record.
const CALLS = rowsToTry([1, 3]);

describe.each(CALLS)("run-runbook dies %i changes after it has made a version", (calls) => {
  it.each([
    ["of a good image", NEW, 2, NEW],
    ["of a bad image", BAD, 2, OLD],
    ["that takes a bad image back", BAD, 3, OLD],
  ])("%s", async (_what, image, version, kept) => {
    const world = new Patched({
      pools: { default: { size: 1, join: { timeoutSeconds: 120 } } },
    });
    const { launchTemplate } = world.groupOf("default");
    const addVersion = launchTemplate.addVersion.bind(launchTemplate);
    launchTemplate.addVersion = (imageId) => {
      if (launchTemplate.latest + 1 === version) world.crashes.dieIn(calls);
      return addVersion(imageId);
    };
    world.publish(image);
    const { patch } = await world.ended();
    await world.clock.advance(600);
    expect(world.crashes.deaths).toBe(1);
    expect(patch?.verdict).toBe(image === kept ? "passed" : "rejected");
    expect([world.launches(), ...world.imagesOf()]).toEqual([kept, kept]);
  });
});
