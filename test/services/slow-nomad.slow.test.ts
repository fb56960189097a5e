// The list of services of a cluster with many jobs, while Nomad is slow.
import { expect, it } from "vitest";
import { denseCluster } from "../helpers/dense.ts";

it("an outage of the last of 240 jobs is reported although a minute's checks take longer than the list has", async () => {
  const options = { nodes: 3, slots: 100, scalePools: true, job: () => ({ count: 1 }) };
  const world = await denseCluster({ allocations: 80, ms: 20 }, options);
  await world.clock.advance(120);
  world.milliseconds.nomad = 1_000;
  const job = "service-239";
  world.cluster.nomad.setJobFault(job, { how: "check", hitsRunning: true });
  const isReported = () => world.ports.findings.some((each) => each.job === job);
  await world.wait(isReported, 30 * 60);

  expect(isReported()).toBe(true);
});
