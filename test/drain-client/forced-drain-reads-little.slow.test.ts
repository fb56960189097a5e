// After the instance's end, a forced drain looks at the replacements of what it has moved.
import { expect, it } from "vitest";
import { RealLimits } from "../helpers/real-limits.ts";

async function largestAnswer(nodes: number): Promise<number> {
  const world = new RealLimits({ nodes });
  await world.clock.advance(10);
  world.cluster.nomad.registerJob({ id: "web", count: 5 * nodes });
  await world.clock.advance(30);
  let bytes = 0;
  world.onCall = ({ by, system, answer }) => {
    if (by === "drain-client" && system === "nomad")
      bytes = Math.max(bytes, answer?.body.length ?? 0);
  };
  world.cluster.aws.autoScaling.terminateInstance(world.first, true);
  await world.clock.advance(300);
  expect(await world.history()).toContain("finished, drained");
  return bytes;
}

it("Nomad's answers to a scale-in do not grow with the service", async () => {
  const [small, large] = [await largestAnswer(10), await largestAnswer(100)];
  expect(large).toBeLessThan(1.5 * small);
});
