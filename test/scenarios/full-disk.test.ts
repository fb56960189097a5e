import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";

async function withJobs() {
  const jobs = ["web", "logger"].map((id) => ({ id, count: 6 }));
  const world = await HealWorld.atWork({ instances: 6 }, ...jobs);
  await startSettledSweeping(world);
  /** Fills a node's disk, and reports the job's allocation as the largest, as the machine does. */
  async function fill(id, job, megabytes = 41_000) {
    const largest = world
      .running(id)
      .find((each) => each.job.id === job)
      .id.slice(0, 8);
    const line = `drover: the largest allocation is ${largest}, with ${megabytes} of 50000 MB\n`;
    world.cluster.aws.ec2.consoles.append(id, line);
    world.cluster.nomad.setDiskUsed(world.node(id).id, 100);
    await world.until(() => !world.node(id).eligible, 420);
    await world.clock.advance(20);
  }
  return { world, fill };
}

it("a full disk cordons its node long before the replacement, and names the largest job", async () => {
  const { world, fill } = await withJobs();
  await fill(world.first, "logger");
  expect((await world.record()).flow).toBe("heal-node");
  expect((await world.history()).join("\n")).toMatch(
    /job logger has the largest allocation, \w{8}: 41000 of 50000 MB/,
  );
  expect(world.metric(METRICS.jobFillsDisks)).toBe(0);

  world.cluster.nomad.setDiskUsed(world.node().id, 50);
  expect(await world.finished(world.first, 60)).toBe("recovered");
  expect(world.node().eligible).toBe(true);
});

it.each([
  ["logger", 41_000, 1],
  ["logger", 5, 0],
  ["web", 41_000, 0],
])(
  "if %s has %d MB on a second full disk after logger, %d alarms name it",
  async (job, megabytes, alarms) => {
    const { world, fill } = await withJobs();
    const [first, second] = world.instances;
    await fill(first, "logger");
    await fill(second, job, megabytes);
    expect(world.metric(METRICS.jobFillsDisks)).toBe(alarms);
    const why = expect.stringMatching(`^job logger has filled the disks of ${first}.*${second}`);
    expect(world.ports.findings).toMatchObject(
      Array(alarms).fill({ finding: "job-fills-disks", why }),
    );
  },
);
