// A new instance of scale-pools has to read every job before it can list the services.
import { expect, it } from "vitest";
import { SERVICES_ITEM } from "../../core/contracts/stored/services.ts";
import { RealLimits } from "../helpers/real-limits.ts";

async function coldStart(nomadMilliseconds: number) {
  const world = new RealLimits({ nodes: 60, scalePools: true, policies: { capacity: {} } });
  world.milliseconds.nomad = nomadMilliseconds;
  await world.clock.advance(10);
  for (let n = 0; n < 1_140; n++) world.cluster.nomad.registerJob({ id: `service-${n}` });
  const continuedAt: number[] = [];
  world.onCall = ({ input }) => {
    if (Object(input).MessageBody?.includes("listUntil"))
      continuedAt.push(world.clock.now().getUTCSeconds());
  };
  await world.clock.advance(109);
  const seconds = world.invocations.flatMap((each) =>
    each.name === "scale-pools" ? each.seconds : [],
  );
  return { ...world.ports.table.get(SERVICES_ITEM), continuedAt, longest: Math.max(...seconds) };
}

it("the list is complete within its minute, in short invocations", async () => {
  const { list, failure, longest } = await coldStart(100);
  expect([Boolean(list), failure]).toEqual([true, undefined]);
  expect(longest).toBeLessThan(9);
});

it("a list that takes longer gives way to the next minute's pass", async () => {
  const { failure, continuedAt } = await coldStart(400);
  expect(failure).toContain("jobs so far");
  expect(continuedAt.length).toBeGreaterThan(1);
  expect(Math.max(...continuedAt)).toBeLessThanOrEqual(45);
});
