// A cluster from `drover init`, with all functions. Tasks fail, and the cause is the node, its image, or a database.
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

async function running(counts, job = {}) {
  const world = await WholeCluster.deployed(SHIPPED.init());
  const { nomad, clock } = world;
  for (const [id, count] of Object.entries(counts))
    nomad.registerJob({ id, count, check: true, ...job });
  await clock.advance(20 * 60);
  const serving = () =>
    Object.fromEntries(Object.keys(counts).map((id) => [id, nomad.serving(id).length]));
  expect(serving()).toEqual(counts);
  return { world, nomad, clock, serving };
}

// With `hang`, Docker still answers Nomad's fingerprint (hashicorp/nomad#6598), and Nomad gives batch jobs no verdict.
it.each(gateRow(["hang", "driver"]))(
  "periodic jobs run again after their starts on one node end in %s",
  async (how) => {
    const { world, nomad, clock } = await running({ web: 2 });
    /** @returns how many of the two runs have finished after five minutes. */
    async function launch() {
      const ids = ["report", "export"].map((job) => `${job}/periodic-${clock.now().getTime()}`);
      for (const id of ids) nomad.registerJob({ id, type: "batch", runsSeconds: 30 });
      await clock.advance(300);
      const runs = ids.flatMap((id) => nomad.state.ofJob(`default/${id}`));
      return runs.filter((each) => each.clientStatus === "complete").length;
    }
    expect(await launch()).toBe(2);
    const [broken] = world.serving();
    nomad.setFault(world.nodeId(broken), { how });
    for (let minutes = 0; minutes < 75; minutes += 5) await launch();
    expect([await launch(), world.pool().members.has(broken)]).toEqual([2, false]);
  },
);

outsideGate(() => {
  // The containers of one node lose their network and keep running (hashicorp/nomad#19962). Nomad moves nothing.
  it.each([
    ["fails", false],
    ["passes", true],
  ])("services whose checks fail on one node return if its probe %s", async (_, sparesProbe) => {
    const counts = { web: 3, api: 2, wiki: 1, mail: 1 };
    const { nomad, clock, serving } = await running(counts, { memoryMb: 14_000 });
    nomad.setFault(nomad.serving("wiki")[0].nodeId, {
      how: "check",
      hitsRunning: true,
      sparesProbe,
    });
    await clock.advance(30 * 60);
    expect(serving()).toEqual(counts);
  });
});

// When the services start on another node, their database is back. That proves nothing against the first (hashicorp/nomad#2623).
it.each(gateRow([1, 4, 10]))(
  "a database that is away for %i minutes during a restart costs no node",
  async (minutes) => {
    const { world, nomad, clock, serving } = await running({ shop: 1, wiki: 1, mail: 1 });
    const [mail] = nomad.serving("mail");
    for (const id of ["shop", "wiki"]) {
      nomad.setJobFault(id, { how: "crash" });
      nomad.stopAllocation(nomad.serving(id)[0]);
      clock.in(minutes * 60, () => nomad.setJobFault(id, undefined));
    }
    await clock.advance((minutes + 45) * 60);
    expect(serving()).toEqual({ shop: 1, wiki: 1, mail: 1 });
    expect(world.serving()).toContain(mail.nodeName);
  },
);

outsideGate(() => {
  it.each([60, 20])("no node is replaced while all checks fail for %i minutes", async (minutes) => {
    const counts = { web: 4, api: 2, cart: 2 };
    const { world, nomad, clock, serving } = await running(counts, { memoryMb: 14_000 });
    for (const id of Object.keys(counts)) {
      nomad.setJobFault(id, { how: "check", hitsRunning: true });
      clock.in(120 + minutes * 60, () => nomad.setJobFault(id, undefined));
    }
    await clock.advance(120);
    // Its replicas start on a new node, where they have never worked.
    world.aws.ec2.terminate(world.serving()[1]);
    await clock.advance((minutes + 30) * 60);
    expect([serving(), world.counted.has(METRICS.healReplaced)]).toEqual([counts, false]);
  });

  it("healing stops and raises its alarm if a new instance fails the probe, too", async () => {
    const counts = { web: 2, wiki: 1 };
    const { world, nomad, clock, serving } = await running(counts);
    const [broken] = world.serving();
    world.setImage("default", { failure: { kind: "tasks-fail", how: "setup" } });
    nomad.setFault(world.nodeId(broken), { how: "setup" });
    for (const allocation of world.running(broken)) nomad.stopAllocation(allocation);
    await clock.advance(110 * 60);
    const replaced = world.journal.filter(({ outcome }) => outcome === "to-be-replaced");
    expect(replaced.filter(({ nodeId }) => nodeId !== broken)).toEqual([]);
    expect(world.counted.has(METRICS.healBreakerOpen)).toBe(true);
    // The breaker tries again.
    world.setImage("default");
    await clock.advance(2 * 3_600);
    expect(serving()).toEqual(counts);
  });
});
