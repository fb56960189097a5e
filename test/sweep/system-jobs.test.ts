import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { HealWorld, startSweeping } from "../helpers/launches.ts";

const INGRESS = { id: "ingress", type: "system" } as const;
const BROKEN = { image: "broken", runsSeconds: 1, fails: true };

async function withIngress(options = {}) {
  const world = await HealWorld.atWork({ instances: 3, ...options });
  const { nomad } = world.cluster;
  nomad.registerJob(INGRESS);
  await world.clock.advance(30);
  const allocations = (status: string, id = "ingress") =>
    [...nomad.state.allocations.values()].filter(
      ({ job, clientStatus }) => job.id === id && clientStatus === status,
    );
  const failOne = () => nomad.failAllocation(allocations("running")[0]);
  return { world, nomad, allocations, failOne, sweeping: startSweeping(world) };
}

describe("a failed allocation of a system job", () => {
  it("is replaced within two minutes, by one evaluation", async () => {
    const { world, allocations, failOne, sweeping } = await withIngress();
    failOne();
    await world.clock.advance(120);
    expect(allocations("running")).toHaveLength(3);
    await world.clock.advance(600);
    expect(evaluationsIn(sweeping.log)).toHaveLength(1);
    expect(sweeping.metric(METRICS.sweepBlind)).toBe(0);
  });

  it("is replaced only after a pause has ended", async () => {
    const { world, allocations, failOne } = await withIngress();
    world.ports.control.turn("pause");
    failOne();
    await world.clock.advance(300);
    expect(allocations("running")).toHaveLength(2);
    world.ports.control.turn("act");
    await world.clock.advance(120);
    expect(allocations("running")).toHaveLength(3);
  });

  it("stays in a group without healing", async () => {
    const { world, allocations, failOne } = await withIngress({ heal: { enabled: false } });
    failOne();
    await world.clock.advance(300);
    expect(allocations("running")).toHaveLength(2);
  });

  it("causes no evaluation once its job is stopped", async () => {
    const { world, nomad, failOne, sweeping } = await withIngress();
    failOne();
    nomad.stopJob("ingress");
    await world.clock.advance(300);
    expect(evaluationsIn(sweeping.log)).toEqual([]);
  });

  it("is retried less and less often while the fault lasts", async () => {
    const { world, nomad, allocations } = await withIngress({ instances: 1 });
    nomad.registerJob({ ...INGRESS, ...BROKEN });
    await world.clock.advance(1_800);
    const early = allocations("failed").length;
    await world.clock.advance(1_800);
    expect([early, allocations("failed").length - early]).toEqual([7, 2]);
  });

  it("never takes a broken version to further nodes, of its own job or another", async () => {
    const { world, nomad, allocations, sweeping } = await withIngress();
    nomad.registerJob({ ...INGRESS, ...BROKEN });
    nomad.registerJob({ id: "logs", type: "system", ...BROKEN });
    await world.clock.advance(900);
    // Nomad's own deployment takes a broken version to two nodes.
    expect(allocations("running")).toHaveLength(1);
    expect(sweeping.log.join()).toContain("is not rescheduled: the update of system job");
  });
});

/** The failure is also a finding, which has the node probed. */
function evaluationsIn(log) {
  return log.filter((line) => line.includes("ingress") && !line.startsWith("found: "));
}
